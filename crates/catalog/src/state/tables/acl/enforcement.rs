//! The table that stores the cluster's ACL policy. Unlike tokens, the policy is replicated to every agent.

use serde::{Deserialize, Serialize};

use crate::acl::Enforcement;
use crate::state::tables::{Applied, Holder, Table};
use crate::state::{Catalog, CatalogError, Changes, Reply};

/// The policy that the servers last agreed on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AclEnforcement {
    /// Every member enforces at least these settings.
    pub policy: Enforcement,
}

impl Table for AclEnforcement {
    type Command = Enforcement;

    const HOLDER: Holder = Holder::EveryAgent;
    const PROTOCOL: u32 = 3;

    fn apply(
        &mut self,
        policy: &Enforcement,
        _: &mut Catalog,
        _: &mut Changes,
    ) -> Result<Applied, CatalogError> {
        let changed = std::mem::replace(&mut self.policy, *policy) != *policy;
        Ok(Applied { reply: Reply::Done, changed })
    }
}
