//! The interface to other datacenters. The crate `corediscover-agent` implements it.

pub mod messages;
mod standalone;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use corediscover_base::secret::Secret;
use corediscover_catalog::federation::{Problem, RemoteRows, ReplicationStatus, Report};
use corediscover_catalog::state::tables::acl::RowId;
use corediscover_catalog::state::tables::datacenters::Datacenters;
use corediscover_catalog::state::tables::prepared_queries::ServiceQuery;
use futures_util::future::BoxFuture;

pub use self::messages::Failure;
use self::messages::{Call, Outcome};
use self::standalone::Standalone;

/// An agent's access to other datacenters. Cheap to clone. The default value has no other datacenter.
#[derive(Clone)]
pub struct Federation(Arc<dyn DatacenterAccess>);

impl Federation {
    pub fn new(access: Arc<dyn DatacenterAccess>) -> Self {
        Self(access)
    }
}

impl Default for Federation {
    fn default() -> Self {
        Self(Arc::new(Standalone))
    }
}

impl Deref for Federation {
    type Target = dyn DatacenterAccess;

    fn deref(&self) -> &Self::Target {
        &*self.0
    }
}

/// The operations of a [`Federation`].
#[async_trait]
pub trait DatacenterAccess: Send + Sync {
    /// The catalog's list of datacenters.
    fn table(&self) -> Datacenters;

    /// How long DNS serves the names of an unreachable datacenter.
    fn max_stale(&self) -> Duration;

    /// Whether the addresses of other datacenters are replaced with their WAN addresses.
    fn translates(&self) -> bool;

    /// Whether the cluster or this agent's configuration requests federation.
    fn is_requested(&self) -> bool;

    /// Whether a token that was just refused as unknown may exist in the primary datacenter.
    fn has_primary_failed(&self) -> bool;

    /// The address of the WAN port, while it is open.
    fn listener(&self) -> Option<SocketAddr>;

    /// The section `serf_wan` of the agent's statistics, while its WAN port is open.
    fn stats(&self) -> Option<BTreeMap<&'static str, String>>;

    /// Sends a call to a server of `datacenter`.
    fn call<'a>(&'a self, datacenter: &str, call: Call) -> BoxFuture<'a, Outcome>;

    /// Whether an ACL row belongs to this datacenter rather than to the primary.
    async fn owns(&self, id: RowId) -> Result<bool, Failure>;

    /// The view of this agent if it is a server, and otherwise of a local server.
    async fn view(&self) -> Result<Report, Failure>;

    /// The other datacenters, with the nearest first and unreachable ones last.
    async fn nearest(&self) -> Vec<String>;

    /// Enables federation, and joins the datacenter of the server at `address`.
    async fn join(&self, address: &str) -> Result<(), Failure>;

    /// Makes the servers open the WAN port, or close it and remove all other datacenters.
    async fn set_enabled(&self, is_enabled: bool) -> Result<(), Failure>;

    /// Removes an unreachable datacenter, or one of its servers (`NODE.DATACENTER`). Returns false for an unknown name.
    async fn force_leave(&self, name: &str) -> Result<bool, Failure>;

    /// Reads the status of ACL replication from the leader.
    async fn replication_status(&self) -> Result<ReplicationStatus, Failure>;

    /// The reason why ACLs are not replicated completely from the primary, if there is one.
    async fn replication_problem(&self) -> Option<Problem>;

    /// Whether the query names a datacenter that has joined.
    fn may_fail_over(&self, query: &ServiceQuery) -> bool;

    /// Searches the query's failover datacenters until one has instances.
    async fn fail_over(&self, query: &ServiceQuery, token: &Secret, with_checks: bool) -> FailedOver;
}

/// The result of a failover.
#[derive(Default)]
pub struct FailedOver {
    /// The rows of the last datacenter that responded.
    pub found: Option<RemoteRows>,
    /// The number of datacenters that were tried.
    pub tried: u64,
    /// The datacenters that responded.
    pub responded: Vec<String>,
    /// The datacenters that did not respond.
    pub failed: Vec<String>,
}
