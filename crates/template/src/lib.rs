//! Renders templates into files and keeps them up to date, as consul-template does.
//!
//! Rendering a template reveals which of its queries have no result yet. Those queries are sent, and the
//! template is rendered again once all results have arrived. A file is replaced atomically after its check
//! command passes, so any failure leaves the last good version in place.
//!
//! | module | job |
//! |---|---|
//! | [`model`] | Implements consul-template's language, without I/O. A run takes API data, and returns the output and any missing queries. `functions/` has one file for each family of functions, and `native/` provides them in Tera. |
//! | `follower`, `followers` | Run the templates' blocking queries. |
//! | `vault` | Reads secrets, and maintains their leases. |
//! | `renderer`, `job`, `delivery` | Write a file once all its data is available. |
//! | [`config`] | Merges the environment, configuration files and flags. |
//! | [`daemon`] | Handles signals and reloads, and supervises the child process of exec mode. |
//!
//! # Rendering a template
//!
//! A `Follower`'s blocking query returns → [`Renderer`] runs the templates that depend on it → new queries are started
//! for any missing data → once nothing is missing, the file is checked, renamed into place, and the command runs.
//!
//! # Adding a template function
//!
//! Add the function to its family in `model/functions`, and its argument names to `model/native/call.rs`.
//!
//! # Design decisions
//!
//! The Go template engine is our own. Users' templates must produce consul-template's output byte for byte, which
//! requires Go's types, methods and `printf`. Functions must also record the queries that a run needs, and the gtmpl
//! crate's functions cannot hold state.

mod command;
pub mod config;
pub mod daemon;
mod delivery;
mod file;
mod follower;
mod followers;
mod job;
mod location;
pub mod model;
mod query_name;
mod quiet;
mod reachability;
mod renderer;
mod retry;
mod settings;
mod vault;
mod vault_error;
mod world;

pub use self::command::{Command, Environment, PATH_PLACE};
pub use self::file::FileSettings;
pub use self::quiet::Wait;
pub use self::renderer::{Print, Progress, Renderer};
pub use self::retry::Retry;
pub use self::settings::{Preview, QuerySettings, Settings, Source, TemplateSettings};
pub use self::vault::{UnwrappedToken, VaultSettings};
