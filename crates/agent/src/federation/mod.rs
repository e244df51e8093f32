//! Federation with other datacenters.
//!
//! Every server keeps connections to every server of the other datacenters (`links.rs`), and clients send their
//! requests through a local server (`routing.rs`). The receiving server authorizes each request with the token in
//! it (`services.rs`). The list of datacenters is a catalog table, which `joining.rs` maintains.

mod access;
mod budget;
mod envelope;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod handlers;
mod joining;
mod links;
mod lookup;
mod primary;
#[cfg(test)]
mod recorded;
mod replication;
mod report;
mod routing;
mod server;
mod services;
mod trust_domain;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use corediscover_agent_config::Wan;
use corediscover_agent_core::acl::PrimaryDatacenter;
use corediscover_agent_core::federation::Failure;
use corediscover_agent_core::federation::messages::{Call, Outcome, Reply};
use corediscover_agent_core::handle::{Consensus, ProposeError, Replica};
use corediscover_base::names::Datacenter;
use corediscover_catalog::acl::{Identity, ResolveToken};
use corediscover_catalog::federation::{Problem, ReplicationStatus};
use corediscover_catalog::state::tables::coordinates::vivaldi::{Coordinate, Estimator};
use corediscover_catalog::state::tables::datacenters::{Datacenters, DatacentersCommand};
use corediscover_catalog::state::{Command, TableCommand};
use corediscover_gossip::MemberList;
use corediscover_host::tasks::Spawner;
use corediscover_raft::rpc;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

pub(crate) use self::services::serve_agent;
use crate::AgentState;
use crate::formation::cluster_node::{ClusterNode, RunningNode};
use crate::role::Roles;

/// How long a request with an unknown token waits for the primary datacenter.
const PRIMARY_TIMEOUT: Duration = Duration::from_secs(2);

/// Serves the calls that need the agent's ACLs or its HTTP API.
pub(crate) trait Backend: Send + Sync {
    fn serve(&self, call: Call) -> BoxFuture<'_, Outcome>;
}

/// Access to other datacenters through the WAN ports of the servers. Cheap to clone.
#[derive(Clone)]
pub(crate) struct WanFederation(Arc<Inner>);

/// A datacenter's name and the node name of one of its servers.
type ServerName = (String, String);

struct Inner {
    settings: Wan,
    datacenter: Datacenter,
    node: String,
    replica: Arc<Replica>,
    consensus: Arc<dyn Consensus>,
    members: watch::Receiver<MemberList>,
    state: watch::Receiver<AgentState>,
    roles: Arc<Roles>,
    spawner: Spawner,
    lan: rpc::Link,
    wan: Arc<rpc::Identity>,
    /// Weak, because the backend sends calls itself.
    backend: OnceLock<Weak<dyn Backend>>,
    /// The bound address and the tasks of the WAN port, while it is open.
    listening: Mutex<Option<(SocketAddr, Spawner)>>,
    /// The reason why this server cannot take part.
    obstacle: Mutex<Option<Problem>>,
    links: watch::Sender<BTreeMap<ServerName, links::Link>>,
    channels: Mutex<routing::Channels>,
    budgets: budget::Budgets,
    contacts: Mutex<BTreeMap<String, joining::Contact>>,
    estimator: Mutex<Estimator>,
    coordinates: Mutex<BTreeMap<ServerName, Coordinate>>,
    replication: Mutex<ReplicationStatus>,
    /// The reason why this agent's replication token was not stored.
    token_failure: Mutex<Option<Failure>>,
    /// Whether the last attempt to resolve a token in the primary failed. It only selects an error message.
    has_primary_failed: AtomicBool,
}

impl Inner {
    fn table(&self) -> Datacenters {
        self.replica.load().table::<Datacenters>().clone()
    }

    async fn propose(&self, command: DatacentersCommand) -> Result<(), ProposeError> {
        self.consensus.propose(Command::Table(TableCommand::Datacenters(command))).await.map(drop)
    }
}

impl WanFederation {
    /// Starts the task that opens the WAN port whenever this agent is a server of a federated cluster.
    pub(crate) fn start(node: &ClusterNode, running: &RunningNode) -> Self {
        let settings = &node.settings;
        let seed = node.incarnation.node_id();
        let wan = rpc::Link { from: Some(settings.wan.bind), ..node.link.clone() };
        let inner = Arc::new(Inner {
            settings: settings.wan.clone(),
            datacenter: settings.datacenter.clone(),
            node: settings.node_name.clone(),
            replica: node.replica.clone(),
            consensus: running.roles.consensus(),
            members: running.gossip.changes(),
            state: running.state.clone(),
            roles: running.roles.clone(),
            spawner: node.spawner.clone(),
            lan: node.link.clone(),
            wan: rpc::Identity::for_wan(wan, seed, settings.datacenter.as_str()),
            backend: OnceLock::new(),
            listening: Mutex::default(),
            obstacle: Mutex::default(),
            links: watch::Sender::default(),
            channels: Mutex::default(),
            budgets: budget::Budgets::default(),
            contacts: Mutex::default(),
            estimator: Mutex::new(Estimator::new(seed)),
            coordinates: Mutex::default(),
            replication: Mutex::default(),
            token_failure: Mutex::default(),
            has_primary_failed: AtomicBool::new(false),
        });
        node.relay.attach(Box::new(handlers::LanHandler(Arc::downgrade(&inner))));
        node.spawner.start_cancellable("federation", inner.clone().run(node.has_formed_cluster.clone()));
        Self(inner)
    }

    /// Passes calls to `backend` until the agent stops.
    pub(crate) fn set_backend(&self, backend: Arc<dyn Backend>) {
        let inner = &self.0;
        inner.backend.get_or_init(|| Arc::downgrade(&backend));
        let stop = inner.spawner.stop_token();
        inner.spawner.start("federation backend", async move {
            stop.cancelled().await;
            drop(backend);
            Ok(())
        });
    }

    /// The catalog's list of datacenters.
    pub(crate) fn table(&self) -> Datacenters {
        self.0.table()
    }

    /// How long DNS serves the names of an unreachable datacenter.
    pub(crate) fn max_stale(&self) -> Duration {
        self.0.settings.max_stale
    }

    /// Whether the addresses of other datacenters are replaced with their WAN addresses.
    pub(crate) fn translates(&self) -> bool {
        self.0.settings.translates && self.table().is_federated()
    }

    /// Whether the cluster or this agent's configuration requests federation.
    pub(crate) fn is_requested(&self) -> bool {
        self.table().is_federated() || !self.0.settings.retry_join.is_empty()
    }

    /// Whether a token that was just refused as unknown may exist in the primary datacenter.
    pub(crate) fn has_primary_failed(&self) -> bool {
        self.0.has_primary_failed.load(Ordering::Relaxed) && self.table().primary.is_some()
    }

    /// The address of the WAN port, while it is open.
    pub(crate) fn listener(&self) -> Option<SocketAddr> {
        Some(self.0.listening.lock().as_ref()?.0)
    }
}

impl PrimaryDatacenter for WanFederation {
    fn resolve_token(&self, request: ResolveToken) -> BoxFuture<'_, Option<Identity>> {
        Box::pin(async move {
            let primary = self.table().primary?;
            let outcome = timeout(PRIMARY_TIMEOUT, self.call(&primary, Call::WhoIs(request))).await;
            let reply = outcome.ok().and_then(Result::ok);
            self.0.has_primary_failed.store(reply.is_none(), Ordering::Relaxed);
            match reply? {
                Reply::Identity(identity) => Some(*identity?),
                _ => None,
            }
        })
    }
}
