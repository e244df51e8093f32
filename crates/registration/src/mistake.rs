//! The valid `SERVICE_CHECK_*` keys, and the reasons why a key is ignored.

use std::fmt;

use corediscover_base::container::facts::Port;

/// The keys that define a check.
pub(crate) const KINDS: [&str; 7] =
    ["check_http", "check_https", "check_cmd", "check_script", "check_ttl", "check_tcp", "check_grpc"];
/// The keys that adjust a check.
pub(crate) const SETTINGS: [&str; 8] = [
    "check_interval",
    "check_timeout",
    "check_initial_status",
    "check_deregister_after",
    "check_http_method",
    "check_https_method",
    "check_grpc_use_tls",
    "check_tls_skip_verify",
];

/// The reason why a key has no effect.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mistake {
    /// The key resembles this valid key.
    Misspelt(String),
    /// The key begins with `CHECK_`, but resembles no valid key.
    Unknown,
    /// The key is for a port that the container does not have, while this port has no check.
    OtherPort(Port),
    /// The key adjusts a check, but no key defines one.
    NoCheck,
}

impl Mistake {
    /// Returns a hint on how to fix the mistake.
    pub fn remedy(&self) -> String {
        match self {
            Self::Misspelt(meant) => format!("rename it to `{meant}`"),
            Self::Unknown => {
                let known: Vec<&str> = KINDS.into_iter().chain(SETTINGS).collect();
                format!("use one of {}", known.join(", ").to_ascii_uppercase())
            }
            Self::OtherPort(port) => format!("use the port inside the container, such as {}", port.number),
            Self::NoCheck => "add a key such as `SERVICE_CHECK_HTTP=/health`".to_owned(),
        }
    }
}

impl fmt::Display for Mistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Misspelt(_) | Self::Unknown => "checks have no such key",
            Self::OtherPort(_) => "the container has no such port",
            Self::NoCheck => "no key defines a check for it to adjust",
        })
    }
}
