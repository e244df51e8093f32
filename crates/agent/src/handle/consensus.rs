//! Access to the replicated log, the same on servers and clients.

use std::time::Duration;

use async_trait::async_trait;
use corediscover_model::catalog::{CatalogError, Command, Reply, ServerAnswer, ServerQuery};
use corediscover_model::names::ClusterId;
use serde::{Deserialize, Serialize};

use super::{Order, OrderError, OrderReply};

/// How up to date a read must be (Consul's consistency modes).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadMode {
    /// Returns the local replica's data, even without a leader.
    Stale,
    /// Includes all that the leader had committed when the read began.
    Default,
    /// As default, after a majority has confirmed the leader.
    Consistent,
}

impl ReadMode {
    /// Consul's name for it in answers.
    pub fn name(self) -> &'static str {
        match self {
            Self::Stale => "stale",
            Self::Default => "leader",
            Self::Consistent => "consistent",
        }
    }
}

/// The age of an answer, for the headers `X-Consul-KnownLeader` and `X-Consul-LastContact`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Freshness {
    /// Whether the answering server knows a leader.
    pub known_leader: bool,
    /// Time since the last contact with the leader; zero on the leader.
    pub last_contact: Duration,
}

/// There is no leader, and the time to wait for one is over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[error("No cluster leader")]
pub struct NoLeader;

/// Why a read of what only servers hold has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No server has answered, or none that knows a leader.
    #[error(transparent)]
    NoLeader(#[from] NoLeader),
    /// The server's reason why it cannot answer, such as an answer that does not fit into one message.
    #[error("the server could not answer: {0}")]
    Failed(String),
}

/// Why a command was not confirmed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ProposeError {
    /// Not written; a retry is safe.
    #[error(transparent)]
    NoLeader(#[from] NoLeader),
    /// Written, but rejected by the catalog, which did not change.
    #[error(transparent)]
    Rejected(#[from] CatalogError),
    /// Unknown whether it was written: the leader failed during the request.
    #[error("{0}")]
    Uncertain(String),
    /// This server cannot write, for example because its disk is full. Nothing was written.
    #[error("{0}")]
    Unavailable(String),
}

/// A read of what only servers hold.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerRead {
    /// What is read.
    pub query: ServerQuery,
    /// How fresh.
    pub mode: ReadMode,
    /// Wait for a change first.
    pub blocking: Option<Blocking>,
}

impl ServerRead {
    /// A read that does not wait for a change.
    pub fn new(query: ServerQuery, mode: ReadMode) -> Self {
        Self { query, mode, blocking: None }
    }
}

/// Limits of a blocking query: answer when the index exceeds `index`, or after `wait`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blocking {
    /// The index that the client has.
    pub index: u64,
    /// Longest time to wait, including jitter.
    pub wait: Duration,
}

/// An agent's role in raft.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConsensusState {
    /// The leader.
    Leader,
    /// A voter that follows the leader.
    Follower,
    /// A voter that is asking for votes.
    Candidate,
    /// A server without a vote, or not yet with one.
    Learner,
    /// A client.
    Client,
}

/// A server in the raft configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// The raft id, derived from the machine's incarnation.
    pub id: u64,
    /// The server's node name.
    pub name: String,
    /// Address of its RPC port, `ip:8300`.
    pub address: String,
    /// Whether it has a vote.
    pub voter: bool,
    /// Whether it is the leader.
    pub leader: bool,
    /// The incarnation of its disk, which is also its node id.
    #[serde(default)]
    pub incarnation: String,
}

/// The state of raft, for `status/*` and `info`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsensusStatus {
    /// This agent's role.
    pub state: ConsensusState,
    /// Raft term.
    pub term: u64,
    /// `ip:8300` of the leader.
    pub leader_address: Option<String>,
    /// Its node name.
    pub leader_name: Option<String>,
    /// Index of the last log entry.
    pub last_log_index: u64,
    /// Term of the last log entry; absent from servers of the first release.
    #[serde(default)]
    pub last_log_term: Option<u64>,
    /// Index of the last committed entry.
    pub commit_index: u64,
    /// Index of the last entry applied here.
    pub applied_index: u64,
    /// The servers.
    pub peers: Vec<Peer>,
    /// Message if this server cannot write because its disk is full.
    #[serde(default)]
    pub storage: Option<String>,
}

/// The replicated log.
#[async_trait]
pub trait Consensus: Send + Sync {
    /// Writes a command. Returns when a majority has it on disk and the leader has applied it.
    async fn propose(&self, command: Command) -> Result<Reply, ProposeError>;

    /// Waits until the local replica is as up to date as `mode` requires.
    async fn barrier(&self, mode: ReadMode) -> Result<Freshness, NoLeader>;

    /// Reads what only servers hold: here, or at a server.
    async fn read(&self, read: ServerRead) -> Result<(ServerAnswer, Freshness), ReadError>;

    /// Age of the local replica.
    fn freshness(&self) -> Freshness;

    /// The state of raft. A client asks a server, so its answer may be slightly old.
    async fn status(&self) -> ConsensusStatus;

    /// Founds a successor of `cluster`, whose quorum is lost for good, from this server's data; returns the
    /// successor's id. `force` continues even if another server that could do the same does not answer or has been
    /// promised that it may.
    async fn recover(&self, _cluster: ClusterId, _force: bool) -> Result<ClusterId, OrderError> {
        Err(OrderError::Refused("this agent is not a server: recover the cluster at a server".to_owned()))
    }

    /// Sends a request to the leader. Fails if no servers are known.
    async fn order(&self, _order: Order) -> Result<OrderReply, OrderError> {
        Err(NoLeader.into())
    }
}
