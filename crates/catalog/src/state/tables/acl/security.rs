//! The table that stores the cluster's security mode.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::acl::SecurityMode;
use crate::state::tables::{Applied, Holder, Table};
use crate::state::{Catalog, CatalogError, Changes, Reply};

/// The security mode, which is replicated to every agent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AclSecurity {
    /// Every member enforces at least this mode.
    pub mode: SecurityMode,
}

/// A change of the mode. The reply is whether the cluster now has the requested mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SecurityCommand {
    /// Sets the mode unless the current one is stricter. Lowering needs more checks, which an agent with an
    /// outdated replica would skip.
    Raise(SecurityMode),
    /// Sets the mode unless the current one is weaker.
    Lower(SecurityMode),
}

impl fmt::Display for SecurityCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Raise(mode) => write!(f, "raise to {mode}"),
            Self::Lower(mode) => write!(f, "lower to {mode}"),
        }
    }
}

impl Table for AclSecurity {
    type Command = SecurityCommand;

    const HOLDER: Holder = Holder::EveryAgent;
    const PROTOCOL: u32 = SecurityMode::PROTOCOL;

    fn apply(
        &mut self,
        command: &SecurityCommand,
        _: &mut Catalog,
        _: &mut Changes,
    ) -> Result<Applied, CatalogError> {
        let (wanted, next) = match *command {
            SecurityCommand::Raise(mode) => (mode, self.mode.max(mode)),
            SecurityCommand::Lower(mode) => (mode, self.mode.min(mode)),
        };
        let changed = std::mem::replace(&mut self.mode, next) != next;
        Ok(Applied { reply: Reply::Bool(next == wanted), changed })
    }
}
