//! The interfaces between the parts of the agent.
//!
//! HTTP, DNS, checks and the local state depend on this module and not on each other. Each implements or uses traits
//! from here; the crate `corediscover-agent` connects them.

mod cluster_keys;
mod history;
mod leaving;
mod local;
mod local_change;
mod members;
mod probes;
mod round_trips;
mod user_events;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use arc_swap::ArcSwap;

pub use self::cluster_keys::{ClusterKeys, Keys};
pub use self::history::History;
pub use self::leaving::{LeaveMode, LeaveResult, Leaving};
pub use self::local::{Local, LocalError, Maintenance};
pub use self::local_change::{LocalChange, LocalChangeError};
pub use self::members::{JoinReport, Members, NoSuchMember};
pub use self::probes::{ProbeBoard, ProbeOrder, ProbeOrders};
pub use self::round_trips::RoundTrips;
pub use self::user_events::UserEvents;
use crate::acl::Acl;
pub use crate::cluster::{
    AutopilotHandle, Blocking, Consensus, ConsensusState, ConsensusStatus, Freshness, NoLeader, Order,
    OrderError, OrderReply, Peer, ProposeError, ReadError, ReadMode, Replica, ServerRead, ServerSelector,
    Topic, Watch, blocking,
};
use crate::federation::Federation;

/// Key in [`Identity::debug_config`]: whether the machines find each other through etcd or a shared file.
pub const MEETS_IN_ETCD: &str = "MeetsInEtcd";

/// Properties of this agent that do not change while the process runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// UUID of the node, kept in the data directory.
    pub node_id: String,
    /// The node's name in the catalog.
    pub node_name: String,
    pub datacenter: String,
    /// The DNS zone without leading or trailing dots, normally `consul`.
    pub domain: String,
    /// The address at which other machines reach this agent.
    pub advertise: IpAddr,
    /// Whether this agent was started as a server. [`Consensus::status`] has its current role.
    pub server: bool,
    pub node_meta: BTreeMap<String, String>,
    /// Bound addresses by purpose (`http`, `dns`, `serf_lan`, `server`), for `/v1/agent/self`.
    pub listeners: BTreeMap<String, SocketAddr>,
    /// Whether JSON responses are always indented (`-dev`).
    pub pretty: bool,
    /// Settings without secrets, for `DebugConfig` in `/v1/agent/self`.
    pub debug_config: BTreeMap<String, serde_json::Value>,
}

/// A request to reload the configuration, in the form of a channel for the result. An error is a message for
/// the user.
pub type ReloadRequest = tokio::sync::oneshot::Sender<Result<(), String>>;

/// The agent's shared components. Cheap to clone.
#[derive(Clone)]
pub struct AgentHandle {
    pub identity: Arc<Identity>,
    /// This agent's copy of the catalog.
    pub replica: Arc<Replica>,
    /// The replicated log, for writes and consistent reads.
    pub consensus: Arc<dyn Consensus>,
    /// The members of the cluster.
    pub members: Arc<dyn Members>,
    /// This agent's own services and checks.
    pub local: Arc<dyn Local>,
    /// Nodes that this agent's gossip has found dead, as catalog keys. DNS omits them at once.
    pub dead_nodes: Arc<ArcSwap<BTreeSet<Arc<str>>>>,
    /// Makes the agent leave the cluster and stop (`PUT /v1/agent/leave`).
    pub leaving: Leaving,
    pub history: History,
    /// The cluster's encryption keys.
    pub keys: ClusterKeys,
    /// ACL enforcement.
    pub acl: Acl,
    /// Access to other datacenters.
    pub federation: Federation,
}
