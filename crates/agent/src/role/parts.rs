//! The tasks of a server and of a client. Each is a group that can be stopped while the process keeps running.

use std::net::SocketAddr;
use std::sync::Arc;

use corediscover_agent_config::Settings;
use corediscover_agent_core::handle::Replica;
use corediscover_catalog::sync::servers::Policy;
use corediscover_host::tasks::Spawner;
use corediscover_raft::consensus::{Peer, Server};
use corediscover_raft::replica::Client;
use corediscover_raft::rpc::{Identity, Listener, Router};
use corediscover_raft::{consensus, replica};
use tokio::sync::watch;

use super::Machine;
use super::recovery_promise::PromiseHandler;
use crate::data_dir;
use crate::membership::{Gossip, follow_servers};
use crate::tasks::autopilot::AutopilotTask;
use crate::tasks::leadership::server_leads;
use crate::tasks::orders::OrderHandler;
use crate::tasks::scheduler::Scheduler;
use crate::tasks::sessions::SessionClock;
use crate::tasks::{autopilot, leader, scheduler, storage_check};

/// A running server.
pub(crate) struct RunningServer {
    pub(crate) server: Server,
    pub(crate) identity: Arc<Identity>,
    pub(crate) router: Arc<Router>,
    pub(crate) group: Spawner,
}

/// A running client.
pub(crate) struct RunningClient {
    pub(super) client: Client,
    pub(super) identity: Arc<Identity>,
    pub(super) group: Spawner,
}

/// The address of a server's RPC port.
pub(crate) fn rpc_address(settings: &Settings) -> SocketAddr {
    SocketAddr::new(settings.bind, settings.ports.server)
}

impl RunningServer {
    /// Opens the log and the catalog, serves RPC, and starts the tasks that run while this server is the
    /// leader.
    pub(super) async fn open(
        machine: &Machine,
        gossip: &Gossip,
        identity: Arc<Identity>,
        listener: Listener,
        router: Arc<Router>,
        replica: Arc<Replica>,
    ) -> anyhow::Result<Self> {
        let group = machine.spawner.child();
        let opened = Self::open_in(machine, gossip, identity, listener, router, replica, &group).await;
        if opened.is_err() {
            group.end().await;
        }
        opened
    }

    async fn open_in(
        machine: &Machine,
        gossip: &Gossip,
        identity: Arc<Identity>,
        listener: Listener,
        router: Arc<Router>,
        replica: Arc<Replica>,
        group: &Spawner,
    ) -> anyhow::Result<Self> {
        let settings = &machine.settings;
        let address = SocketAddr::new(settings.advertise, listener.address()?.port());
        let incarnation = machine.incarnation.to_string();
        let peer = Peer { name: settings.node_name.clone(), address, incarnation };
        let platform = &machine.site.platform;
        let server_settings = consensus::Settings {
            disk: machine.site.disk.clone(),
            platform: platform.clone(),
            data: settings.data_dir.clone(),
            peer,
        };
        let server =
            Server::open(server_settings, identity.clone(), replica.clone(), &router, group.clone()).await?;
        let promises = machine.promises.clone();
        router.set_promises(PromiseHandler { promises, server: server.clone(), platform: platform.clone() });
        router.set_federation(machine.relay.clone());
        server.follow_addresses(gossip.changes());
        group.start("rpc", listener.run(group.clone()));
        let (name, full) = (settings.node_name.clone(), server.storage_changes());
        let consensus = Arc::new(server.clone());
        let monitor = storage_check::run(name, full, replica.clone(), consensus.clone(), group.stop_token());
        group.start("storage check", monitor);
        let sessions = SessionClock::new(server.clone(), replica.clone(), platform.clone());
        let scheduler = Scheduler::new(server.clone(), replica.clone());
        let policy = Policy { mode: settings.replace, replace_after: settings.replace_after };
        let autopilot = AutopilotTask::new(autopilot::Context {
            server: server.clone(),
            replica: replica.clone(),
            members: gossip.changes(),
            policy,
            begun: settings.data_dir.as_deref().and_then(data_dir::created_at),
            platform: platform.clone(),
            sessions: sessions.clone(),
            scheduler: scheduler.clone(),
        });
        let orders = OrderHandler::new(autopilot, replica.clone());
        server.set_steward(&orders);
        group.start("servers", orders.run(group.stop_token()));
        let leader_settings = leader::Settings {
            node_name: settings.node_name.clone(),
            datacenter: settings.datacenter.to_string(),
            autopilot: settings.autopilot.clone(),
        };
        let leading = server_leads(&server, group);
        group.start("sessions", sessions.run(leading.clone(), group.stop_token()));
        let context = scheduler::Context {
            members: gossip.changes(),
            link: machine.link.clone(),
            platform: platform.clone(),
        };
        group.start("scheduler", scheduler.run(context, leading.clone(), group.stop_token()));
        let prober = gossip.clone();
        let unanswered_for = move || prober.unanswered_for();
        leader::start(unanswered_for, leader_settings, replica, consensus, gossip.changes(), leading, group);
        Ok(Self { server, identity, router, group: group.clone() })
    }
}

impl RunningClient {
    /// Follows the servers that gossip reports.
    pub(super) fn open(machine: &Machine, gossip: &Gossip, identity: Arc<Identity>) -> anyhow::Result<Self> {
        let group = machine.spawner.child();
        let settings = &machine.settings;
        let (sender, servers) = watch::channel(Vec::new());
        let name = settings.node_name.clone();
        group.start("known servers", follow_servers(gossip.changes(), name, sender, group.stop_token()));
        let replica_settings = replica::Settings {
            disk: machine.site.disk.clone(),
            platform: machine.site.platform.clone(),
            data: settings.data_dir.clone(),
        };
        let (replica, ours) = (machine.replica.clone(), identity.clone());
        let client = Client::open(replica_settings, ours, replica, servers, group.clone())?;
        Ok(Self { client, identity, group })
    }
}
