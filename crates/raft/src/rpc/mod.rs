//! RPC between agents (port 8300): frames over TCP, with many concurrent requests and response streams per
//! connection.
//!
//! This module handles connections, their encryption, timeouts and limits; handlers interpret the requests. The handshake
//! contains the sender's cluster id, and agents of different clusters reject each other (invariant I1).

mod barrier;
mod channel;
mod connection;
mod encryption;
pub mod enrollment;
#[cfg(any(test, feature = "testing"))]
pub mod fixtures;
mod frame;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod greeting;
#[cfg(test)]
mod guarded_tests;
mod handshake;
#[cfg(test)]
mod handshake_tests;
mod listener;
pub mod messages;
mod probe;
#[cfg(test)]
pub(crate) mod recorded;
#[cfg(test)]
mod tests;
mod wan;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use corediscover_agent_core::codec::RemoteError;
use corediscover_base::names::ClusterId;
use corediscover_base::protocol::{self, Outdated};
use corediscover_host::net::{Network, Stream};
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

pub use self::barrier::Barrier;
pub use self::channel::Channel;
pub use self::connection::Connection;
pub use self::encryption::{Certificates, Encryption, RequiredCredential, ServerTls};
pub use self::listener::{Listener, Router};
pub use self::probe::probe;

/// Version of the frame format, which must match on both sides. [`Hello::protocol`] determines which requests
/// are supported.
pub const PROTOCOL_VERSION: u32 = 1;
/// Maximum frame size in bytes: enough for a batch of log entries with values of 512 KiB.
pub const FRAME_BYTES_MAX: usize = 64 << 20;
/// Timeout for the other side's handshake.
pub const HANDSHAKE_WAIT: Duration = Duration::from_secs(3);
/// Timeout for opening a connection.
pub const CONNECT_WAIT: Duration = Duration::from_secs(1);

/// The kind of a request. The number 8 is retired.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Method {
    /// Raft: entries and heartbeats.
    RaftAppend = 1,
    /// Raft: a request for a vote.
    RaftVote = 2,
    /// Raft: a pre-vote request, which checks whether a vote would be granted.
    RaftPreVote = 3,
    /// Raft: a part of a snapshot.
    RaftSnapshot = 4,
    /// Raft: asks the receiver to become the leader.
    RaftTransfer = 5,
    /// Writes an encoded command.
    Propose = 6,
    /// Returns the index that a consistent read must have applied.
    ReadIndex = 7,
    /// Streams the discovery data and its changes.
    Follow = 9,
    /// Returns the state of Raft.
    Status = 10,
    /// A message of the protocol that bootstraps a cluster without etcd.
    Birth = 11,
    /// Like `Propose`, but never forwarded, so only the leader can serve it. Prevents forwarding loops.
    ProposeHere = 12,
    /// Like `ReadIndex`, but only the leader can serve it.
    ReadIndexHere = 13,
    /// An operator command for the leader.
    Order = 14,
    /// Like `Order`, but only the leader can serve it.
    OrderHere = 15,
    /// Requests the promise to let the sender form a successor cluster.
    Promise = 16,
    /// Reads server-only data.
    Read = 17,
    /// A read that concerns another datacenter.
    FederatedRead = 18,
    /// Like `FederatedRead`, for a request that must not be repeated.
    FederatedWrite = 19,
}

impl Method {
    fn from_byte(byte: u8) -> Option<Self> {
        use Method::{
            Birth, Follow, Order, OrderHere, Promise, Propose, ProposeHere, RaftAppend, RaftPreVote,
            RaftSnapshot, RaftTransfer, RaftVote, Read, ReadIndex, ReadIndexHere, Status,
        };
        [
            RaftAppend,
            RaftVote,
            RaftPreVote,
            RaftSnapshot,
            RaftTransfer,
            Propose,
            ReadIndex,
            Follow,
            Status,
            Birth,
            ProposeHere,
            ReadIndexHere,
            Order,
            OrderHere,
            Promise,
            Read,
            Self::FederatedRead,
            Self::FederatedWrite,
        ]
        .into_iter()
        .find(|method| *method as u8 == byte)
    }

    /// Whether the method reads data or a read index.
    pub fn is_read(self) -> bool {
        matches!(self, Self::ReadIndex | Self::ReadIndexHere | Self::Read)
    }

    /// Whether a request must not be repeated while its outcome is unknown.
    fn is_write(self) -> bool {
        matches!(
            self,
            Self::Propose | Self::ProposeHere | Self::Order | Self::OrderHere | Self::FederatedWrite
        )
    }

    /// Whether the method is part of the Raft protocol, which is restricted to members of the same cluster.
    pub fn is_raft(self) -> bool {
        matches!(
            self,
            Self::RaftAppend | Self::RaftVote | Self::RaftPreVote | Self::RaftSnapshot | Self::RaftTransfer
        )
    }
}

/// The handshake: the first frame of each side.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// See [`PROTOCOL_VERSION`].
    pub version: u32,
    /// The sender's cluster, if it is in one.
    pub cluster: Option<ClusterId>,
    /// The sender's Raft id.
    pub node: u64,
    /// The sender's name in the catalog.
    pub name: String,
    /// The sender's protocol version. Release 0.1 does not send it, and must get the same refusal as other old releases.
    #[serde(default = "first_protocol")]
    pub protocol: u32,
}

fn first_protocol() -> u32 {
    protocol::FIRST
}

/// An agent's network and encryption settings for connections to other agents. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Link {
    pub network: Network,
    /// Source address of outgoing connections, by which other servers recognise this agent. `None` lets the
    /// system choose.
    pub from: Option<IpAddr>,
    /// How connections are encrypted.
    pub encryption: Encryption,
}

/// How this agent identifies itself to others; shared by all its connections.
#[derive(Debug)]
pub struct Identity {
    node: u64,
    name: String,
    cluster: RwLock<Option<ClusterId>>,
    link: Link,
    /// Whether the connections lead to other datacenters. `name` is then the name of this datacenter.
    is_wan: bool,
}

impl Identity {
    /// Creates an identity, with or without a cluster.
    pub fn new(node: u64, name: impl Into<String>, cluster: Option<ClusterId>) -> Arc<Self> {
        Self::on(Link::default(), node, name, cluster)
    }

    /// Like [`Identity::new`], on the given link.
    pub fn on(link: Link, node: u64, name: impl Into<String>, cluster: Option<ClusterId>) -> Arc<Self> {
        Arc::new(Self { node, name: name.into(), cluster: RwLock::new(cluster), link, is_wan: false })
    }

    /// A server's identity for connections between datacenters.
    pub fn for_wan(link: Link, node: u64, datacenter: &str) -> Arc<Self> {
        Arc::new(Self { node, name: datacenter.to_owned(), cluster: RwLock::default(), link, is_wan: true })
    }

    /// An identity on the same link that belongs to no cluster.
    pub fn stranger(&self) -> Arc<Self> {
        Self::on(self.link.clone(), 0, self.name.clone(), None)
    }

    fn network(&self) -> &Network {
        &self.link.network
    }

    fn encryption(&self) -> &Encryption {
        &self.link.encryption
    }

    async fn connect(&self, to: SocketAddr) -> std::io::Result<Stream> {
        self.link.network.connect(self.link.from, to).await
    }

    /// This agent's Raft id.
    pub fn node(&self) -> u64 {
        self.node
    }

    /// This agent's node name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// This agent's cluster, if it is in one.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.cluster.read().clone()
    }

    /// Whether this agent belongs to `cluster`.
    pub fn is_of(&self, cluster: &ClusterId) -> bool {
        self.cluster.read().as_ref() == Some(cluster)
    }

    /// Sets the cluster permanently unless one is set already. Returns whether the agent now belongs to `cluster`.
    pub fn adopt(&self, cluster: &ClusterId) -> bool {
        let mut own = self.cluster.write();
        own.get_or_insert_with(|| cluster.clone()) == cluster
    }

    fn hello(&self) -> Hello {
        Hello {
            version: PROTOCOL_VERSION,
            cluster: self.cluster(),
            node: self.node,
            name: self.name.clone(),
            protocol: protocol::CURRENT,
        }
    }

    /// The handshake for a machine that failed to authenticate. It names the missing credential, and reveals
    /// only the ids of this server and of its cluster.
    fn refusal(&self, needed: RequiredCredential, formed: Option<ClusterId>) -> Hello {
        Hello {
            version: needed.version(),
            cluster: formed,
            node: self.node,
            name: needed.to_string(),
            protocol: protocol::CURRENT,
        }
    }

    /// Checks that `other` did not reject this agent, uses the same RPC version, is not in another cluster, and runs a
    /// supported release.
    fn check(&self, other: &Hello) -> Result<(), RpcError> {
        if let Some(needed) = RequiredCredential::of_version(other.version) {
            return Err(RpcError::unproven(needed, other.clone()));
        }
        if other.version != PROTOCOL_VERSION {
            return Err(RpcError::Refused(format!(
                "{} uses RPC version {}, but this agent uses {PROTOCOL_VERSION}",
                other.name, other.version
            )));
        }
        match (self.cluster(), &other.cluster) {
            (Some(ours), Some(theirs)) if ours != *theirs => Err(RpcError::Refused(format!(
                "{} belongs to cluster {theirs}, but this agent belongs to cluster {ours}",
                other.name
            ))),
            // A machine whose probe gets no response would bootstrap a second cluster.
            _ if other.protocol < protocol::OLDEST_SUPPORTED && !other.is_probe() => {
                Err(RpcError::Outdated {
                    peer: Outdated { name: other.name.clone() },
                    cluster: other.cluster.clone(),
                })
            }
            _ => Ok(()),
        }
    }
}

/// A request whose body is still encoded.
#[derive(Debug, Clone)]
pub struct Request {
    pub method: Method,
    /// The request's data, in the encoding of its method.
    pub body: Bytes,
}

/// A handler's response.
pub enum Answer {
    /// A single response, or an error.
    One(Result<Bytes, RemoteError>),
    /// A stream of responses, which ends when the sender is dropped.
    Many(mpsc::Receiver<Bytes>),
}

/// Handles requests.
#[async_trait]
pub trait Handler: Send + Sync + 'static {
    /// Handles one request from `peer`. The future is dropped if the peer cancels the request or disconnects.
    async fn call(&self, peer: &Hello, request: Request) -> Answer;

    /// Whether a known server of our cluster has this address. Servers have reserved connections.
    fn knows_server_at(&self, _address: IpAddr) -> bool {
        false
    }

    /// Our cluster, if it has committed an entry.
    fn formed(&self) -> Option<ClusterId> {
        None
    }
}

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RpcError {
    /// One side refuses to communicate with the other.
    #[error("refused: {0}")]
    Refused(String),
    /// One of the two agents failed to authenticate; the request was not sent.
    #[error("{needed}: agents of this cluster accept only peers that also have it")]
    Unproven {
        /// The missing credential.
        needed: RequiredCredential,
        /// The Raft id of the other agent.
        node: u64,
        /// The other agent's cluster, if it has formed and the agent revealed it.
        cluster: Option<ClusterId>,
    },
    /// One of the two agents does not accept the other's certificate; nothing was sent.
    #[error("certificate rejected: {0}")]
    Untrusted(String),
    /// The other agent's release is too old; nothing was sent.
    #[error("{peer}")]
    Outdated {
        peer: Outdated,
        /// The other agent's cluster, if it is in one.
        cluster: Option<ClusterId>,
    },
    /// Not connected; the request was not sent.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// The connection failed before the response arrived. The request may or may not have been handled.
    #[error("the connection was lost: {0}")]
    Lost(String),
    /// Timeout. The request may or may not have been handled.
    #[error("no response within {0:?}")]
    Timeout(Duration),
    /// The other side returned an error.
    #[error(transparent)]
    Remote(#[from] RemoteError),
    /// The named agent does not support the request, so it was not sent.
    #[error("{0} runs an earlier version, which does not support this feature: upgrade every server first")]
    TooOld(String),
}

impl RpcError {
    fn unproven(needed: RequiredCredential, other: Hello) -> Self {
        Self::Unproven { needed, node: other.node, cluster: other.cluster }
    }

    /// Like [`RpcError::unproven`], for an agent that has not identified itself.
    fn lacking(needed: RequiredCredential) -> Self {
        Self::Unproven { needed, node: 0, cluster: None }
    }

    /// Whether the other agent is alive, but one side rejected the other because of a key or a certificate.
    pub fn is_about_trust(&self) -> bool {
        matches!(self, Self::Unproven { .. } | Self::Untrusted(_))
    }

    /// Whether the other agent is alive, but no connection will succeed until an operator intervenes.
    pub fn is_lasting(&self) -> bool {
        self.is_about_trust() || matches!(self, Self::Outdated { .. })
    }

    /// Whether the request was certainly not handled, so that a retry cannot execute it twice.
    pub fn nothing_done(&self) -> bool {
        match self {
            Self::Refused(_)
            | Self::Unproven { .. }
            | Self::Untrusted(_)
            | Self::Outdated { .. }
            | Self::Unreachable(_)
            | Self::TooOld(_) => true,
            Self::Remote(error) => !matches!(error, RemoteError::Failed(_)),
            Self::Lost(_) | Self::Timeout(_) => false,
        }
    }

    /// Whether the request can be retried. `is_repeatable` means that it is idempotent.
    pub fn may_repeat(&self, is_repeatable: bool) -> bool {
        self.nothing_done() || (is_repeatable && matches!(self, Self::Lost(_)))
    }
}
