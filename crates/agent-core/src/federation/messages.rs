//! The requests and responses between datacenters.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use corediscover_base::secret::{Secret, SecretHash};
use corediscover_catalog::acl::{Identity, ResolveToken};
use corediscover_catalog::federation::{Problem, RemoteRows, ReplicationStatus, Report};
use corediscover_catalog::state::tables::acl::{AclDelta, AclRow, RowId};
use corediscover_catalog::state::tables::cluster_ca::Intermediate;
use corediscover_catalog::state::tables::coordinates::vivaldi::Coordinate;
use corediscover_catalog::state::tables::datacenters::Record;
use corediscover_catalog::state::tables::prepared_queries::ServiceQuery;
use serde::{Deserialize, Serialize};

/// Maximum size of a forwarded request's body. It leaves room for the rest of the RPC message.
pub const BODY_BYTES_MAX: usize = 30 << 20;
/// The time that a server may need for a request that does not block: it waits for a leader, then for a majority.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The slowest upload that does not time out.
const BYTES_PER_SECOND_MIN: usize = 64 << 10;
/// Upper limit of the time that a call may block.
pub const WAIT_MAX: Duration = Duration::from_hours(24);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Call {
    /// Exchanges records, and measures the round-trip time.
    Ping(Box<Record>),
    Api(Box<ApiRequest>),
    Lookup(Box<Lookup>),
    /// Reads all replicated ACL rows, once the ACL index differs from `known`.
    Acls {
        token: Secret,
        known: u64,
        wait: Duration,
        /// Whether the caller has the rows at `known`, and accepts [`Reply::AclDelta`]. A server before protocol 9
        /// ignores this field, and drops it when it relays the call.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        wants_delta: bool,
    },
    /// Resolves a global token that has not been replicated.
    WhoIs(ResolveToken),
    /// Only agents of the same datacenter may send these calls.
    Local(LocalCall),
    /// Has the primary sign the CA of a secondary. A server before protocol 10 cannot decode it.
    SignCa(Box<CaRequest>),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CaRequest {
    /// The replication token.
    pub token: Secret,
    /// The trust domain of the secondary's own root, which is also its common name.
    pub name: String,
    pub public_key: Bytes,
    /// The id of the root that has signed the caller's intermediate, unless that is due for renewal.
    pub known: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum LocalCall {
    Report,
    ReplicationStatus,
    Join(String),
    /// Whether an ACL row belongs to this datacenter rather than to the primary.
    Owns(RowId),
}

/// A request to the HTTP API.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ApiRequest {
    pub method: String,
    /// The route's path, with `*` for the parameter.
    pub route: String,
    pub parameter: String,
    /// The encoded query, without the token.
    pub query: String,
    pub cache_control: String,
    /// `None` only checks whether the token may use the route.
    pub body: Option<Bytes>,
    pub token: Secret,
    pub wait: Duration,
    /// The node whose agent received the request.
    pub node: String,
    /// How often the request has been forwarded, including this time.
    pub hops: u8,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ApiReply {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Bytes,
    /// After an ACL write, the ACL index that includes it.
    pub acl_index: u64,
}

/// A read of the rows for one DNS name or for one failover.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Lookup {
    pub subject: Subject,
    pub token: Secret,
    /// The digest of the last result. The call blocks for up to `wait` while the result is the same.
    pub known: Option<u64>,
    /// The datacenter whose instances the caller is serving.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_from: Option<String>,
    pub wait: Duration,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Subject {
    Node(String),
    Service(String),
    /// A prepared query of the serving datacenter, including its failover.
    Query(String),
    /// Only the failover of such a query, for an agent that has found no local instance.
    Failover(String),
    /// The instances that match another datacenter's prepared query.
    Instances {
        query: Box<ServiceQuery>,
        with_checks: bool,
    },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Pong {
    pub record: Record,
    pub has_leader: bool,
    pub coordinate: Coordinate,
    /// The servers of other datacenters that the responding server reaches.
    pub reachable: Vec<(String, SocketAddr)>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Reply {
    Pong(Box<Pong>),
    Api(ApiReply),
    Rows {
        digest: u64,
        rows: RemoteRows,
    },
    Acls {
        index: u64,
        rows: Vec<AclRow>,
    },
    /// The caller already has the result.
    Unchanged,
    Identity(Option<Box<Identity>>),
    Report(Box<Report>),
    ReplicationStatus(ReplicationStatus),
    Bool(bool),
    AclDelta {
        index: u64,
        delta: Box<AclDelta>,
    },
    Intermediate(Box<Intermediate>),
}

/// Why a call failed. The first two messages are Consul's.
#[derive(Debug, Clone, PartialEq, thiserror::Error, Serialize, Deserialize)]
pub enum Failure {
    #[error("No path to datacenter")]
    NoPath,
    /// No server has executed the call, or the call is a read.
    #[error("Remote DC has no server currently reachable")]
    Unreachable,
    #[error("No known Consul servers")]
    NoLocalServer,
    #[error(
        "too many requests between the two datacenters are in progress (at most 1024, and 1500 blocking \
         queries, of which one token may use four fifths); send the request again later"
    )]
    Busy,
    #[error("the other datacenter did not respond, so the write may or may not have been applied: {0}")]
    Uncertain(String),
    /// A cause, and its fix.
    #[error("{0}\nhint: {1}")]
    Refused(String, String),
    /// The primary has rejected the replication token.
    #[error("{0}")]
    Denied(String),
    #[error("{0}")]
    Other(String),
}

pub type Outcome = Result<Reply, Failure>;

impl Failure {
    pub fn other(error: impl std::fmt::Display) -> Self {
        Self::Other(error.to_string())
    }

    /// The failure for a [`Reply`] that belongs to another kind of call.
    pub fn unexpected() -> Self {
        Self::other("the server sent an unexpected response")
    }

    pub fn into_problem(self, is_error: bool, message: String) -> Problem {
        let (cause, fix) = match self {
            Self::Refused(cause, fix) => (cause, fix),
            other => (other.to_string(), "run `corediscover status` in both datacenters".to_owned()),
        };
        Problem { is_error, message, cause, fix }
    }
}

impl Call {
    pub fn is_write(&self) -> bool {
        matches!(self, Self::Api(request) if request.method != "GET" && request.body.is_some())
    }

    /// The token whose share of a budget the call uses.
    pub fn token(&self) -> Option<SecretHash> {
        match self {
            Self::Api(request) => Some(crate::acl::or_anonymous(request.token.clone()).hash()),
            Self::Lookup(lookup) => Some(crate::acl::or_anonymous(lookup.token.clone()).hash()),
            Self::WhoIs(request) => Some(request.secret),
            Self::Ping(_) | Self::Acls { .. } | Self::Local(_) | Self::SignCa(_) => None,
        }
    }

    pub fn body_bytes(&self) -> usize {
        match self {
            Self::Api(request) => request.body.as_ref().map_or(0, Bytes::len) + request.query.len(),
            _ => 0,
        }
    }

    /// How long the call may block.
    pub fn wait(&self) -> Duration {
        match self {
            Self::Api(request) => request.wait,
            Self::Lookup(lookup) => lookup.wait,
            Self::Acls { wait, .. } => *wait,
            _ => Duration::ZERO,
        }
        .min(WAIT_MAX)
    }

    /// Deducts the time of a failed attempt, so that a repeated blocking query returns when its client expects it.
    pub fn spend(&mut self, elapsed: Duration) {
        let rest = self.wait().saturating_sub(elapsed);
        match self {
            Self::Api(request) => request.wait = rest,
            Self::Lookup(lookup) => lookup.wait = rest,
            Self::Acls { wait, .. } => *wait = rest,
            _ => {}
        }
    }

    pub fn timeout(&self) -> Duration {
        let upload = Duration::from_secs((self.body_bytes() / BYTES_PER_SECOND_MIN) as u64);
        // A blocking query adds up to a sixteenth of jitter.
        self.wait() + self.wait() / 16 + upload + RESPONSE_TIMEOUT
    }
}
