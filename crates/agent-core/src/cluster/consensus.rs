//! Access to the replicated log, the same on servers and clients.

use std::time::Duration;

use async_trait::async_trait;
use corediscover_base::names::ClusterId;
use corediscover_catalog::state::{CatalogError, Command, Reply, ServerAnswer, ServerQuery};
use serde::{Deserialize, Serialize};

use super::{Order, OrderError, OrderReply};

/// How up to date a read must be (Consul's consistency modes).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadMode {
    /// Returns the local replica's data, even without a leader.
    Stale,
    /// Includes everything that the leader had committed when the read began.
    Default,
    /// Like `Default`, but a majority first confirms that the leader is still the leader.
    Consistent,
}

impl ReadMode {
    /// The name that Consul uses for the mode in responses.
    pub fn name(self) -> &'static str {
        match self {
            Self::Stale => "stale",
            Self::Default => "leader",
            Self::Consistent => "consistent",
        }
    }
}

/// The staleness of a response, for the headers `X-Consul-KnownLeader` and `X-Consul-LastContact`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Freshness {
    /// Whether the responding server is in contact with a leader.
    pub known_leader: bool,
    /// Time since the last contact with the leader; zero on the leader.
    pub last_contact: Duration,
}

/// Timed out waiting for a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[error("No cluster leader")]
pub struct NoLeader;

/// Why a read of server-only data failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No server that knows a leader responded.
    #[error(transparent)]
    NoLeader(#[from] NoLeader),
    /// The server reported an error, such as a response that does not fit into one message.
    #[error("the server could not serve the read: {0}")]
    Failed(String),
}

/// Why a command was not confirmed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ProposeError {
    /// The command was not written, so a retry is safe.
    #[error(transparent)]
    NoLeader(#[from] NoLeader),
    /// The command was written to the log, but the catalog rejected it and did not change.
    #[error(transparent)]
    Rejected(#[from] CatalogError),
    /// The command may or may not have been written, for example because the leader failed during the request.
    #[error("{0}")]
    Uncertain(String),
    /// This server cannot write, for example because its disk is full. Nothing was written.
    #[error("{0}")]
    Unavailable(String),
}

/// Marks a refusal because a table is full. Agents of release 0.5 could not decode a variant of its own.
const OVER_LIMIT: &str = "Limit reached: ";

impl ProposeError {
    pub fn over_limit(reason: &str) -> Self {
        Self::Unavailable(format!("{OVER_LIMIT}{reason}"))
    }

    pub fn is_over_limit(&self) -> bool {
        matches!(self, Self::Unavailable(message) if message.starts_with(OVER_LIMIT))
    }
}

/// A read of server-only data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerRead {
    pub query: ServerQuery,
    pub mode: ReadMode,
    /// Set for a blocking query.
    pub blocking: Option<Blocking>,
}

impl ServerRead {
    /// A read that does not wait for a change.
    pub fn new(query: ServerQuery, mode: ReadMode) -> Self {
        Self { query, mode, blocking: None }
    }
}

/// Parameters of a blocking query: respond when the index exceeds `index`, or after `wait`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blocking {
    /// The index that the client last saw.
    pub index: u64,
    /// Longest time to wait, including jitter.
    pub wait: Duration,
}

/// An agent's role in Raft.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConsensusState {
    Leader,
    /// A voter that follows the leader.
    Follower,
    /// A voter that has started an election.
    Candidate,
    /// A non-voting server, possibly awaiting promotion.
    Learner,
    /// A client.
    Client,
}

/// A server in the Raft configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// The Raft id, derived from the machine's incarnation.
    pub id: u64,
    /// The server's node name.
    pub name: String,
    /// The server's RPC address, `ip:8300`.
    pub address: String,
    /// Whether the server is a voter.
    pub voter: bool,
    /// Whether the server is the leader.
    pub leader: bool,
    /// The server's incarnation, which is also its node id.
    #[serde(default)]
    pub incarnation: String,
}

/// The state of Raft, for `status/*` and `info`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsensusStatus {
    /// This agent's role.
    pub state: ConsensusState,
    pub term: u64,
    /// `ip:8300` of the leader.
    pub leader_address: Option<String>,
    /// The leader's node name.
    pub leader_name: Option<String>,
    /// Index of the last log entry.
    pub last_log_index: u64,
    /// Term of the last log entry; `None` on a client that reaches no server.
    #[serde(default)]
    pub last_log_term: Option<u64>,
    /// Index of the last committed entry.
    pub commit_index: u64,
    /// Index of the last entry that this agent has applied.
    pub applied_index: u64,
    /// The servers in the Raft configuration.
    pub peers: Vec<Peer>,
    /// The message for operators, set while this server's disk is full.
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

    /// Reads server-only data, locally or from a server.
    async fn read(&self, read: ServerRead) -> Result<(ServerAnswer, Freshness), ReadError>;

    /// Returns how up to date the local replica is.
    fn freshness(&self) -> Freshness;

    /// The Raft status. A client gets it from a server, so it may be slightly out of date.
    async fn status(&self) -> ConsensusStatus;

    /// Forms a successor of `cluster`, which has permanently lost its quorum, from this server's data, and
    /// returns the successor's id. `force` continues even if another server that could also recover the
    /// cluster does not respond or already holds a recovery promise.
    async fn recover(&self, _cluster: ClusterId, _force: bool) -> Result<ClusterId, OrderError> {
        Err(OrderError::Refused("this agent is not a server: recover the cluster on a server".to_owned()))
    }

    /// Sends an operator command to the leader. Fails if no servers are known.
    async fn order(&self, _order: Order) -> Result<OrderReply, OrderError> {
        Err(NoLeader.into())
    }
}
