//! The security mode, which turns on ACLs for a whole cluster without any ACL configuration.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{Access, Enforcement, Kind, Level, Rules};

/// The gossip tag of an agent that runs with `-secure`. Its value is `1`.
pub const TAG_SECURE: &str = "secure";
/// The route that reads and sets the mode.
pub const SECURITY_PATH: &str = "/v1/operator/security";

/// A cluster's security mode. Later variants are stricter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SecurityMode {
    /// Only the configured ACL policy applies.
    #[default]
    Off,
    /// Machines have tokens. Requests that `On` would deny are served and recorded.
    Audit,
    /// ACLs deny by default. Requests without a token may read services and nodes.
    On,
}

impl SecurityMode {
    /// The first protocol version with security modes.
    pub const PROTOCOL: u32 = 5;

    /// The name in the API and on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Audit => "audit",
            Self::On => "on",
        }
    }

    /// The weakest ACL policy that an agent enforces in this mode.
    pub fn enforcement(self) -> Enforcement {
        let level = match self {
            Self::Off => Level::Off,
            Self::Audit => Level::Allow,
            Self::On => Level::Deny,
        };
        Enforcement { level, key_list_policy: false }
    }
}

impl fmt::Display for SecurityMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for SecurityMode {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let found = [Self::Off, Self::Audit, Self::On].into_iter().find(|mode| mode.as_str() == name);
        found.ok_or("the security mode must be `off`, `audit` or `on`")
    }
}

/// The response to `GET /v1/operator/security`, which describes the responding agent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct SecurityStatus {
    /// The cluster's mode, or `On` if the agent runs with `-secure`.
    pub mode: SecurityMode,
    /// The result of the mode and the configured ACL policy together.
    pub default_policy: Level,
    /// Whether all machine tokens are registered and in their files. In the mode `Off`, it is true until the files
    /// have been removed.
    pub tokens_ready: bool,
}

/// The rules that [`SecurityMode::On`] adds for DNS queries and for requests without a token.
///
/// They are not a policy of the anonymous token, because a `read` rule forbids writes under default allow.
/// Such a policy would break programs during the audit and after a return to `Off`.
pub fn discovery_rules() -> Rules {
    let mut rules = Rules::default();
    rules.add_prefix(Kind::Node, "", Access::Read);
    rules.add_prefix(Kind::Service, "", Access::Read);
    rules
}
