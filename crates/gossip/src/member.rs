//! A member as the rest of the agent sees it: name, address, tags, status.

use std::net::IpAddr;

use corediscover_base::tags::TagMap;
use serde::{Deserialize, Serialize};

use crate::tags::Tags;

/// Longest name of a member in bytes (Serf's limit; a DNS label is shorter).
pub const NAME_BYTES_MAX: usize = 128;

/// The tag with the id of a machine's disk. Members with the same id are the same machine, whatever their address.
pub const TAG_NODE_ID: &str = "id";
/// The tag with the state of a member's key ring ([`corediscover_base::key_ring::RingState`]); members without a key have none.
pub const TAG_KEYS: &str = "keys";
/// The tag with a member's role: `consul` for servers, `node` for all others, as in Consul.
pub const TAG_ROLE: &str = "role";
/// Value of [`TAG_ROLE`] for a server.
pub const ROLE_SERVER: &str = "consul";

/// The status of a member. The numbers are those of `/v1/agent/members`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[repr(u8)]
pub enum MemberStatus {
    /// Unknown.
    None = 0,
    /// Responding, or suspected but not yet declared failed.
    Alive = 1,
    /// Has announced that it is leaving.
    Leaving = 2,
    /// Left on purpose, or by force-leave.
    Left = 3,
    /// Stopped responding without leaving.
    Failed = 4,
}

impl MemberStatus {
    /// Consul's numeric code for the status.
    pub fn number(self) -> u8 {
        self as u8
    }

    /// Consul's name for the status, as `members` prints it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Alive => "alive",
            Self::Leaving => "leaving",
            Self::Left => "left",
            Self::Failed => "failed",
        }
    }
}

/// One member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Unique among live members.
    pub name: String,
    /// The address at which other members reach this member.
    pub address: IpAddr,
    /// The gossip port, for both UDP and TCP.
    pub port: u16,
    pub tags: TagMap,
    pub status: MemberStatus,
    /// Raised only by the member itself, with each change that it announces and each refutation.
    pub incarnation: u64,
}

impl Member {
    /// Whether the member's role tag marks it as a server.
    pub fn is_server(&self) -> bool {
        self.tags.get(TAG_ROLE) == Some(ROLE_SERVER)
    }
}

impl Tags {
    /// Whether the role tag marks the member as a server.
    pub(crate) fn are_of_a_server(&self) -> bool {
        self.as_map().get(TAG_ROLE) == Some(ROLE_SERVER)
    }

    /// Whether these and `others` have the same node id.
    pub(crate) fn are_of_the_same_machine(&self, others: &Self) -> bool {
        let id = self.as_map().get(TAG_NODE_ID).filter(|id| !id.is_empty());
        id.is_some() && id == others.as_map().get(TAG_NODE_ID)
    }
}
