//! Starts the cluster-facing parts of an agent: gossip, the server or client role, and cluster bootstrap.
//! That is everything except the agent's own services, DNS and HTTP. Simulated machines run exactly this
//! code.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context as _;
use arc_swap::ArcSwap;
use corediscover_agent_config::Settings;
use corediscover_agent_core::handle::{ClusterKeys, Replica, Topic};
use corediscover_agent_core::join_address::rpc_address;
use corediscover_catalog::sync::servers::ServerSettings;
use corediscover_election::{Certificate, Incarnation, SeenServer};
use corediscover_gossip::Tags;
use corediscover_host::site::Site;
use corediscover_host::tasks::Spawner;
use corediscover_raft::consensus::{Peer, Server};
use corediscover_raft::{consensus, rpc};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::bootstrap::Decided;
use super::members::{AnnouncedRole, ClusterInfo, PromotionTags, TagSource};
use super::{bootstrap, copied_disk, members};
use crate::keys::key_store::KeyStore;
use crate::keys::{plain_text, rpc_certificates};
use crate::membership::{BoundGossip, Gossip};
use crate::role::{Machine, Part, Relay, Roles, Running, RunningServer, disk};
use crate::tasks::leader;
use crate::{AgentState, Birth, data_dir, membership, role};

/// An agent that has read its role from disk but has not started any task yet.
pub(crate) struct ClusterNode {
    /// `server` reflects the role on disk, regardless of the flags.
    pub(crate) settings: Settings,
    /// The settings that autopilot considers, with `server` as the operator has configured it.
    server_settings: ServerSettings,
    how: Birth,
    site: Site,
    pub(crate) spawner: Spawner,
    pub(crate) incarnation: Incarnation,
    pub(crate) node_id: String,
    /// The role that the disk records.
    role: disk::StartupRole,
    pub(crate) link: rpc::Link,
    identity: Arc<rpc::Identity>,
    router: Arc<rpc::Router>,
    pub(crate) replica: Arc<Replica>,
    key_store: KeyStore,
    pub(crate) relay: Relay,
    /// Set when this process initialises a new cluster.
    pub(crate) has_formed_cluster: Arc<AtomicBool>,
}

/// The sockets for other agents, bound but not served yet.
pub(crate) struct Bound {
    pub(crate) rpc: Option<rpc::Listener>,
    pub(crate) gossip: BoundGossip,
}

/// The running cluster-facing components of an agent.
pub(crate) struct RunningNode {
    pub(crate) gossip: Gossip,
    pub(crate) roles: Arc<Roles>,
    pub(crate) dead_nodes: Arc<ArcSwap<BTreeSet<Arc<str>>>>,
    pub(crate) state: watch::Receiver<AgentState>,
}

impl ClusterNode {
    /// Reads the agent's role from disk.
    pub(crate) fn load(
        mut settings: Settings,
        how: Birth,
        site: Site,
        spawner: Spawner,
    ) -> anyhow::Result<Self> {
        let incarnation = data_dir::incarnation(&settings, &site)?;
        let known = match &how {
            Birth::Decided { keys, .. } => keys.as_ref(),
            Birth::ByGossip => None,
        };
        let key_store = KeyStore::open(&settings, site.disk.clone(), known)?;
        let role =
            disk::startup_role(&*site.disk, settings.data_dir.as_deref(), settings.server, &incarnation)?;
        let server_settings = ServerSettings {
            // With a bootstrap through etcd, the election has set `server`, and not the operator.
            is_preferred: settings.server && matches!(how, Birth::ByGossip),
            issues_certificates: settings.connect.issues_certificates,
            ..ServerSettings::default()
        };
        if role.server != settings.server {
            tracing::info!(
                server = role.server,
                "the role saved in the data directory overrides the --server setting"
            );
            settings.server = role.server;
            anyhow::ensure!(
                !settings.connect.requests_certificate,
                "this agent was promoted to a server, which cannot use auto_encrypt.tls; give it a certificate from \
                 `corediscover tls cert create --server` instead"
            );
        }
        let cluster = match &how {
            // A server that formed a successor cluster has newer information than the bootstrap certificate.
            Birth::Decided { .. } if role.server && role.life > 0 => None,
            Birth::Decided { cluster, .. } => cluster.clone(),
            Birth::ByGossip => None,
        };
        let raft_id = incarnation.node_id_in_life(role.life);
        let name = settings.node_name.clone();
        let link = rpc::Link {
            network: site.network.clone(),
            from: Some(settings.bind),
            encryption: rpc::Encryption::new(key_store.keys().clone(), settings.encrypt.never_plain),
        };
        rpc_certificates::read(&settings, link.encryption.automatic())?.install(&link.encryption);
        Ok(Self {
            node_id: settings.node_id.clone().unwrap_or_else(|| incarnation.to_string()),
            identity: rpc::Identity::on(link.clone(), raft_id, name, cluster),
            link,
            router: Arc::default(),
            replica: Arc::default(),
            relay: Relay::default(),
            has_formed_cluster: Arc::default(),
            key_store,
            settings,
            server_settings,
            how,
            site,
            spawner,
            incarnation,
            role,
        })
    }

    /// An identity that belongs to no cluster, for requests to servers of any cluster.
    pub(crate) fn stranger(&self) -> Arc<rpc::Identity> {
        self.identity.stranger()
    }

    /// How connections to other agents are encrypted.
    pub(crate) fn encryption(&self) -> rpc::Encryption {
        self.link.encryption.clone()
    }

    /// This agent's encryption keys.
    pub(crate) fn keys(&self) -> &ClusterKeys {
        self.key_store.keys()
    }

    /// Whether the cluster bootstrap was decided through etcd or a shared file.
    pub(crate) fn meets_in_etcd(&self) -> bool {
        matches!(self.how, Birth::Decided { .. })
    }

    /// Binds the sockets; fails if an address is in use.
    pub(crate) async fn bind(&self) -> anyhow::Result<Bound> {
        let settings = &self.settings;
        let rpc = if self.role.server {
            let address = role::rpc_address(settings);
            let bound = rpc::Listener::bind(address, self.identity.clone(), self.router.clone()).await?;
            Some(bound.limited(settings.rpc_connections_per_client))
        } else {
            None
        };
        let address = SocketAddr::new(settings.bind, settings.ports.serf_lan);
        let gossip = Gossip::bind_on(&self.site.network, address).await?;
        let (keys, platform) = (self.keys().clone(), self.site.platform.clone());
        Ok(Bound { rpc, gossip: gossip.secured(keys, platform, settings.encrypt.never_plain) })
    }

    /// Starts gossip, the server or client role, cluster bootstrap and their background tasks.
    pub(crate) async fn start(&self, bound: Bound) -> anyhow::Result<RunningNode> {
        let Bound { rpc, gossip } = bound;
        let rpc_address = rpc.as_ref().map(rpc::Listener::address).transpose()?;
        if let (Some(address), Some(data)) = (rpc_address, &self.settings.data_dir) {
            let here = SocketAddr::new(self.settings.advertise, address.port());
            // This check must run before gossip announces this machine.
            consensus::refuse_copy(&*self.site.disk, data, here, &self.identity, &self.spawner).await?;
        }
        if let Some(data) = &self.settings.data_dir {
            let address = SocketAddr::new(self.settings.advertise, gossip.address().port());
            let me =
                copied_disk::ThisAgent { name: &self.settings.node_name, node_id: &self.node_id, address };
            copied_disk::refuse_copy(&*self.site.disk, data, me, &gossip).await?;
        }
        let keep_keys = self.key_store.clone().keep(self.site.platform.clone(), self.spawner.stop_token());
        self.spawner.start("keyring", keep_keys);
        let mut tags = self.tag_source(rpc_address);
        let gossip = self.start_gossip(gossip, &tags)?;
        let machine = Machine {
            settings: self.settings.clone(),
            site: self.site.clone(),
            link: self.link.clone(),
            incarnation: self.incarnation.clone(),
            node_id: self.node_id.clone(),
            replica: self.replica.clone(),
            spawner: self.spawner.clone(),
            known_cluster: self.identity.cluster(),
            relay: self.relay.clone(),
            promises: Arc::new(role::Promises::new(
                self.settings.node_name.clone(),
                self.site.disk.clone(),
                self.settings.data_dir.clone(),
            )),
        };
        let rpc = rpc.map(|listener| (listener, self.router.clone()));
        let (roles, running) =
            Box::pin(Roles::start(machine, gossip.clone(), self.role, rpc, self.identity.clone())).await?;
        tags.bound = self.identity.cluster();
        self.start_joining(&gossip, &tags, &roles.part()).await?;
        if let Running::Server(server) = &running
            && self.role.by_flags
        {
            self.start_bootstrap(server, &gossip, &tags).await?;
        }
        self.spawner.start("role", roles.clone().run(running));
        let dead_nodes = Arc::<ArcSwap<BTreeSet<Arc<str>>>>::default();
        let (name, members) = (self.settings.node_name.clone(), gossip.changes());
        let (prober, consensus) = (gossip.clone(), roles.consensus());
        let connectivity = move || leader::Connectivity::of(prober.unanswered_for(), consensus.freshness());
        leader::follow_dead_nodes(
            connectivity,
            name,
            self.replica.clone(),
            members,
            dead_nodes.clone(),
            &self.spawner,
        );
        let stop = self.spawner.stop_token();
        if let Some(data_dir) = self.settings.data_dir.clone() {
            let (disk, platform) = (self.site.disk.clone(), self.site.platform.clone());
            let remembering = members::remember(gossip.clone(), disk, platform, data_dir, stop.clone());
            self.spawner.start("peers", remembering);
        }
        let (sender, state) = watch::channel(AgentState::default());
        let ended = plain_text::end_when_all_have_the_key(
            self.keys().clone(),
            state.clone(),
            gossip.changes(),
            stop.clone(),
        );
        self.spawner.start("plain text", ended);
        let (replica, parts) = (self.replica.clone(), roles.changes());
        self.spawner.start("state", publish_state(sender, replica, parts, gossip.clone(), tags, stop));
        Ok(RunningNode { gossip, roles, dead_nodes, state })
    }

    fn tag_source(&self, rpc: Option<SocketAddr>) -> TagSource {
        let settings = &self.settings;
        TagSource {
            incarnation: self.incarnation.to_string(),
            datacenter: settings.datacenter.to_string(),
            node_id: self.node_id.clone(),
            rpc_port: rpc.map_or(settings.ports.server, |address| address.port()),
            promotion: PromotionTags {
                has_data_dir: settings.data_dir.is_some(),
                uses_auto_encrypt: settings.connect.requests_certificate,
                settings: self.server_settings,
                tls: self.link.encryption.server_tls(),
            },
            expect: settings.expect,
            bootstrap: settings.bootstrap,
            bound: None,
            keys: self.keys().clone(),
            acls: settings.acl_announcement(),
            acl_cache: settings.acl.settings.cache_tag(),
            secure: settings.acl.settings.secure,
        }
    }

    /// Starts joining other agents. If the data directory belongs to a cluster, the cluster id is first added
    /// to the gossip tags.
    async fn start_joining(&self, gossip: &Gossip, tags: &TagSource, part: &Part) -> anyhow::Result<()> {
        let belonging = ClusterInfo::of(&self.replica.load());
        gossip.set_tags(checked(tags.tags(shown(part), &belonging))?).await;
        let joining = membership::Joining {
            retry_join: self.settings.retry_join.clone(),
            remembered: members::remembered(&*self.site.disk, self.settings.data_dir.as_ref())?,
            retry_interval: self.settings.retry_interval,
        };
        gossip.start_joining(joining, &self.spawner);
        Ok(())
    }

    fn start_gossip(&self, bound: BoundGossip, tags: &TagSource) -> anyhow::Result<Gossip> {
        let settings = &self.settings;
        let raft_id = self.identity.node();
        let part = match self.role {
            disk::StartupRole { server: false, .. } => AnnouncedRole::None,
            disk::StartupRole { by_flags: true, .. } => AnnouncedRole::ByFlags { raft_id },
            disk::StartupRole { .. } => AnnouncedRole::Nominated { raft_id, serial: 0 },
        };
        let gossip_settings = membership::Settings {
            name: settings.node_name.clone(),
            advertise: SocketAddr::new(settings.advertise, bound.address().port()),
            tags: checked(tags.tags(part, &ClusterInfo::default()))?,
            seed: u64::try_from(self.site.platform.random_bits() >> 64).unwrap_or_default(),
            config: corediscover_gossip::Config::default(),
        };
        Gossip::start(bound, gossip_settings, &self.spawner)
    }

    /// Initialises Raft with a given bootstrap certificate, or takes part in the protocol that agrees on one.
    async fn start_bootstrap(
        &self,
        running: &RunningServer,
        gossip: &Gossip,
        tags: &TagSource,
    ) -> anyhow::Result<()> {
        let settings = &self.settings;
        let server = &running.server;
        let begun = server.is_initialized().await?;
        match &self.how {
            Birth::Decided { initial: Some(certificate), .. } if !begun => {
                self.has_formed_cluster.store(true, Ordering::Relaxed);
                initialise(server, certificate, settings.ports.server).await
            }
            Birth::Decided { .. } => Ok(()),
            Birth::ByGossip => {
                let me = SeenServer {
                    node_id: self.incarnation.node_id(),
                    name: settings.node_name.clone(),
                    incarnation: self.incarnation.clone(),
                    address: SocketAddr::new(settings.advertise, tags.rpc_port).to_string(),
                    expect: settings.expect,
                    cluster: None,
                };
                let (handler, requests) = bootstrap::channel();
                running.router.set_birth(handler);
                let (decided, outcome) = watch::channel(None);
                let group = running.group.clone();
                let context = bootstrap::Context {
                    me,
                    alone: settings.bootstrap,
                    data_dir: settings.data_dir.clone(),
                    disk: self.site.disk.clone(),
                    platform: self.site.platform.clone(),
                    raft_state: begun,
                    members: gossip.changes(),
                    looked: gossip.first_look(),
                    identity: self.identity.clone(),
                    replica: self.replica.clone(),
                    spawner: group.clone(),
                };
                group.start("bootstrap", bootstrap::run(context, requests, decided));
                let stop = group.stop_token();
                group.start(
                    "initialise",
                    initialise_when_decided(
                        server.clone(),
                        outcome,
                        (!begun).then(|| self.has_formed_cluster.clone()),
                        stop,
                    ),
                );
                Ok(())
            }
        }
    }
}

/// Waits for the outcome of the protocol, then initialises Raft if this server is in the certificate.
async fn initialise_when_decided(
    server: Server,
    mut outcome: watch::Receiver<Option<Decided>>,
    has_formed_cluster: Option<Arc<AtomicBool>>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let decided = tokio::select! {
        biased;
        () = stop.cancelled() => return Ok(()),
        decided = outcome.wait_for(Option::is_some) => decided.ok().map(|decided| decided.clone()),
    };
    let Some(decided) = decided else {
        // The protocol's task has ended and reports its own error.
        stop.cancelled().await;
        return Ok(());
    };
    if let Some(Decided::Born(certificate)) = decided {
        if let Some(flag) = has_formed_cluster {
            flag.store(true, Ordering::Relaxed);
        }
        // Certificates from this protocol contain addresses with ports.
        initialise(&server, &certificate, 0).await?;
    }
    stop.cancelled().await;
    Ok(())
}

async fn initialise(server: &Server, certificate: &Certificate, port: u16) -> anyhow::Result<()> {
    let mut peers = BTreeMap::new();
    for member in &certificate.initial {
        let address = rpc_address(&member.address, port)?;
        let peer = Peer {
            name: member.machine_id.to_string(),
            address,
            incarnation: member.incarnation.to_string(),
        };
        peers.insert(member.incarnation.node_id(), peer);
    }
    server.initialize(&certificate.cluster_id, peers).await
}

/// Publishes the cluster id, the agent's role and whether it is the leader, both to gossip and to the code
/// that started the agent.
async fn publish_state(
    state: watch::Sender<AgentState>,
    replica: Arc<Replica>,
    mut parts: watch::Receiver<Part>,
    gossip: Gossip,
    tags: TagSource,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let mut announced = None;
    // A successor cluster's catalog replaces the old one.
    let mut servers = replica.watch(Topic::Servers);
    let (mut keys, mut tls) = (tags.keys.changes(), tags.promotion.tls.clone());
    loop {
        let ring = keys.borrow_and_update().ring.clone();
        let part = parts.borrow_and_update().clone();
        let mut leaders = part.server.as_ref().map(Server::leader_changes);
        let (belonging, predecessors, index) = {
            let catalog = replica.load();
            (ClusterInfo::of(&catalog), catalog.servers().predecessors.clone(), catalog.index())
        };
        let leader = leaders
            .as_mut()
            .is_some_and(|leaders| leaders.borrow_and_update().as_ref().is_some_and(|leader| leader.here))
            && part.can_lead();
        let wanted = tags.tags(shown(&part), &belonging);
        if announced.as_ref() != Some(&wanted) {
            gossip.set_tags(checked(wanted.clone())?).await;
            announced = Some(wanted);
        }
        let formed = belonging.cluster;
        let is_formed = formed.is_some();
        state.send_if_modified(|before| {
            let now = AgentState { formed, leader, predecessors, ring };
            let changed = *before != now;
            *before = now;
            changed
        });
        let leader_changed = async {
            // A stopped server sends no more changes; `parts` reports the new role soon.
            if let Some(leaders) = &mut leaders
                && leaders.changed().await.is_ok()
            {
                return;
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => return Ok(()),
            () = leader_changed => {}
            changed = parts.changed() => if changed.is_err() { return Ok(()) },
            () = servers.changed() => {}
            changed = keys.changed() => if changed.is_err() { return Ok(()) },
            changed = tls.changed() => if changed.is_err() { return Ok(()) },
            // Publish the cluster id at once: another cluster could admit an agent that has none.
            () = replica.wait_applied(index + 1), if !is_formed => {}
        }
    }
}

fn checked(tags: BTreeMap<String, String>) -> anyhow::Result<Tags> {
    Tags::try_from(tags).context("this node's tags are too long")
}

fn shown(part: &Part) -> AnnouncedRole {
    let raft_id = part.raft_id;
    match (&part.server, part.nomination) {
        (None, _) => AnnouncedRole::None,
        (Some(_), None) => AnnouncedRole::ByFlags { raft_id },
        (Some(_), Some(serial)) => AnnouncedRole::Nominated { raft_id, serial },
    }
}
