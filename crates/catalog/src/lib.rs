//! The replicated catalog, with its access rules, its limits and Consul's JSON API.
//!
//! This crate is pure: it uses no async code, I/O, clock, environment, random source or log. Time, randomness and
//! the order of events are passed in as values.
//!
//! Each module imports only modules that are listed before it.
//!
//! | Module | Contents |
//! |---|---|
//! | [`encoding`], [`cost`] | Go's rules for JSON, and the estimated size of a string |
//! | [`acl`] | ACL rules and policies, evaluated by [`acl::Permissions::allows`] |
//! | [`schedule`] | the scheduler's table, its changes and its messages |
//! | [`strays`] | the replicas that must get no traffic, because their pin is on another machine |
//! | [`network`] | the container network's settings, addresses, table and messages |
//! | [`applications`] | the names, stable addresses and routes of the services of applications |
//! | [`acme`], [`backups`] | the settings, tables and reports of ACME certificates and of scheduled snapshots |
//! | [`alerts`] | the settings of alerts, the reported problems, and the queue of undelivered events |
//! | [`state`] | the replicated state machine, [`state::Catalog::apply`]; a catalog is cheap to clone |
//! | [`acl_explain`] | the rule that decides a request, and its source |
//! | [`health`] | check definitions, thresholds and output |
//! | [`sync`] | anti-entropy from agent to catalog, member health, autopilot, and session expiry |
//! | [`federation`] | the rows and reports that datacenters exchange |
//! | [`api`] | parsing and writing of Consul's JSON, and `?filter=` |
//! | [`login`] | JWTs and binding rules |
//! | [`limits`], [`reserved`] | limits on the cost of a request; ownership of reserved check and service ids |
//! | [`history`] | the differences between two catalog states |
//! | [`reboot`] | the conditions for granting and releasing the reboot lock |
//! | [`remote_exec`] | the KV entries through which `exec` and the agents communicate |
//! | [`watch`] | the API request of each watch type, and change detection |
//!
//! # Adding a feature
//!
//! * **A table:** add a module to `state/tables` that implements [`state::Table`], and list it at the end of
//!   `mod.rs` there. `Table::visible` returns the rows that a token may read, by default none. `coordinates` is an
//!   example. Clients replicate only `Holder::EveryAgent` tables. A write that changes no row returns
//!   `changed: false`.
//! * **A log command:** declare its protocol version in `Table::PROTOCOL` or `Command::protocol`. Raise
//!   [`corediscover_base::protocol::CURRENT`] unless no commit on main uses its number yet.
//! * **A new rule for an existing command:** make it depend on `Catalog::protocol`, so that old logs replay as
//!   before. Keep the command's version, or older clients no longer receive it.
//! * **A read that needs a server:** add a variant to [`state::ServerQuery`].
//! * **A limit:** check it before the command is proposed, never in `apply`. A limit on the number of rows belongs
//!   in `limits/quota.rs`, which the leader checks. Compile regular expressions from requests through
//!   `regexp::Budget`. If users can reach it, add a row to `docs/limits.md`.
//!
//! # Design decisions
//!
//! Health, catalog and KV responses are serialised by hand, with the rules in [`encoding::go`]. With serde, each
//! string would be scanned twice.

pub mod acl;
pub mod acl_explain;
pub mod acme;
pub mod alerts;
pub mod api;
pub mod applications;
pub mod backups;
pub mod cost;
pub mod encoding;
pub mod federation;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
pub mod health;
pub mod history;
pub mod limits;
pub mod login;
pub mod network;
pub mod reboot;
pub mod remote_exec;
pub mod reserved;
pub mod schedule;
pub mod state;
pub mod strays;
pub mod sync;
pub mod volume_backups;
pub mod watch;
