//! Runs the gossip protocol of `model::membership` on real sockets.
//!
//! One task owns the state machine; other parts use a [`Gossip`] handle. The rules of the protocol are in the model.

mod driver;
mod flaps;
mod join;
mod secured;
mod servers;
mod streams;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use corediscover_agent_core::handle::{ClusterKeys, JoinReport, NoSuchMember, RoundTrips, UserEvents};
use corediscover_agent_core::join_address::{self, without_credentials};
use corediscover_base::key_ring::RingState;
use corediscover_catalog::sync::servers::ServerMember;
use corediscover_gossip::other_cluster::key_there;
use corediscover_gossip::{
    Config, JoinFailure, Locked, Member, MemberList, MemberStatus, OtherCluster, StreamFailure, Swim,
    TAG_KEYS, TICK, Tags, UserEvent,
};
use corediscover_host::interfaces::not_bound;
use corediscover_host::net::{Datagrams, Listener, Network};
use corediscover_host::platform::Platform;
use corediscover_host::tasks::Spawner;
use corediscover_host::timers;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tracing::debug;

use self::driver::{Command, Driver, Traffic};
use self::secured::GossipSecurity;
pub use self::secured::PeerIdentity;
pub(crate) use self::servers::{follow_servers, server_addresses};

/// Gossip's port, UDP and TCP (Consul's `serf_lan`).
pub const PORT: u16 = 8301;
/// Capacity of the driver's command queue. Each caller waits for its reply, so this limits concurrent callers.
const COMMANDS_WAITING_MAX: usize = 256;
/// Timeout for announcing a leave. It exceeds the time that the gossip state machine needs, which announces
/// "leaving" for its `leaving_time` and then "left" for at most `LEAVE_TIME_MAX` (1 s).
const LEAVE_WAIT_MAX: Duration = Duration::from_secs(2);
/// Timeout for fetching the name and tags of an agent that rejected this one.
const IDENTITY_TIMEOUT: Duration = Duration::from_secs(2);
/// Attempts to find a port that is free for both TCP and UDP, when the system chooses it.
const PORT_ATTEMPTS: usize = 16;
/// Hint for an address that is in use.
const IN_USE: &str =
    "is another agent running? choose another address with --bind or port with ports.serf_lan";

/// Settings of this member.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The member's name, which must be unique in the cluster.
    pub name: String,
    /// The address at which other members reach this one.
    pub advertise: SocketAddr,
    pub tags: Tags,
    /// Seed of all random choices; different on every member.
    pub seed: u64,
    /// The protocol's timeouts and limits.
    pub config: Config,
}

/// The addresses to join, see [`Gossip::start_joining`].
#[derive(Debug, Clone)]
pub struct Joining {
    /// As configured: `host`, `host:port`, `[IPv6]:port`.
    pub retry_join: Vec<String>,
    /// Members that were known before the restart.
    pub remembered: Vec<SocketAddr>,
    /// Maximum delay between join rounds (Consul's `retry_interval`, 30 s).
    pub retry_interval: Duration,
}

/// The result of joining one address.
enum JoinOutcome {
    Well,
    Not(OtherCluster),
    /// The other agent requires a key that this one lacks, or has no key. Includes the message for the user.
    Locked(Locked, String),
}

/// The open sockets, before the protocol runs.
#[derive(Debug)]
pub struct BoundGossip {
    network: Network,
    udp: Datagrams,
    tcp: Listener,
    address: SocketAddr,
    secured: GossipSecurity,
}

impl BoundGossip {
    /// Encrypts gossip as soon as there are keys. See [`corediscover_agent_config::Encrypt::never_plain`] for `never_plain`.
    #[must_use]
    pub fn secured(self, keys: ClusterKeys, platform: Arc<dyn Platform>, never_plain: bool) -> Self {
        Self { secured: GossipSecurity { keys, platform, never_plain }, ..self }
    }

    /// The bound address, with the port that the system chose if port 0 was requested.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

/// A cheap, cloneable handle on the gossip of this agent.
#[derive(Debug, Clone)]
pub struct Gossip {
    commands: mpsc::Sender<Command>,
    members: watch::Receiver<MemberList>,
    looked: watch::Sender<bool>,
    other_clusters: Arc<Mutex<BTreeMap<SocketAddr, OtherCluster>>>,
    round_trips: RoundTrips,
    traffic: Arc<Mutex<Traffic>>,
    user_events: UserEvents,
    network: Network,
    secured: GossipSecurity,
    name: Arc<str>,
    own_addresses: [SocketAddr; 2],
}

impl Gossip {
    /// Opens UDP and TCP at `address`.
    ///
    /// # Errors
    /// If the address is not local or is in use.
    pub async fn bind(address: SocketAddr) -> anyhow::Result<BoundGossip> {
        Self::bind_on(&Network::default(), address).await
    }

    /// Like [`Gossip::bind`], on the given network.
    ///
    /// # Errors
    /// If the address is not local or is in use.
    pub async fn bind_on(network: &Network, address: SocketAddr) -> anyhow::Result<BoundGossip> {
        let mut attempts = if address.port() == 0 { PORT_ATTEMPTS } else { 1 };
        loop {
            attempts -= 1;
            let advised = |error| not_bound(address.ip(), error, IN_USE);
            let tcp = network
                .listen(address)
                .await
                .map_err(advised)
                .with_context(|| format!("cannot listen for gossip on tcp {address}"))?;
            let chosen = tcp.address().context("cannot get the local gossip address")?;
            match network.datagrams(chosen).await {
                Ok(udp) => {
                    let (network, secured) = (network.clone(), GossipSecurity::default());
                    return Ok(BoundGossip { network, udp, tcp, address: chosen, secured });
                }
                Err(_) if attempts > 0 => {}
                Err(error) => {
                    return Err(advised(error))
                        .with_context(|| format!("cannot listen for gossip on udp {chosen}"));
                }
            }
        }
    }

    /// Identifies the agent at `to` before this agent joins a cluster. Returns `None` if no agent responds
    /// within `wait`.
    pub async fn who_is_at(
        bound: &BoundGossip,
        own_name: &str,
        to: SocketAddr,
        wait: Duration,
    ) -> Option<PeerIdentity> {
        bound.secured.request_identity(&bound.network, bound.address.ip(), own_name, to, wait).await
    }

    async fn request_identity(&self, to: SocketAddr) -> Option<PeerIdentity> {
        // Connect from the bound address, like all gossip connections.
        let from = self.own_addresses[1].ip();
        self.secured.request_identity(&self.network, from, &self.name, to, IDENTITY_TIMEOUT).await
    }

    /// Starts the member. It joins no address before [`Gossip::start_joining`].
    ///
    /// # Errors
    /// `settings.advertise` is an unspecified address, or has port 0.
    pub fn start(bound: BoundGossip, settings: Settings, spawner: &Spawner) -> anyhow::Result<Self> {
        let Settings { name, advertise, tags, seed, config } = settings;
        ensure!(
            !advertise.ip().is_unspecified() && advertise.port() != 0,
            "cannot advertise {advertise}: other agents could not connect to it"
        );
        let started = Instant::now();
        let config = Config { tick_offset: timers::since_tick(started, TICK), ..config };
        let swim = Swim::new(config, name.clone(), advertise, tags, seed);
        let (members_sender, members) = watch::channel(swim.members());
        let (commands, commands_receiver) = mpsc::channel(COMMANDS_WAITING_MAX);
        let (reports, reports_receiver) = mpsc::channel(streams::REPORTS_WAITING_MAX);
        let (network, secured) = (bound.network.clone(), bound.secured);
        let streams = streams::Streams::new(bound.network, bound.address.ip(), spawner.clone(), reports);
        spawner.start("gossip connections", streams.clone().accept(bound.tcp));
        let (round_trips, user_events) = (RoundTrips::default(), UserEvents::default());
        let traffic = Arc::new(Mutex::new(Traffic { received: Instant::now(), unanswered_since: None }));
        let driver = Driver::new(
            (swim, started),
            bound.udp,
            streams,
            members_sender,
            round_trips.clone(),
            user_events.clone(),
            traffic.clone(),
        )
        .secured(secured.clone());
        spawner.start("gossip", driver.run(commands_receiver, reports_receiver, spawner.stop_token()));
        let own_addresses = [advertise, bound.address];
        Ok(Self {
            commands,
            members,
            looked: watch::channel(false).0,
            other_clusters: Arc::default(),
            round_trips,
            traffic,
            user_events,
            network,
            secured,
            name: name.into(),
            own_addresses,
        })
    }

    /// Starts joining, and retries for as long as this agent is alone. If the member belongs to a cluster,
    /// its tags must already name it; otherwise another cluster would accept it.
    pub fn start_joining(&self, joining: Joining, spawner: &Spawner) {
        spawner.start("gossip join", join::run(self.clone(), joining, spawner.stop_token()));
    }

    /// All members by name, this one included.
    pub fn members(&self) -> MemberList {
        self.members.borrow().clone()
    }

    /// Watches the member list.
    pub fn changes(&self) -> watch::Receiver<MemberList> {
        self.members.clone()
    }

    /// Round-trip measurements to other members, and the note that is sent to them.
    pub fn round_trips(&self) -> RoundTrips {
        self.round_trips.clone()
    }

    /// Time since a datagram or a request last arrived at the port; since the start if none has.
    pub fn silent_for(&self) -> Duration {
        self.traffic.lock().received.elapsed()
    }

    /// How long all of this agent's probes have been failing; `None` if the last one succeeded.
    pub fn unanswered_for(&self) -> Option<Duration> {
        self.traffic.lock().unanswered_since.map(|since| since.elapsed())
    }

    /// Whether an agent responds over TCP at `to`. The response arrives on an ephemeral port, so this works
    /// even if this agent's gossip port is blocked.
    pub async fn answers(&self, to: SocketAddr) -> bool {
        self.request_identity(to).await.is_some()
    }

    /// The user events that match this agent.
    pub fn user_events(&self) -> UserEvents {
        self.user_events.clone()
    }

    /// Sends a user event to all members.
    pub async fn fire(&self, event: UserEvent) {
        if self.send_command(|reply| Command::Fire { event, reply }).await.is_none() {
            debug!("dropping a user event because gossip has stopped");
        }
    }

    /// Becomes true once every configured and remembered address has been tried. The agents that responded
    /// are members by then.
    pub fn first_look(&self) -> watch::Receiver<bool> {
        self.looked.subscribe()
    }

    /// Addresses of other alive and failed members, for the peers file.
    pub fn known_addresses(&self, most: usize) -> Vec<SocketAddr> {
        let members = self.members();
        let others = members.iter().filter(|member| *member.name != *self.name);
        others
            .filter(|member| matches!(member.status, MemberStatus::Alive | MemberStatus::Failed))
            .map(|member| SocketAddr::new(member.address, member.port))
            .take(most)
            .collect()
    }

    /// Joins the clusters of the agents at `addresses`: `host`, `host:port`, `[IPv6]:port`.
    pub async fn join(&self, addresses: &[String]) -> JoinReport {
        let default_port = self.own_addresses[0].port();
        let outcomes = join_all(addresses.iter().map(|text| async move {
            match join_address::resolve(text, default_port).await {
                Ok(found) => join_all(found.into_iter().map(|to| self.join_address(to))).await,
                Err(error) => vec![Err((without_credentials(text).to_owned(), format!("{error:#}")))],
            }
        }))
        .await;
        let mut report = JoinReport::default();
        for outcome in outcomes.into_iter().flatten() {
            match outcome {
                Ok(JoinOutcome::Well) => report.joined += 1,
                Ok(JoinOutcome::Not(other)) => report.other_clusters.push(other),
                Ok(JoinOutcome::Locked(locked, reason)) => {
                    report.failures.push((locked.address.to_string(), reason));
                    report.locked.push(locked);
                }
                Err(failure) => report.failures.push(failure),
            }
        }
        report
    }

    async fn join_address(&self, to: SocketAddr) -> Result<JoinOutcome, (String, String)> {
        if self.own_addresses.contains(&to) {
            return Ok(JoinOutcome::Well);
        }
        let result: Option<Result<(), JoinFailure>> =
            self.send_command(|reply| Command::Join { to, reply }).await;
        if let Some(Err(failure)) = &result
            && let Some(reason) = self.wrong_datacenter(to, failure).await
        {
            return Err((to.to_string(), reason));
        }
        match result {
            Some(Ok(())) => Ok(JoinOutcome::Well),
            Some(Err(JoinFailure::OtherCluster(there))) => {
                Ok(JoinOutcome::Not(other_cluster(to, &there, &self.name, &self.members())))
            }
            Some(Err(failure @ (JoinFailure::KeyNeeded | JoinFailure::NoKey))) => {
                let here = self.members();
                let locked = Locked {
                    address: to,
                    has_key: failure == JoinFailure::KeyNeeded,
                    cluster: None,
                    own: cluster_of(here.get(&self.name)),
                    own_members: staying(&here),
                };
                Ok(JoinOutcome::Locked(locked, failure.to_string()))
            }
            Some(Err(failure)) => Err((to.to_string(), failure.to_string())),
            None => Err((to.to_string(), "gossip has stopped".to_owned())),
        }
    }

    /// Consul's error message for a join that failed because the other agent is in another datacenter.
    async fn wrong_datacenter(&self, to: SocketAddr, failure: &JoinFailure) -> Option<String> {
        let (name, theirs) = match failure {
            JoinFailure::OtherCluster(there) => {
                let first = there.first()?;
                (first.name.clone(), Tags::try_from(first.tags.clone()).ok()?)
            }
            // An agent that rejects this one sends no reason.
            JoinFailure::Stream(StreamFailure::NoReply) => {
                let PeerIdentity::Agent(name, tags) = self.request_identity(to).await? else { return None };
                (name, tags)
            }
            _ => return None,
        };
        let members = self.members();
        let own = members.iter().find(|member| *member.name == *self.name)?;
        let own = Tags::try_from(own.tags.clone()).ok()?;
        let datacenter = own.other_datacenter(&theirs)?;
        Some(format!("Member '{name}' part of wrong datacenter '{datacenter}'"))
    }

    /// Configured addresses whose agents are in another cluster.
    pub fn other_clusters(&self) -> Vec<OtherCluster> {
        self.other_clusters.lock().values().cloned().collect()
    }

    /// Leaves the cluster. Returns when the leave has been announced, or after 2 s.
    pub async fn leave(&self) {
        let announced = self.send_command(|reply| Command::Leave { reply });
        if tokio::time::timeout(LEAVE_WAIT_MAX, announced).await.is_err() {
            debug!("some members may not know yet that this agent has left");
        }
    }

    /// Marks a failed member as left; `prune` also removes it from the list. Has no effect on an alive member.
    ///
    /// # Errors
    /// No member has this name.
    pub async fn force_leave(&self, name: &str, prune: bool) -> Result<(), NoSuchMember> {
        if self.members().get(name).is_none() {
            return Err(NoSuchMember(name.to_owned()));
        }
        let name = name.to_owned();
        if self.send_command(|reply| Command::ForceLeave { name, prune, reply }).await.is_none() {
            debug!("ignoring force-leave because gossip has stopped");
        }
        Ok(())
    }

    /// Replaces this member's tags.
    pub async fn set_tags(&self, tags: Tags) {
        if self.send_command(|reply| Command::SetTags { tags, reply }).await.is_none() {
            debug!("ignoring new tags because gossip has stopped");
        }
    }

    /// Sends a command to the driver and waits for the reply. Returns `None` if the driver has stopped.
    async fn send_command<T>(&self, command: impl FnOnce(oneshot::Sender<T>) -> Command) -> Option<T> {
        let (reply, response) = oneshot::channel();
        self.commands.send(command(reply)).await.ok()?;
        response.await.ok()
    }
}

/// Describes the cluster at `address`. `there` lists its members, starting with the one that responded.
fn other_cluster(address: SocketAddr, there: &[Member], own_name: &str, here: &MemberList) -> OtherCluster {
    let theirs = cluster_of(there.first());
    let own = here.get(own_name);
    let alive = there.iter().filter(|member| member.status == MemberStatus::Alive);
    // Right after bootstrap, some members have not announced their cluster id yet.
    let belongs = |member: &&Member| cluster_of(Some(member)).is_none_or(|its| Some(its) == theirs);
    let members: Vec<&Member> = alive.filter(belongs).collect();
    OtherCluster {
        address,
        members: members.len(),
        servers: members.iter().copied().filter_map(ServerMember::of).map(|server| server.address).collect(),
        cluster: theirs.unwrap_or_default(),
        own_members: staying(here),
        own: cluster_of(own).unwrap_or_default(),
        encrypt: key_there(ring_of(there.first()).as_ref(), ring_of(own).as_ref()),
    }
}

/// The cluster that a member is in, by its tags.
fn cluster_of(member: Option<&Member>) -> Option<String> {
    Tags::try_from(member?.tags.clone()).unwrap_or_default().cluster().map(str::to_owned)
}

/// The keyring state in a member's tags.
fn ring_of(member: Option<&Member>) -> Option<RingState> {
    member?.tags.get(TAG_KEYS)?.parse().ok()
}

/// How many members have not left.
fn staying(members: &MemberList) -> usize {
    members.iter().filter(|member| member.status != MemberStatus::Left).count()
}
