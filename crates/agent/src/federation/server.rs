//! Opens the WAN port while this agent is a server of a cluster that may federate, and publishes its address.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context as _;
use corediscover_agent_core::federation::Failure;
use corediscover_agent_core::handle::{ProposeError, Topic};
use corediscover_base::names::Datacenter;
use corediscover_catalog::state::Listed as _;
use corediscover_catalog::state::tables::datacenters::{Datacenters, DatacentersCommand, Mode, WanServer};
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_host::timers::next_tick;
use corediscover_raft::rpc;
use tokio::time::sleep_until;

use super::handlers::WanHandler;
use super::links::PING_INTERVAL;
use super::{Inner, WanFederation};
use crate::formation::cluster_node::ClusterNode;

/// The gossip tags that other datacenters receive.
const TAGS: [&str; 11] =
    ["build", "dc", "id", "port", "protocol", "raft_vsn", "role", "segment", "vsn", "vsn_max", "vsn_min"];
/// All servers of all other datacenters may be behind one address.
const CONNECTIONS_PER_ADDRESS_MAX: usize = 512;
const NO_CREDENTIALS: &str = "connections between datacenters are always encrypted, but this cluster has neither a key nor verified certificates";
const ADD_CREDENTIALS: &str = "give both datacenters the same key (--encrypt-file, or `corediscover fleet secure`), or \
    certificates from one CA with verify_incoming and verify_outgoing";
const FREE_THE_PORT: &str = "stop the program that holds the port, or change ports.serf_wan or serf_wan";

pub(super) fn no_credentials() -> Failure {
    Failure::Refused(NO_CREDENTIALS.to_owned(), ADD_CREDENTIALS.to_owned())
}

impl WanFederation {
    /// Fails if a server could not encrypt the connections to its WAN join addresses.
    pub(crate) fn check_credentials(encryption: &rpc::Encryption) -> anyhow::Result<()> {
        if !encryption.can_federate() {
            return Err(fault(format!("cannot use retry_join_wan: {NO_CREDENTIALS}"), ADD_CREDENTIALS));
        }
        Ok(())
    }

    /// Fails if a server has WAN join addresses that it could never use.
    pub(crate) async fn check(node: &ClusterNode) -> anyhow::Result<()> {
        let wan = &node.settings.wan;
        let Some(port) = wan.port.filter(|_| node.settings.server && !wan.retry_join.is_empty()) else {
            return Ok(());
        };
        Self::check_credentials(&node.link.encryption)?;
        let address = SocketAddr::new(wan.bind, port);
        let listener = node.link.network.listen(address).await;
        listener
            .map(drop)
            .with_context(|| format!("cannot listen for other datacenters on {address}"))
            .hint(FREE_THE_PORT)
    }
}

impl Inner {
    /// The address to listen on, unless this server must not federate.
    pub(super) fn wan_address(&self) -> Result<SocketAddr, Failure> {
        let port = self.settings.port.ok_or_else(|| {
            Failure::Refused(
                format!("WAN Federation is disabled on {}", self.node),
                "remove `ports.serf_wan = -1` and any invalid WAN setting from the servers. On provisioned machines, run \
                 `corediscover fleet up --retry-join-wan ADDRESS`".to_owned(),
            )
        })?;
        self.lan
            .encryption
            .can_federate()
            .then_some(SocketAddr::new(self.settings.bind, port))
            .ok_or_else(no_credentials)
    }

    /// `is_new` is set when this process takes part in the bootstrap of its cluster.
    pub(super) async fn run(self: Arc<Self>, is_new: Arc<AtomicBool>) -> anyhow::Result<()> {
        let mut changes = self.replica.watch(Topic::Table(Datacenters::NAME));
        let (mut parts, mut states) = (self.roles.changes(), self.state.clone());
        let had_credentials = self.wan_address().is_ok();
        loop {
            let is_server = parts.borrow_and_update().server.is_some();
            states.mark_unchanged();
            let wanted = match (self.settings.retry_join.is_empty(), self.table().mode) {
                (false, Mode::Closed | Mode::Listening) => Mode::Enabled,
                (true, Mode::Closed) if had_credentials && is_new.load(Ordering::Relaxed) => Mode::Listening,
                (_, mode) => mode,
            };
            let result = self.reconcile(wanted).await;
            let problem = result.err().map(|failure| {
                failure.into_problem(true, format!("{} cannot connect to other datacenters", self.node))
            });
            let is_repeated = std::mem::replace(&mut *self.obstacle.lock(), problem.clone()) == problem;
            if let Some(problem) = problem.filter(|_| !is_repeated) {
                tracing::warn!(hint = problem.fix, "{}: {}", problem.message, problem.cause);
            }
            tokio::select! {
                biased;
                () = changes.changed() => {}
                Ok(()) = parts.changed() => {}
                Ok(()) = states.changed() => {}
                // Changes of the Raft configuration send no notification.
                () = sleep_until(next_tick(PING_INTERVAL)), if is_server && wanted.is_open() => {}
            }
        }
    }

    async fn reconcile(self: &Arc<Self>, wanted: Mode) -> Result<(), Failure> {
        let table = self.table();
        let is_active =
            self.roles.is_whole_server() && wanted.is_open() && self.state.borrow().formed.is_some();
        let address = self.wan_address();
        if !is_active || address.is_err() {
            self.close().await;
        }
        if !is_active {
            return Ok(());
        }
        let port = match address {
            Ok(address) if table.mode.is_open() => self.open(address).await.map(Some),
            Err(failure) if table.is_federated() => Err(failure),
            _ => Ok(None),
        };
        if self.consensus.freshness().known_leader {
            for command in self.corrections(&table, wanted, port.clone().ok().flatten()).await {
                match self.propose(command).await {
                    Err(ProposeError::Unavailable(cause)) if wanted == Mode::Enabled => {
                        return Err(Failure::Other(cause));
                    }
                    Err(error) => tracing::debug!(%error, "cannot update the table of datacenters, retrying"),
                    Ok(()) => {}
                }
            }
        }
        port.map(drop)
    }

    /// Each server publishes its own address. The leader removes former servers, and sets the primary datacenter.
    async fn corrections(
        &self,
        table: &Datacenters,
        wanted: Mode,
        port: Option<u16>,
    ) -> Vec<DatacentersCommand> {
        if table.mode != wanted {
            let may_change =
                matches!((table.mode, wanted), (Mode::Closed, _) | (Mode::Listening, Mode::Enabled));
            return may_change
                .then_some(DatacentersCommand::SetMode { from: table.mode, to: wanted })
                .into_iter()
                .collect();
        }
        let peers = self.consensus.status().await.peers;
        let is_peer = |id: u64| peers.iter().any(|peer| peer.id == id);
        let mut commands = Vec::new();
        if self.state.borrow().leader {
            // Earlier releases ignored the setting, so it applies only once that datacenter is meant to join.
            let applies = |name: &&str| {
                *name == self.datacenter.as_str()
                    || table.others.contains_key(*name)
                    || !self.settings.retry_join.is_empty()
            };
            if let Some(name) = self.settings.primary.as_ref().map(Datacenter::as_str).filter(applies) {
                let primary = Some(name).filter(|name| *name != self.datacenter.as_str());
                if table.primary.as_deref() != primary {
                    commands.push(DatacentersCommand::SetPrimary(primary.map(str::to_owned)));
                }
            }
            let former = table.servers.iter().filter(|(_, server)| !is_peer(server.raft_id));
            commands.extend(former.map(|(node, _)| DatacentersCommand::SetServer(node.clone(), None)));
        }
        let raft_id = self.roles.part().raft_id;
        let renamed =
            table.servers.iter().filter(|(node, server)| server.raft_id == raft_id && **node != self.node);
        commands.extend(renamed.map(|(node, _)| DatacentersCommand::SetServer(node.clone(), None)));
        let own = port.map(|port| {
            let members = self.members.borrow();
            let tags = members.get(&self.node).into_iter().flat_map(|member| member.tags.iter());
            let tags = tags
                .filter(|(name, _)| TAGS.contains(name))
                .map(|(name, value)| (name.to_owned(), value.to_owned()));
            WanServer {
                address: SocketAddr::new(self.settings.advertise, port),
                raft_id,
                tags: tags.collect(),
            }
        });
        if is_peer(raft_id) && table.servers.get(&self.node) != own.as_ref() {
            commands.push(DatacentersCommand::SetServer(self.node.clone(), own));
        }
        commands
    }

    /// Opens the port unless it is open, and returns its number.
    async fn open(self: &Arc<Self>, address: SocketAddr) -> Result<u16, Failure> {
        if let Some((bound, _)) = &*self.listening.lock() {
            return Ok(bound.port());
        }
        let router = Arc::new(rpc::Router::default());
        router.set_federation(WanHandler(self.clone()));
        let listener = rpc::Listener::bind(address, self.wan.clone(), router).await.map_err(|error| {
            Failure::Refused(
                format!("cannot listen on {address}: {}", error.root_cause()),
                FREE_THE_PORT.to_owned(),
            )
        })?;
        let (bound, group) = (listener.address().map_err(Failure::other)?, self.spawner.child());
        *self.listening.lock() = Some((bound, group.clone()));
        let listener =
            listener.limited(Some(CONNECTIONS_PER_ADDRESS_MAX)).restricted_to(self.settings.allowed.clone());
        group.start("WAN port", listener.run(group.clone()));
        group.start_short("WAN links", self.clone().maintain_links(group.clone()));
        group.start_short("WAN coordinates", self.clone().measure_local_servers());
        for host in &self.settings.retry_join {
            group.start_short("WAN join", self.clone().retry_join(host.clone()));
        }
        tracing::info!(address = %bound, "listening for other datacenters");
        Ok(bound.port())
    }

    async fn close(&self) {
        let Some((_, group)) = self.listening.lock().take() else { return };
        group.end().await;
        self.links.send_modify(std::collections::BTreeMap::clear);
        self.contacts.lock().clear();
        tracing::info!("closed the port for other datacenters");
    }
}
