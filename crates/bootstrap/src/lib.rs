//! Elects the initial servers of a cluster through etcd or a shared file.
//!
//! A machine writes a claim, watches the other claims, and runs the agent in the resulting role. The pure state
//! machine [`Birth`] makes all decisions. The caller of [`run`] provides the agent as an [`AgentRunner`].
//!
//! The flow is: [`run`] → store events → [`Birth::step`] → one compare-and-swap for each of claim, freeze, bind and
//! form → `Plan` → [`AgentRunner::start`].
//!
//! A [`ClaimStore`] is etcd v3, etcd v2 or a file. Only this crate uses etcd-client, and the registrator uses the
//! same clients through [`PlainKeys`]. `key_guard.rs` decides whether the store may hold the key of a secured cluster.

pub mod claims;
mod disk;
pub mod embedded;
mod endpoints;
pub mod etcd;
pub mod etcd_v2;
pub mod etcd_v3;
pub mod examine;
mod key_guard;
pub mod keys;
mod plain_keys;
pub mod runner;
mod status;
mod tls;
mod user;
pub mod version;
mod worker;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_base::cluster_key::ClusterKey;
use corediscover_base::names::{ClusterId, MachineId};
use corediscover_election::store_bootstrap::BootstrapTimeouts;
use corediscover_election::{Action, Birth, Event, LocalState, Machine};
use corediscover_host::hint::WithHint as _;
use corediscover_host::machine_id;
use corediscover_host::new_key::new_key;
use corediscover_host::tasks::Spawner;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior};
use tracing::{info, warn};

pub use self::claims::{Changes, ClaimStore, NewClaim};
pub use self::embedded::Embedded;
pub use self::etcd::{Api, Etcd, Tls};
pub use self::etcd_v2::EtcdV2;
pub use self::etcd_v3::EtcdV3;
pub use self::examine::{EndpointStatus, Examined, ask_each, remembered};
use self::key_guard::KeyGuard;
pub use self::plain_keys::PlainKeys;
pub use self::runner::{AgentHandle, AgentRunner, AgentStatus};
use self::status::Status;
pub use self::user::User;
use self::worker::{StoreCommand, StoreWorker};

/// How long a claim outlives its machine: long enough for a restart, or for a leader election in the store.
pub const CLAIM_TTL: Duration = Duration::from_mins(1);
/// Queue length for commands to the store. A machine has at most one write of each kind in progress.
const STORE_COMMANDS_MAX: usize = 8;
/// Queue length for events from the store; when it is full, the store's worker waits.
const STORE_EVENTS_MAX: usize = 16;
/// Interval of timer events; a tenth of the shortest timeout of the model.
const TIMER_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for releasing the claim at shutdown. If that fails, the claim's lease expires instead.
const RELEASE_DEADLINE: Duration = Duration::from_secs(2);

/// Settings of a machine that forms or joins a cluster.
#[derive(Debug, Clone)]
pub struct Settings {
    pub machine_id: MachineId,
    /// The machine's address for other machines.
    pub address: String,
    /// The node's name, for messages.
    pub name: String,
    /// Number of initial servers.
    pub expect: usize,
    pub data_dir: PathBuf,
    /// Timeouts of the bootstrap state machine.
    pub patience: BootstrapTimeouts,
    /// The configured encryption key for a cluster that this machine forms. If `None`, a new key is generated.
    pub key: Option<ClusterKey>,
}

/// Runs bootstrap and then the agent, until the stop token is cancelled or an error occurs that a restart may
/// fix.
///
/// # Errors
/// If the disk cannot be written, another machine has the same machine-id, or the agent fails.
pub async fn run(
    settings: Settings,
    store: Arc<dyn ClaimStore>,
    runner: Arc<dyn AgentRunner>,
    spawner: &Spawner,
) -> anyhow::Result<()> {
    let disk = disk::Disk::open(&settings.data_dir)?;
    let (incarnation, local) = disk.load()?;
    let machine = Machine {
        machine_id: settings.machine_id.clone(),
        address: settings.address.clone(),
        incarnation,
        boot_id: machine_id::boot_id()?,
        name: settings.name.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        expect: settings.expect,
        key: Some(settings.key.map_or_else(new_key, Ok)?),
    };
    let election = Birth::new(machine, settings.patience, local, runner.has_raft_state()?);
    let (commands, commands_waiting) = mpsc::channel(STORE_COMMANDS_MAX);
    let (events_sender, events) = mpsc::channel(STORE_EVENTS_MAX);
    let guard = Arc::new(KeyGuard::new(Arc::clone(&runner)));
    spawner.start(
        "claims",
        StoreWorker::new(
            Arc::clone(&store),
            Arc::clone(&guard),
            settings.machine_id,
            settings.address,
            spawner.stop_token(),
        )
        .run(commands_waiting, events_sender),
    );
    let status = Status::new(store.describe());
    let mut life = Driver {
        election,
        guard,
        disk,
        runner,
        commands,
        agent: None,
        later: VecDeque::new(),
        status,
        began: Instant::now(),
        unsaved: None,
    };
    let outcome = life.live(events, spawner).await;
    let released = tokio::time::timeout(RELEASE_DEADLINE, store.release());
    let (stopped, released) = tokio::join!(life.stop_agent(), released);
    match released {
        Ok(Ok(())) => {}
        Ok(Err(error)) => info!("cannot remove the claim; it will expire: {error:#}"),
        Err(_) => {
            info!("cannot remove the claim; it will expire: no response within {RELEASE_DEADLINE:?}");
        }
    }
    outcome.and(stopped)
}

struct Driver {
    election: Birth,
    guard: Arc<KeyGuard>,
    disk: disk::Disk,
    runner: Arc<dyn AgentRunner>,
    commands: mpsc::Sender<StoreCommand>,
    agent: Option<AgentHandle>,
    /// Events that follow from the current one.
    later: VecDeque<Event>,
    status: Status,
    began: Instant,
    /// State that could not be written yet. The write is retried on each timer tick.
    unsaved: Option<LocalState>,
}

impl Driver {
    async fn live(&mut self, mut events: mpsc::Receiver<Event>, spawner: &Spawner) -> anyhow::Result<()> {
        let stop = spawner.stop_token();
        let (probe_sender, mut probes) = mpsc::channel(1);
        let mut timer = tokio::time::interval(TIMER_INTERVAL);
        timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut next = Some(Event::Started);
        loop {
            if let Some(event) = next.take().or_else(|| self.later.pop_front()) {
                self.election.withhold_keys(self.guard.withholds_keys());
                for action in self.election.step(self.began.elapsed(), rand::random(), event) {
                    if let Some(follow_up) = self.act(action, spawner, &probe_sender).await? {
                        next = Some(follow_up);
                    }
                }
                continue;
            }
            next = tokio::select! {
                () = stop.cancelled() => return Ok(()),
                event = events.recv() => match event {
                    Some(event) => Some(event),
                    // The worker only exits at shutdown.
                    None => return Ok(()),
                },
                probed = probes.recv() => probed,
                status = agent_status(&mut self.agent) => match status? {
                    Some(status) => {
                        let AgentStatus { formed, leader, predecessors, ring } = status;
                        let succeeded = formed.clone().filter(|_| !predecessors.is_empty());
                        self.later.extend(ring.map(|ring| Event::Keys((*ring).clone())));
                        self.later.extend(
                            succeeded.map(|cluster_id| Event::Succeeded { cluster_id, predecessors }),
                        );
                        Some(Event::Agent { formed, leader })
                    }
                    None => return Ok(()),
                },
                _ = timer.tick() => {
                    self.status.remind();
                    if let Some(local) = self.unsaved.clone() {
                        self.persist(local)?;
                    }
                    Some(Event::Timer)
                }
            };
        }
    }

    /// Writes the state durably. Until the cluster has formed, the state records commitments to other
    /// machines, so a write error stops the process. After that, the state only saves a few requests after a
    /// restart, so a full disk must not stop the running agent.
    fn persist(&mut self, local: LocalState) -> anyhow::Result<()> {
        let is_history = local.record.as_ref().is_some_and(|record| record.formed);
        match self.disk.save(&local) {
            Err(error) if is_history => {
                if self.unsaved.replace(local).is_none() {
                    warn!("cannot save the bootstrap state; will keep retrying: {error:#}");
                }
                Ok(())
            }
            saved => {
                self.unsaved = None;
                saved
            }
        }
    }

    /// Executes an action; returns the event that follows from it, if any.
    async fn act(
        &mut self,
        action: Action,
        spawner: &Spawner,
        probed: &mpsc::Sender<Event>,
    ) -> anyhow::Result<Option<Event>> {
        match action {
            Action::PutClaim { details, replaces } => {
                send_to_store(&self.commands, StoreCommand::PutClaim { details, replaces }).await;
            }
            Action::CreateCertificate(certificate) => {
                send_to_store(&self.commands, StoreCommand::CreateCertificate(certificate)).await;
            }
            Action::SwapCertificate { revision, certificate } => {
                send_to_store(&self.commands, StoreCommand::SwapCertificate { revision, certificate }).await;
            }
            Action::Persist(local) => self.persist(local)?,
            Action::BecomeIncarnation(incarnation) => {
                warn!("this machine has lost its Raft log and continues as the new node {incarnation}");
                self.disk.save_incarnation(&incarnation)?;
            }
            Action::StartAgent(plan) => {
                let cluster = plan.cluster_id.as_ref().map_or("any cluster", ClusterId::as_str);
                let text = format!("starting the agent as {} of {cluster}", runner::role_name(&plan.role));
                info!(join = plan.join.join(" "), "{text}");
                self.status.publish(&text);
                self.agent = Some(self.runner.start(plan).await.context("cannot start the agent")?);
            }
            Action::OfferKeys(ring) => {
                if let Some(agent) = &self.agent {
                    agent.offer_keys(ring);
                }
            }
            Action::StopAgentAndArchive { cluster_id } => {
                info!(%cluster_id, "this bootstrap attempt was abandoned; this machine will join the next one");
                self.stop_agent().await?;
                self.runner.archive(&cluster_id).await.context("cannot archive the agent's Raft state")?;
                return Ok(Some(Event::AgentStopped));
            }
            Action::Probe(addresses) => {
                let (runner, probed) = (Arc::clone(&self.runner), probed.clone());
                spawner.start_short("probe", async move {
                    let cluster = match runner.probe(&addresses).await {
                        Ok(cluster) => cluster,
                        Err(error) => {
                            warn!("cannot query known machines for their cluster: {error:#}");
                            None
                        }
                    };
                    if probed.send(Event::Probed { cluster }).await.is_err() {
                        info!("shutting down before the known machines responded");
                    }
                });
            }
            Action::Wait(waiting) => self.status.wait(waiting, self.agent.is_some()),
            Action::Settled => self.status.settled(),
            Action::Refuse(refusal) => {
                let refused: anyhow::Result<()> = Err(refusal.into());
                refused.context("this machine cannot join or form a cluster").hint(
                    "give every machine its own machine-id (on the copy: `rm /etc/machine-id`, \
                     `systemd-machine-id-setup`), and empty the copy's data directory",
                )?;
            }
        }
        Ok(None)
    }

    async fn stop_agent(&mut self) -> anyhow::Result<()> {
        match self.agent.take() {
            Some(agent) => agent.stop().await,
            None => Ok(()),
        }
    }
}

/// Sends a command to the store worker, which only exits at shutdown or with an error that its task reports.
async fn send_to_store(commands: &mpsc::Sender<StoreCommand>, command: StoreCommand) {
    if commands.send(command).await.is_err() {
        info!("not writing to the store: the process is shutting down");
    }
}

/// The agent's next status. Waits forever if no agent runs; `None` when the agent has left the cluster and stopped.
async fn agent_status(agent: &mut Option<AgentHandle>) -> anyhow::Result<Option<AgentStatus>> {
    match agent {
        None => std::future::pending().await,
        Some(agent) => agent.changed().await,
    }
}
