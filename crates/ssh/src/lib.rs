//! A blocking SSH client that follows OpenSSH's configuration.
//!
//! Only this crate uses the library ssh2. [`Connection::open`] takes these steps:
//!
//! 1. `config` reads OpenSSH's files, and [`model::route`] derives the route to the machine from them.
//! 2. `transport` connects directly, through jump hosts, or through a `ProxyCommand`.
//! 3. `host_key` checks the machine's key or certificate against the `known_hosts` files.
//! 4. `login` authenticates with ssh-agent or with the key files that `identity` finds.
//!
//! On an open connection, `command` runs programs, `terminal` runs an interactive shell, and `agent_api` queries the
//! machine's corediscover agent. The [`runner`] runs many short programs in one session, and `keepalive` keeps the
//! connection open in between. [`model`] is pure: it uses no I/O or clock.

mod agent_api;
mod channel;
mod command;
mod config;
mod confirmation;
mod connection;
mod host_key;
mod identity;
mod input;
mod keepalive;
mod login;
mod login_key;
pub mod model;
mod modes;
mod offers;
mod output;
mod passphrase;
mod refusal;
pub mod runner;
mod settings;
mod terminal;
mod transport;

pub use self::channel::Lost;
pub use self::command::Stream;
pub use self::config::Config;
pub use self::connection::Connection;
pub use self::host_key::UnknownHostKey;
pub use self::identity::Keys;
pub use self::input::has_unread_input;
pub use self::login_key::{KeySource, LoginKey};
pub use self::modes::restore_at_signals;
pub use self::output::Answer;
pub use self::passphrase::prompt as prompt_passphrase;
pub use self::settings::Settings;
