//! Names that the generated units and the program must agree on.

/// The variable that names the user to whom the program changes when root starts it.
pub const USER_VARIABLE: &str = "COREDISCOVER_USER";
/// The folder with the configuration of `corediscover-template.service`. The agent's configuration is in its parent.
pub const TEMPLATES_FOLDER: &str = "/etc/corediscover/templates";
