//! Names and paths on which the generated systemd units and the binary must agree.

/// The environment variable that names the user to switch to when the process is started as root.
pub const USER_VARIABLE: &str = "COREDISCOVER_USER";
/// The configuration directory of `corediscover-template.service`. The agent's configuration is in its parent.
pub const TEMPLATES_FOLDER: &str = "/etc/corediscover/templates";
/// The agent's data directory in the generated units.
pub const DATA_DIR: &str = "/var/lib/corediscover";
/// The environment variable that names another data directory, in which commands look for machine tokens. An empty
/// value turns the use of machine tokens off.
pub const DATA_DIR_VARIABLE: &str = "COREDISCOVER_DATA_DIR";
