//! This machine's role as server or client, and the change between them while the agent runs.
//!
//! The cluster decides the role: a client becomes a server when an entry in the log nominates it, and a
//! server becomes a client when the cluster no longer lists it. DNS and HTTP are served from the shared
//! replica throughout the change.

pub(super) mod disk;
mod hand_over;
mod leaving;
mod parts;
mod recovery_checks;
mod recovery_promise;
mod relay;
mod standing;
mod succession;
mod switch;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use corediscover_agent_config::Settings;
use corediscover_agent_core::handle::{Consensus, Replica, Topic};
use corediscover_base::names::ClusterId;
use corediscover_catalog::state::Nomination;
use corediscover_catalog::sync::servers::MembershipStatus;
use corediscover_election::Incarnation;
use corediscover_host::disk::may_fit;
use corediscover_host::site::Site;
use corediscover_host::tasks::Spawner;
use corediscover_host::timers;
use corediscover_raft::consensus::Server;
use corediscover_raft::rpc::{Identity, Link, Listener, Router};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::time::MissedTickBehavior;

use self::parts::RunningClient;
pub(super) use self::parts::{RunningServer, rpc_address};
pub(super) use self::recovery_promise::Promises;
pub(crate) use self::relay::Relay;
use self::standing::StandingClient;
#[cfg(test)]
pub(super) use self::switch::BROKE_OFF;
use self::switch::{Recovery, Switch};
use crate::membership::Gossip;

/// How often a server that has no contact with a leader checks whether the cluster still lists it as a server.
const STANDING_INTERVAL: Duration = Duration::from_millis(1024);
/// How often a nominated machine checks whether it has become a voter.
const PROMOTION_INTERVAL: Duration = Duration::from_millis(50);
/// Retry delay after a failed promotion, for example because the RPC port is in use or the disk is full.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Grace period for requests that a client had forwarded before it became a server. Longer than an election.
/// The target server is not monitored any more, so if it fails now, the caller waits this long.
const CLIENT_GRACE: Duration = Duration::from_secs(3);

/// Free disk space, in bytes, that a server needs to become a client: it writes a small file and renames a
/// directory.
const ROOM_BYTES: u64 = 64 << 10;

/// Properties of the machine that do not change while the agent runs.
pub(super) struct Machine {
    pub(super) settings: Settings,
    pub(super) site: Site,
    /// Network and encryption settings for connections to other agents.
    pub(super) link: Link,
    pub(super) incarnation: Incarnation,
    /// The node id in the catalog.
    pub(super) node_id: String,
    pub(super) replica: Arc<Replica>,
    pub(super) spawner: Spawner,
    /// The cluster that the machine was assigned to when the agent started.
    pub(super) known_cluster: Option<ClusterId>,
    pub(super) promises: Arc<Promises>,
    pub(super) relay: Relay,
}

impl Machine {
    /// Builds the machine's RPC identity for a Raft id.
    fn identity(&self, raft_id: u64, cluster: Option<ClusterId>) -> Arc<Identity> {
        Identity::on(self.link.clone(), raft_id, self.settings.node_name.clone(), cluster)
    }
}

/// The machine's current role.
#[derive(Clone)]
pub(super) struct Part {
    /// The Raft server, if the machine is a server.
    pub(super) server: Option<Server>,
    pub(super) raft_id: u64,
    /// The nomination that made the machine a server; `None` if its configuration did.
    pub(super) nomination: Option<u64>,
    /// Whether the server is still being promoted. It can already win an election, but the shared replica is still a client's,
    /// which lacks the KV entries and the servers' tables.
    pub(super) is_nominee: bool,
}

impl Part {
    fn client(raft_id: u64) -> Self {
        Self { server: None, raft_id, nomination: None, is_nominee: false }
    }

    /// Whether the tasks of a leader may run here. On a client's replica, they would find no units, keys or tokens.
    pub(super) fn can_lead(&self) -> bool {
        #[cfg(test)]
        if histories::mutants::is(histories::mutants::Mutant::NomineeLeads) {
            return true;
        }
        !self.is_nominee
    }
}

/// The machine and its current role.
pub(super) struct Roles {
    machine: Machine,
    gossip: Gossip,
    switch: Arc<Switch>,
    part: watch::Sender<Part>,
    life: Mutex<u32>,
    leaving: AtomicBool,
    /// Tasks of a nominated server that is not a voter yet. The client keeps running alongside it.
    nominee: Mutex<Option<Spawner>>,
    recoveries: tokio::sync::Mutex<mpsc::Receiver<Recovery>>,
}

/// The next change of role.
enum RoleChange {
    Promoted(Box<RunningServer>),
    Dismissed(MembershipStatus),
    Join(ClusterId),
    Recover(Recovery),
}

/// The running server or client.
pub(super) enum Running {
    Server(RunningServer),
    Client(RunningClient),
}

impl Running {
    /// The RPC identity.
    fn identity(&self) -> &Identity {
        match self {
            Self::Server(server) => &server.identity,
            Self::Client(client) => &client.identity,
        }
    }

    /// The task group.
    fn group(&self) -> &Spawner {
        match self {
            Self::Server(server) => &server.group,
            Self::Client(client) => &client.group,
        }
    }
}

impl Roles {
    /// Starts in the role that the disk records. On a server, `rpc` is the bound RPC listener and its router.
    pub(super) async fn start(
        machine: Machine,
        gossip: Gossip,
        start: disk::StartupRole,
        rpc: Option<(Listener, Arc<Router>)>,
        identity: Arc<Identity>,
    ) -> anyhow::Result<(Arc<Self>, Running)> {
        let raft_id = identity.node();
        let (running, part, inner): (_, _, Arc<dyn Consensus>) = if let Some((listener, router)) = rpc {
            let replica = machine.replica.clone();
            let running = RunningServer::open(&machine, &gossip, identity, listener, router, replica).await?;
            let nomination = (!start.by_flags).then_some(0);
            let server = running.server.clone();
            let part = Part { server: Some(server.clone()), raft_id, nomination, is_nominee: false };
            (Running::Server(running), part, Arc::new(server))
        } else {
            let running = RunningClient::open(&machine, &gossip, identity)?;
            let inner = Arc::new(running.client.clone());
            (Running::Client(running), Part::client(raft_id), inner)
        };
        let (switch, recoveries) = Switch::new(inner);
        let roles = Self {
            machine,
            gossip,
            switch: Arc::new(switch),
            part: watch::channel(part).0,
            life: Mutex::new(start.life),
            leaving: AtomicBool::new(false),
            nominee: Mutex::default(),
            recoveries: tokio::sync::Mutex::new(recoveries),
        };
        Ok((Arc::new(roles), running))
    }

    /// Receives each change of the role.
    pub(super) fn changes(&self) -> watch::Receiver<Part> {
        self.part.subscribe()
    }

    /// The current role.
    pub(super) fn part(&self) -> Part {
        self.part.borrow().clone()
    }

    /// Changes the role when the cluster requires it, until the process stops.
    pub(super) async fn run(self: Arc<Self>, mut running: Running) -> anyhow::Result<()> {
        let stop = self.machine.spawner.stop_token();
        let mut recoveries = self.recoveries.lock().await;
        loop {
            let next = tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(()),
                next = self.next(&running, &mut recoveries) => next?,
            };
            // While the role changes, nothing else is handled.
            running = match next {
                RoleChange::Promoted(server) => Running::Server(*server),
                RoleChange::Dismissed(standing) => {
                    Running::Client(self.demote(running.group(), standing).await?)
                }
                RoleChange::Join(successor) => {
                    Running::Client(self.join_successor(&running, successor).await?)
                }
                RoleChange::Recover(recovery) => self.recover(running, recovery).await?,
            };
        }
    }

    /// Waits for the next role change. A promotion that is in progress keeps running while a recovery request
    /// is checked.
    async fn next(
        &self,
        running: &Running,
        recoveries: &mut mpsc::Receiver<Recovery>,
    ) -> anyhow::Result<RoleChange> {
        let change = async {
            match running {
                Running::Server(server) => Ok(RoleChange::Dismissed(self.until_dismissed(server).await)),
                Running::Client(client) => {
                    self.until_promoted(client).await.map(|server| RoleChange::Promoted(Box::new(server)))
                }
            }
        };
        tokio::pin!(change);
        loop {
            tokio::select! {
                biased;
                successor = self.until_succeeded(running.identity()) => return Ok(RoleChange::Join(successor)),
                Some(recovery) = recoveries.recv() => match running {
                    Running::Server(_) => return Ok(RoleChange::Recover(recovery)),
                    // A role change in progress continues if the recovery is rejected.
                    Running::Client(client) => {
                        if let Some(recovery) = self.allow_at_client(client, recovery).await {
                            return Ok(RoleChange::Recover(recovery));
                        }
                    }
                },
                change = &mut change => return change,
            }
        }
    }

    /// Whether the shared replica is a server's, which includes the KV entries.
    pub(super) fn is_whole_server(&self) -> bool {
        self.part.borrow().server.is_some() && self.nominee.lock().is_none()
    }

    fn raft_id(&self) -> u64 {
        self.machine.incarnation.node_id_in_life(*self.life.lock())
    }

    fn cluster(&self) -> Option<ClusterId> {
        self.machine.replica.load().cluster().cloned()
    }

    /// Waits until a leader with a quorum reports that this machine is not a server.
    async fn until_dismissed(&self, running: &RunningServer) -> MembershipStatus {
        let requester = StandingClient::new(running.identity.clone(), running.group.clone());
        let part = self.part();
        let mut has_logged = false;
        let mut ticker = timers::ticks(STANDING_INTERVAL);
        loop {
            ticker.tick().await;
            let settled = running.server.is_in_touch() && running.server.votes();
            // A new machine sends the query too, because it would wait forever if it was never added as a
            // server. Before the cluster has formed, there is no leader to respond.
            if settled || self.leaving.load(Ordering::Relaxed) {
                continue;
            }
            let standing = requester.fetch(&self.other_servers(), part.raft_id, part.nomination).await;
            if let Some(standing @ (MembershipStatus::Retired | MembershipStatus::Unknown)) = standing {
                if self.has_room() {
                    return standing;
                }
                if !std::mem::replace(&mut has_logged, true) {
                    tracing::warn!(
                        "this machine is no longer a server; it will become a client once its disk has free space"
                    );
                }
            }
        }
    }

    /// Whether there is enough disk space to record the end of the server generation. Without that space the
    /// agent would exit, and fail again at every start.
    fn has_room(&self) -> bool {
        let Machine { settings, site, .. } = &self.machine;
        settings.data_dir.as_deref().is_none_or(|data| may_fit(&*site.disk, data, ROOM_BYTES))
    }

    fn other_servers(&self) -> Vec<std::net::SocketAddr> {
        crate::membership::server_addresses(&self.gossip.members(), &self.machine.settings.node_name)
    }

    /// Turns a server into a client: stops Raft and archives its directory. The replica keeps its content.
    async fn demote(&self, server: &Spawner, standing: MembershipStatus) -> anyhow::Result<RunningClient> {
        let reason = match standing {
            MembershipStatus::Retired => "another machine replaced it, or it was removed",
            _ => "the cluster does not list it as a server",
        };
        tracing::warn!(reason, "audit: this machine is no longer a server and continues as a client");
        self.switch.close().await;
        self.show(Part::client(0));
        server.end().await;
        self.end_life()?;
        self.open_client(self.cluster())
    }

    fn open_client(&self, cluster: Option<ClusterId>) -> anyhow::Result<RunningClient> {
        let identity = self.machine.identity(self.raft_id(), cluster);
        let client = RunningClient::open(&self.machine, &self.gossip, identity)?;
        self.switch.set(Arc::new(client.client.clone()));
        Ok(client)
    }

    /// Ends the current server generation. Blocks the async thread on purpose: a promotion can be cancelled
    /// at any `await`, and `life` would then lag behind the disk. This happens once per role change.
    fn end_life(&self) -> anyhow::Result<()> {
        let mut life = self.life.lock();
        *life = disk::retire(&*self.machine.site.disk, self.machine.settings.data_dir.as_deref(), *life)?;
        Ok(())
    }

    fn show(&self, part: Part) {
        self.part.send_replace(part);
    }

    /// Waits for a nomination and becomes a server; waits again if that fails.
    async fn until_promoted(&self, client: &RunningClient) -> anyhow::Result<RunningServer> {
        let mut watch = self.machine.replica.watch(Topic::Servers);
        loop {
            // An agent that has just joined a successor cluster still has the old cluster's catalog, whose
            // nominations are void.
            let ours = client.identity.cluster().is_none_or(|ours| self.cluster() == Some(ours));
            let nomination = self.own_nomination().filter(|_| ours);
            match nomination {
                Some(nomination) if !self.leaving.load(Ordering::Relaxed) => {
                    match self.promote(client, &nomination).await {
                        Ok(Some(server)) => return Ok(server),
                        Ok(None) => {}
                        Err(error) => {
                            let error = corediscover_host::hint::causes(&error);
                            tracing::warn!(error, "this machine was nominated but cannot become a server");
                            tokio::time::sleep(RETRY_PAUSE).await;
                        }
                    }
                }
                _ => watch.changed().await,
            }
        }
    }

    /// This machine's nomination, if it can accept one. Without a data directory it could not persist its
    /// votes.
    fn own_nomination(&self) -> Option<Nomination> {
        self.machine.settings.data_dir.as_ref()?;
        let catalog = self.machine.replica.load();
        let nomination = catalog.servers().nomination.as_ref()?;
        let mine = nomination.node == self.machine.settings.node_name
            && nomination.incarnation == self.machine.node_id;
        mine.then(|| nomination.clone())
    }

    /// Turns a client into a server. `None` if the nomination was withdrawn or failed.
    async fn promote(
        &self,
        client: &RunningClient,
        nomination: &Nomination,
    ) -> anyhow::Result<Option<RunningServer>> {
        let raft_id = self.raft_id();
        let identity = self.machine.identity(raft_id, self.cluster());
        let router = Arc::new(Router::default());
        let address = parts::rpc_address(&self.machine.settings);
        let listener = Listener::bind(address, identity.clone(), router.clone()).await?;
        let listener = listener.limited(self.machine.settings.rpc_connections_per_client);
        tracing::info!(why = %nomination.purpose, "audit: this machine was nominated and is becoming a server");
        // Until the server has all data, the client feeds the shared replica, whose index must not go back.
        let staging = Arc::new(Replica::default());
        let opened = RunningServer::open(
            &self.machine,
            &self.gossip,
            identity.clone(),
            listener,
            router,
            staging.clone(),
        );
        let running = match opened.await {
            Ok(running) => running,
            Err(error) => {
                self.end_life()?;
                return Err(error);
            }
        };
        *self.nominee.lock() = Some(running.group.clone());
        self.show(Part {
            server: Some(running.server.clone()),
            raft_id,
            nomination: Some(nomination.serial),
            is_nominee: true,
        });
        if !self.until_it_votes(&running, &staging, nomination.serial).await {
            tracing::warn!("audit: the nomination of this machine ended: it stays a client");
            self.drop_nominee().await?;
            return Ok(None);
        }
        client.client.stop_following().await;
        staging.wait_applied(self.machine.replica.load().index()).await;
        staging.attach(self.machine.replica.clone());
        self.switch.set(Arc::new(running.server.clone()));
        self.nominee.lock().take();
        self.part.send_modify(|part| part.is_nominee = false);
        tracing::info!("audit: this machine is a server now");
        let group = client.group.clone();
        self.machine.spawner.start_short("former client", async move {
            tokio::time::sleep(CLIENT_GRACE).await;
            group.end().await;
        });
        Ok(Some(running))
    }

    /// Stops a nominated server that is not a voter yet, if there is one.
    async fn drop_nominee(&self) -> anyhow::Result<()> {
        let Some(group) = self.nominee.lock().take() else { return Ok(()) };
        self.show(Part::client(0));
        group.end().await;
        self.end_life()
    }

    /// Waits until the new server is a voter and has caught up with the client's replica. Returns false if
    /// the nomination ended.
    async fn until_it_votes(&self, running: &RunningServer, staging: &Replica, serial: u64) -> bool {
        let requester = StandingClient::new(running.identity.clone(), running.group.clone());
        let mut ticker = tokio::time::interval(PROMOTION_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticker.tick().await;
            let shared = self.machine.replica.load().index();
            if running.server.votes() && staging.load().index() >= shared {
                return true;
            }
            if self.own_nomination().is_some_and(|nomination| nomination.serial == serial) {
                continue;
            }
            let standing = requester.fetch(&self.other_servers(), self.raft_id(), Some(serial)).await;
            if matches!(standing, Some(MembershipStatus::Retired | MembershipStatus::Unknown)) {
                return false;
            }
        }
    }

    /// The interface to Raft for the agent's other parts.
    pub(super) fn consensus(&self) -> Arc<dyn Consensus> {
        self.switch.clone()
    }
}
