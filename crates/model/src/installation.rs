//! Names and paths on which the generated systemd units and the binary must agree.

/// The environment variable that names the user to switch to when the process is started as root.
pub const USER_VARIABLE: &str = "COREDISCOVER_USER";
/// The configuration directory of `corediscover-template.service`. The agent's configuration is in its parent.
pub const TEMPLATES_FOLDER: &str = "/etc/corediscover/templates";
