//! RPC request and response types, except those of the Raft protocol.

use bytes::Bytes;
use corediscover_agent_core::handle::{
    Freshness, NoLeader, OrderError, OrderReply, ProposeError, ReadError, ReadMode,
};
use corediscover_agent_core::large_message::LargeMessage as _;
use corediscover_base::names::ClusterId;
use corediscover_catalog::state::{Reply, ServerAnswer};
use serde::{Deserialize, Serialize};

use super::{RemoteError, RpcError};

/// Response to [`super::Method::Propose`] and [`super::Method::ProposeHere`], whose request is an encoded
/// command: the log index and the catalog's reply.
pub type ProposeAnswer = Result<(u64, Reply), ProposeError>;

/// Request of [`super::Method::ReadIndex`] and [`super::Method::ReadIndexHere`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadIndexQuestion {
    /// `Default` or `Consistent`.
    pub mode: ReadMode,
}

/// The index that a replica must have applied before a consistent read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadIndex {
    /// The index for a server's replica, which holds all data.
    pub index: u64,
    /// The index for a client's replica: the last entry up to `index` that changes discovery data. Zero if
    /// the server did not determine it.
    pub discovery: u64,
}

/// Response to [`ReadIndexQuestion`].
pub type ReadIndexAnswer = Result<ReadIndex, NoLeader>;

/// Response to [`super::Method::Order`] and [`super::Method::OrderHere`].
pub type OrderAnswer = Result<OrderReply, OrderError>;

/// Request of [`super::Method::Promise`]: the sender wants to form a successor of this cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PromiseQuestion {
    /// The cluster whose quorum is lost.
    pub cluster: ClusterId,
    /// Whether an earlier promise is void, because its holder has yielded to the sender or an operator
    /// overrides it.
    pub released: bool,
}

/// Response to [`PromiseQuestion`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PromiseAnswer {
    /// This server will not form a successor, even after a restart, unless the requester yields.
    Promised,
    /// This server has already made the promise to another server.
    Taken {
        /// The other server's node name.
        founder: String,
    },
    /// This server is about to form a successor itself.
    Recovering,
    /// This server is in contact with a leader, so the quorum is not lost.
    InTouch,
}

/// Response to [`super::Method::Read`], whose request is a [`corediscover_agent_core::handle::ServerRead`].
pub type ServerReadAnswer = Result<(ServerAnswer, Freshness), NoLeader>;

/// Decodes the outcome of a [`super::Method::Read`].
pub(crate) fn read_outcome(outcome: Result<Bytes, RpcError>) -> Result<(ServerAnswer, Freshness), ReadError> {
    match outcome {
        Ok(response) => Ok(ServerReadAnswer::decode(&response).map_err(|_| NoLeader)??),
        Err(RpcError::Remote(RemoteError::Failed(why))) => Err(ReadError::Failed(why)),
        Err(error) => {
            tracing::debug!(%error, "no server responded to a forwarded read");
            Err(NoLeader.into())
        }
    }
}

/// Request of [`super::Method::Follow`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowQuestion {
    /// The last index that the requester's replica has; `None` if it is empty.
    pub have: Option<u64>,
}

/// One event in the response stream for [`FollowQuestion`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FollowEvent {
    /// The next part of a snapshot of the discovery data; complete after `total` bytes.
    Snapshot {
        /// The size of the whole snapshot in bytes.
        total: u64,
        piece: Bytes,
    },
    /// Encoded commands with their indexes, in order. No command that changes discovery data is left out.
    Commands(Vec<(u64, Bytes)>),
    /// A keep-alive: all changes up to `index` have been sent. It is sent regularly even when nothing changes.
    Alive {
        /// Index of the last applied entry.
        index: u64,
        /// The age of the server's own data.
        freshness: Freshness,
    },
}
