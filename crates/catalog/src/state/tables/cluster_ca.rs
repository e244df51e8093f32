//! The cluster's certificate authority. Only servers hold it, and only snapshots reveal its key.

use std::fmt;

pub use corediscover_base::cluster_ca::{
    CaRoot, ClusterCa, Intermediate, SignedCertificate, SigningRequest, Subject,
};
use serde::{Deserialize, Serialize};

use super::{Applied, Holder, Table};
use crate::state::{Catalog, CatalogError, Changes, Reply};

/// Creates or updates the CA. The reply is false if the table's index is not `if_index`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SetClusterCa {
    pub ca: Box<ClusterCa>,
    pub if_index: u64,
}

impl SetClusterCa {
    /// The protocol version that the command needs.
    pub fn protocol(&self) -> u32 {
        let has_intermediate = self.ca.root.as_ref().is_some_and(|root| root.intermediate.is_some());
        if has_intermediate { Intermediate::PROTOCOL } else { ClusterCa::PROTOCOL }
    }
}

impl fmt::Display for SetClusterCa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "set {}", self.ca.root.as_ref().map_or("", |root| &root.id))
    }
}

impl Table for ClusterCa {
    type Command = SetClusterCa;
    const HOLDER: Holder = Holder::Servers;
    const PROTOCOL: u32 = 7;

    fn apply(
        &mut self,
        command: &SetClusterCa,
        catalog: &mut Catalog,
        _: &mut Changes,
    ) -> Result<Applied, CatalogError> {
        let is_current = catalog.table_index::<Self>() == command.if_index;
        let changed = is_current && *self != *command.ca;
        if changed {
            self.clone_from(&command.ca);
        }
        Ok(Applied { reply: Reply::Bool(is_current), changed })
    }
}
