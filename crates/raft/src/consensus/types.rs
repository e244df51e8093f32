//! The openraft type configuration, with a few conversions.
//!
//! A command is encoded once, by the agent that proposes it. The same bytes go into the log, over the network and to
//! the state machine, which decodes them.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};

use bytes::Bytes;
use corediscover_catalog::state::{self, CatalogError};
use serde::{Deserialize, Serialize};

use super::state_machine::StateMachine;

/// A server's Raft id. It is derived from the machine's incarnation, so a machine that lost its disk gets a
/// new id: Raft is unsafe if a server rejoins under the same id without its data.
pub type NodeId = u64;

/// An encoded [`corediscover_catalog::state::Command`].
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Proposal(pub(super) Bytes);

/// Omits the bytes, because commands contain secrets and openraft can log its entries.
impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "command of {} bytes", self.0.len())
    }
}

/// The result of applying one entry; only the proposer on the leader gets it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Reply {
    /// The entry held no command (a new leader's first entry, a membership change).
    Nothing,
    /// The catalog's reply. It omits which readers to wake, since that matters only where the entry is applied.
    Applied(Result<state::Reply, CatalogError>),
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Nothing => "nothing",
            Self::Applied(_) => "applied",
        })
    }
}

/// A server in the Raft membership configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// Name of the machine in the catalog.
    pub name: String,
    /// The server's RPC address (port 8300).
    pub address: SocketAddr,
    /// The server's incarnation: the UUID of its data directory.
    pub incarnation: String,
}

impl Default for Peer {
    fn default() -> Self {
        Self { name: String::new(), address: (Ipv4Addr::UNSPECIFIED, 0).into(), incarnation: String::new() }
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.name, self.address)
    }
}

#[cfg(not(any(test, feature = "testing")))]
type Runtime = openraft::impls::TokioRuntime;
#[cfg(any(test, feature = "testing"))]
type Runtime = super::runtime::Runtime;

openraft::declare_raft_types!(
    /// The types that corediscover uses with openraft: at most one leader per term, as in the Raft paper.
    pub(super) TypeConfig:
        D = Proposal,
        R = Reply,
        NodeId = NodeId,
        Node = Peer,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
        AsyncRuntime = Runtime,
);

/// The openraft instance, with this crate's state machine.
pub(super) type Raft = openraft::Raft<TypeConfig, StateMachine>;
pub(super) type LogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
pub(super) type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;
pub(super) type Entry = openraft::type_config::alias::EntryOf<TypeConfig>;
pub(super) type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;
pub(super) type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
