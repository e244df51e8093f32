//! RPC request and response types, except those of the Raft protocol.

use bytes::Bytes;
use corediscover_agent_core::handle::{
    Blocking, Freshness, NoLeader, OrderError, OrderReply, ProposeError, ReadMode, ServerRead,
};
use corediscover_base::names::ClusterId;
use corediscover_catalog::state::{KvAnswer, KvQuery, Reply, ServerAnswer, ServerQuery};
use serde::{Deserialize, Serialize};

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

/// Response to [`super::Method::Read`], whose request is a [`ServerRead`].
pub type ServerReadAnswer = Result<(ServerAnswer, Freshness), NoLeader>;

/// Request of [`super::Method::KvRead`], the only read of server-only data that release 0.1 supports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvReadQuestion {
    /// The KV entries to read.
    pub query: KvQuery,
    pub mode: ReadMode,
    /// Set for a blocking query.
    pub blocking: Option<Blocking>,
}

/// Response to [`KvReadQuestion`].
pub type KvReadAnswer = Result<(KvAnswer, Freshness), NoLeader>;

impl From<KvReadQuestion> for ServerRead {
    fn from(request: KvReadQuestion) -> Self {
        Self { query: ServerQuery::Keys(request.query), mode: request.mode, blocking: request.blocking }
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
