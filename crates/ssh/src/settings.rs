//! The settings that all connections of a command share.

use std::path::PathBuf;
use std::time::Duration;

use corediscover_base::secret::Secret;

use super::config::Config;
use super::identity::Keys;

/// Settings for all connections.
pub struct Settings {
    /// The user that was specified for all machines.
    pub user: Option<String>,
    /// The keys for the login.
    pub keys: Keys,
    /// A `known_hosts` file that overrides those of the SSH configuration.
    pub known_hosts: Option<PathBuf>,
    /// Whether to add the keys of unknown hosts to that file.
    pub accept_new: bool,
    /// Timeout that applies separately to connecting, the handshake and the login.
    pub timeout: Duration,
    /// OpenSSH's configuration.
    pub config: Config,
    /// The ACL token for the machines' agents; empty without one.
    pub token: Secret,
}
