//! The agent's Consul-compatible HTTP API and web interface.
//!
//! # Modules
//!
//! Each module uses only the modules below it.
//!
//! | module | content |
//! |---|---|
//! | `transport` | listeners, connections and bodies; requests from within the agent and from other datacenters |
//! | `dispatch` | runs an admitted request, repeats it if its permissions change, or forwards it |
//! | `router` | the route table, and the lookup of a path |
//! | `handlers` | one function for each route, in files that are named after their paths |
//! | `authorization` | tokens, permissions, the audit, and protection against foreign web pages |
//! | `api` | the state that requests share: the agent's handle, and the caches |
//! | `settings` | the configuration |
//! | `ui` | the web interface |
//! | `route` | [`Route`], and the meaning of each column of the table |
//! | `message` | requests, responses, and errors with their status codes |
//!
//! The web interface in `ui/page` consists of JavaScript modules without a build step, one for each view.
//! `dom.js` creates all elements, `api.js` sends all requests, and `health.js` and `cluster.js` decide what counts
//! as healthy.
//!
//! # Flows
//!
//! - **A request with a token:** `transport/exchange.rs` finds the route → `authorization/admission.rs` resolves
//!   the token and checks the route's permission → the body is read → `dispatch` calls the handler →
//!   `Caller::read` gives the handler only the requested rows that the token may read.
//! - **A revoked token:** handlers send `Command::Authorized` and `ServerQuery::Authorized`
//!   (`api/checked_consensus.rs`), which servers refuse if the token has changed. Other requests check the token
//!   after a read barrier. A handler that has written nothing then runs again with the new permissions
//!   (`dispatch/recheck.rs`).
//! - **A write whose permission depends on stored names:** `authorization/catalog_writes.rs` checks the replica →
//!   `Caller::guard` adds a digest of those names → the catalog rejects the `Command::Guarded` if they differ →
//!   the handler runs again. For the agent's own services, `Local::apply` checks the permission and makes the
//!   change under one lock.
//! - **A request during an audit:** `Acl::audited` gives the caller an `Auditor` with its permissions in mode
//!   `on` → `Caller::check` records each check that only those permissions fail. A route that filters its rows
//!   names them in its `audit` column.
//! - **A request for another datacenter:** `dispatch/forward.rs` → a local server, which withholds local tokens →
//!   port 8302 → `transport/forwarded.rs`, which authorizes the request and runs the ordinary handler.
//!
//! # Adding a feature
//!
//! - **A route:** add an entry to `router/table`, a handler, and an operation in `benches/cluster/growth/tables`.
//!   Then run `make regenerate`. `tests/permissions.rs` fails if the route reveals anything without a token.
//!   A write that checks permissions in its handler needs a line in `tests/races/requests.txt`. A `GET` must have
//!   no side effects, because `authorization/browser.rs` rejects only other methods from cross-origin pages.
//! - **A view in the web interface:** add a module to `ui/page`, and list it in `ui/mod.rs`, `main.js` and the
//!   navigation in `index.html`. Use only documented routes.
//!
//! # Design decisions
//!
//! - The route table has no defaults, so a new route cannot inherit the treatment of a similar path.
//! - Health and catalog responses are cached by index (`api/cache.rs`), unless ACLs hide a part of them.
//! - While a connection waits in a blocking query, it is detached from hyper, whose buffers would be most of its
//!   memory (`transport/connection.rs`).
//! - Whole HTTP requests are forwarded rather than log commands, so that the receiving datacenter never relies on
//!   the sender's permission checks.

mod api;
mod authorization;
mod dispatch;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod handlers;
mod message;
mod route;
mod router;
mod settings;
#[cfg(test)]
mod tests;
mod transport;
mod ui;

pub use self::message::request::BlockingLimits;
pub use self::route::{Permission, Route};
pub use self::router::routes;
pub use self::settings::Settings;
pub use self::settings::access::Access;
pub use self::settings::headers::ResponseHeaders;
pub use self::settings::limits::Limits;
pub use self::transport::in_process::{InProcessApi, InsideReply};
pub use self::transport::listeners::{Address, AddressError, Listeners, bind};
pub use self::transport::server::run;
pub use self::ui::UiAccess;
