//! The bootstrap state that a machine keeps on disk, and the plan for its agent.

use corediscover_base::key_ring::KeyRing;
use corediscover_base::names::ClusterId;
use serde::{Deserialize, Serialize};

use crate::certificate::Certificate;
use crate::claim::{ClusterTag, Incarnation};

/// Maximum number of addresses to remember and join. One live member is enough for gossip to find the others.
pub const JOIN_ADDRESSES_MAX: usize = 64;

/// The content of `<data-dir>/birth.json`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalState {
    /// The cluster that this disk belongs to, or is bound to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub record: Option<Record>,
    /// Addresses of other machines. If the store is empty, they are first queried for an existing cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub peers: Vec<String>,
}

/// The cluster that a disk belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub cluster_id: ClusterId,
    /// The machine's role when it joined. Its current role is known only from the Raft log (I3).
    pub role: RecordedRole,
    /// Whether the cluster is known to have formed. Until then it may still be closed, and this record removed.
    pub formed: bool,
    /// The certificate in the store at that time, if there was one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<Certificate>,
}

impl Record {
    /// The role in which the agent starts with this record. A cluster that has formed is never initialised
    /// again (I2).
    pub(crate) fn role_at_start(&self) -> Role {
        match self.role {
            RecordedRole::Client => Role::Client,
            RecordedRole::Server if self.formed => Role::Server { initial: None },
            RecordedRole::Server => Role::Server { initial: self.certificate.clone() },
        }
    }
}

/// The role in which a machine joined its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RecordedRole {
    /// One of the initial servers.
    Server,
    /// Joined after the cluster had formed.
    Client,
}

impl Record {
    /// The tag for this machine's claim.
    pub fn tag(&self) -> ClusterTag {
        ClusterTag { id: self.cluster_id.clone(), formed: self.formed }
    }
}

/// Settings for starting the agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    pub role: Role,
    /// Addresses to join.
    pub join: Vec<String>,
    /// The only cluster that the agent may join; `None`: whichever formed cluster the members at these addresses have.
    pub cluster_id: Option<ClusterId>,
    /// Identifies the data directory; the Raft node id derives from it.
    pub incarnation: Incarnation,
    /// The cluster's encryption keys, for a machine that has just joined. On later starts they are in the
    /// data directory.
    pub keys: Option<KeyRing>,
}

/// The role in which the agent starts.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "there is only one value per agent")]
pub enum Role {
    /// A Raft node. Without `initial` it never initialises a cluster: it continues with its log, or waits for a leader to add it.
    Server {
        /// If the Raft log is empty, initialise the cluster with exactly this list.
        initial: Option<Certificate>,
    },
    /// Joins as a client. The leader may make it a server later.
    Client,
}
