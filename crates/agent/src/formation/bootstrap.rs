//! Bootstraps a cluster without etcd by exchanging the messages of `model::election::gossip_birth` between
//! servers.
//!
//! The model makes all decisions. This module saves its state to disk before it sends a reply.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use async_trait::async_trait;
use corediscover_agent_config::{GOSSIP_BIRTH_FILE, GOSSIP_BIRTH_FORMAT};
use corediscover_agent_core::codec::{RemoteError, decode, encode};
use corediscover_agent_core::handle::Replica;
use corediscover_base::names::ClusterId;
use corediscover_catalog::sync::servers::ServerMember;
use corediscover_election::gossip_bootstrap::{GossipAction, GossipEvent};
use corediscover_election::{
    BirthRecord, BirthReply, BirthRequest, Certificate, GossipBirth, Incarnation, InitialMember, SeenServer,
};
use corediscover_gossip::{MemberList, MemberStatus};
use corediscover_host::disk;
use corediscover_host::disk::Disk;
use corediscover_host::files::MODE_PRIVATE;
use corediscover_host::hint::WithHint as _;
use corediscover_host::platform::Platform;
use corediscover_host::tasks::Spawner;
use corediscover_raft::rpc::{Answer, Channel, Handler, Hello, Identity, Method, Request};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::members::TAG_INCARNATION;

/// Interval between timer events of the protocol.
const TIMER_INTERVAL: Duration = Duration::from_millis(100);
/// The timer interval after the cluster has formed. Longer, so that an idle machine can sleep.
const TIMER_INTERVAL_FORMED: Duration = Duration::from_millis(2048);
/// Request timeout. The protocol retries requests that get no response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Capacity of the queue of requests from other servers. There are few servers, and each sends one request at
/// a time.
const REQUESTS_MAX: usize = 64;
/// Capacity of the queue of replies from other servers.
const RESPONSES_MAX: usize = 64;

/// Outcome of the protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Decided {
    /// Initialise Raft with the servers in this bootstrap certificate.
    Born(Certificate),
    /// A cluster exists: wait until its leader adds this server.
    Join(ClusterId),
}

/// Input of the protocol.
pub(crate) struct Context {
    pub(crate) me: SeenServer,
    /// Whether `-bootstrap` is set, so that this server forms a cluster by itself.
    pub(crate) alone: bool,
    pub(crate) data_dir: Option<PathBuf>,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) platform: Arc<dyn Platform>,
    /// Whether this server already has a Raft log.
    pub(crate) raft_state: bool,
    pub(crate) members: watch::Receiver<MemberList>,
    /// True once all addresses in `retry_join` have been checked for an existing cluster.
    pub(crate) looked: watch::Receiver<bool>,
    pub(crate) identity: Arc<Identity>,
    pub(crate) replica: Arc<Replica>,
    pub(crate) spawner: Spawner,
}

type PendingRequest = (BirthRequest, oneshot::Sender<BirthReply>);

/// Accepts the requests of other servers.
pub(crate) struct BootstrapHandler(mpsc::Sender<PendingRequest>);

#[async_trait]
impl Handler for BootstrapHandler {
    async fn call(&self, _peer: &Hello, request: Request) -> Answer {
        Answer::One(self.submit(&request.body).await)
    }
}

impl BootstrapHandler {
    async fn submit(&self, body: &[u8]) -> Result<bytes::Bytes, RemoteError> {
        let request = decode::<BirthRequest>(body)?;
        let (sender, reply) = oneshot::channel();
        let gone = || {
            RemoteError::Unavailable("this server has stopped taking part in cluster bootstrap".to_owned())
        };
        self.0.send((request, sender)).await.map_err(|_| gone())?;
        encode(&reply.await.map_err(|_| gone())?)
    }
}

/// Creates the request handler for the router, and the queue through which it passes requests to [`run`].
pub(crate) fn channel() -> (BootstrapHandler, mpsc::Receiver<PendingRequest>) {
    let (sender, receiver) = mpsc::channel(REQUESTS_MAX);
    (BootstrapHandler(sender), receiver)
}

/// Runs the protocol until the process stops. The outcome is published once in `decided`.
pub(crate) async fn run(
    mut context: Context,
    mut requests: mpsc::Receiver<PendingRequest>,
    decided: watch::Sender<Option<Decided>>,
) -> anyhow::Result<()> {
    let path = context.data_dir.as_ref().map(|dir| dir.join(GOSSIP_BIRTH_FILE));
    let record = load(&*context.disk, path.as_ref())?;
    let protocol = GossipBirth::new(context.me.clone(), context.alone, record, context.raft_state);
    let (response_sender, mut responses) = mpsc::channel(RESPONSES_MAX);
    let mut driver = Driver {
        protocol,
        disk: context.disk,
        platform: context.platform,
        path,
        began: Instant::now(),
        waiting: std::collections::BTreeMap::new(),
        identity: context.identity,
        spawner: context.spawner.clone(),
        responses: response_sender,
        decided,
    };
    let stop = context.spawner.stop_token();
    let mut timer = tokio::time::interval(TIMER_INTERVAL);
    timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut number = 0;
    let (mut formed, mut looked) = (false, false);
    driver.step(GossipEvent::Started)?;
    driver.step(GossipEvent::Seen(seen(&context.members.borrow_and_update())))?;
    loop {
        tokio::select! {
            // Check the stop signal first: during shutdown, gossip may stop before this task, which is not an
            // error.
            biased;
            () = stop.cancelled() => return Ok(()),
            _ = timer.tick() => {
                if !formed && let Some(cluster) = context.replica.load().cluster() {
                    formed = true;
                    driver.step(GossipEvent::Formed(cluster.clone()))?;
                    timer = corediscover_host::timers::ticks(TIMER_INTERVAL_FORMED);
                }
                driver.step(GossipEvent::Timer)?;
            }
            over = context.looked.wait_for(|over| *over), if !looked => {
                over.context("gossip has stopped")?;
                looked = true;
                let servers = seen(&context.members.borrow_and_update());
                driver.step(GossipEvent::Seen(servers))?;
                driver.step(GossipEvent::Looked)?;
            }
            changed = context.members.changed() => {
                changed.context("gossip has stopped")?;
                let servers = seen(&context.members.borrow_and_update());
                driver.step(GossipEvent::Seen(servers))?;
            }
            Some((request, sender)) = requests.recv() => {
                number += 1;
                driver.waiting.insert(number, sender);
                driver.step(GossipEvent::Request { number, request })?;
            }
            Some((from, reply)) = responses.recv() => driver.step(GossipEvent::Reply { from, reply })?,
        }
    }
}

struct Driver {
    protocol: GossipBirth,
    disk: Arc<dyn Disk>,
    platform: Arc<dyn Platform>,
    path: Option<PathBuf>,
    began: Instant,
    waiting: std::collections::BTreeMap<u64, oneshot::Sender<BirthReply>>,
    identity: Arc<Identity>,
    spawner: Spawner,
    responses: mpsc::Sender<(Incarnation, BirthReply)>,
    decided: watch::Sender<Option<Decided>>,
}

impl Driver {
    fn step(&mut self, event: GossipEvent) -> anyhow::Result<()> {
        let random = self.platform.random_bits();
        let is_history = matches!(event, GossipEvent::Formed(_));
        for action in self.protocol.step(self.began.elapsed(), random, event) {
            match action {
                GossipAction::Persist(record) => match self.persist(&record) {
                    // This record repeats what is in the Raft log. If it is not saved, the next start derives
                    // it again.
                    Err(error) if is_history => tracing::warn!("{error:#}"),
                    persisted => persisted?,
                },
                GossipAction::Reply { number, reply } => {
                    if let Some(sender) = self.waiting.remove(&number) {
                        // The requester may have stopped waiting, in which case it retries.
                        drop(sender.send(reply));
                    }
                }
                GossipAction::Send { to, request } => self.send(to, request),
                GossipAction::Born(certificate) => {
                    tracing::info!(cluster = %certificate.cluster_id, "using the cluster that the initial servers agreed on");
                    self.decided.send_replace(Some(Decided::Born(certificate)));
                }
                GossipAction::Join(cluster) => {
                    tracing::info!(%cluster, "found an existing cluster: joining it");
                    self.decided.send_replace(Some(Decided::Join(cluster)));
                }
                GossipAction::Wait(reason) => tracing::info!("{reason}"),
            }
        }
        Ok(())
    }

    fn persist(&self, record: &BirthRecord) -> anyhow::Result<()> {
        let Some(path) = &self.path else { return Ok(()) };
        let unfinished = path.with_extension("new");
        disk::replace(&*self.disk, path, &unfinished, &GOSSIP_BIRTH_FORMAT.encode(record)?, MODE_PRIVATE)
            .with_context(|| format!("cannot write {}", path.display()))
            .context("cannot save this server's bootstrap state")
            .hint("free disk space or repair the disk, then start the agent again")
    }

    fn send(&self, to: InitialMember, request: BirthRequest) {
        let (identity, spawner, responses) =
            (self.identity.clone(), self.spawner.clone(), self.responses.clone());
        self.spawner.start_short("bootstrap request", async move {
            let Ok(address) = to.address.parse() else {
                tracing::warn!(address = to.address, "an initial server has an invalid RPC address");
                return;
            };
            let channel = Channel::new(address, Some(to.incarnation.node_id()), identity, spawner);
            let Ok(body) = encode(&request) else { return };
            match channel.call(Method::Birth, body, RESPONSE_TIMEOUT).await {
                Ok(body) => match decode::<BirthReply>(&body) {
                    Ok(reply) => {
                        log_rejection(&to.address, &request, &reply);
                        // The receiver only goes away when the process stops.
                        drop(responses.send((to.incarnation, reply)).await);
                    }
                    Err(error) => {
                        tracing::warn!(%address, %error, "invalid response to a bootstrap request");
                    }
                },
                Err(error) => tracing::debug!(%address, %error, "no response to a bootstrap request"),
            }
        });
    }
}

/// Logs why a proposal was rejected. A rejection is the normal reply to the other requests.
fn log_rejection(address: &str, request: &BirthRequest, reply: &BirthReply) {
    if let (BirthRequest::Accept { .. }, BirthReply::Refused { because, .. }) = (request, reply) {
        let response = because.as_str();
        tracing::info!(address, response, "a server rejected the proposal to form a cluster");
    }
}

fn load(disk: &dyn Disk, path: Option<&PathBuf>) -> anyhow::Result<BirthRecord> {
    let Some(path) = path else { return Ok(BirthRecord::default()) };
    let bytes = match disk.read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(BirthRecord::default()),
        Err(error) => return Err(error).with_context(|| format!("cannot read {}", path.display())),
    };
    // The file may hold this server's vote for a certificate, and a second vote could form a second cluster,
    // so fail instead of starting.
    GOSSIP_BIRTH_FORMAT.decode(&bytes).map_err(|error| {
        error.about(path, "restore the file; remove it only if this machine has never been in a cluster")
    })
}

fn seen(members: &MemberList) -> Vec<SeenServer> {
    members
        .servers()
        .filter(|member| member.status == MemberStatus::Alive)
        .filter_map(|member| {
            let server = ServerMember::of(member)?;
            Some(SeenServer {
                node_id: server.id,
                name: server.name,
                incarnation: member.tags.get(TAG_INCARNATION).unwrap_or(&server.incarnation).parse().ok()?,
                address: server.address.to_string(),
                expect: server.expect,
                cluster: server.cluster,
            })
        })
        .collect()
}
