//! Runs the scheduler while this server is the leader: receives heartbeats, probes silent machines, and writes
//! the planner's decisions to the log.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::handle::{Consensus as _, NoLeader, OrderError, ProposeError, Replica, Topic};
use corediscover_agent_core::telemetry::SCHEDULER_MOVES;
use corediscover_catalog::limits::bound_report;
use corediscover_catalog::schedule::application::RECORD_PREFIX;
use corediscover_catalog::schedule::change::Change;
use corediscover_catalog::schedule::messages::{Heartbeat, Plan};
use corediscover_catalog::schedule::rows::Presence;
use corediscover_catalog::schedule::{
    Decision, EXTENDED_PROTOCOL, FENCE, HEARTBEAT_TIMEOUT, SILENCE_MAX, Schedule, ScheduleCommand,
};
use corediscover_catalog::state::tables::reboot_lock::RebootLock;
use corediscover_catalog::state::{Catalog, Command, Listed as _, TableCommand};
use corediscover_gossip::{MemberList, MemberStatus};
use corediscover_host::platform::Platform;
use corediscover_raft::consensus::Server;
use corediscover_raft::rpc::Link;
use corediscover_scheduler::model::liveness::{Assessment, Liveness, Probe};
use corediscover_scheduler::model::planner::decide_and_respread;
use corediscover_scheduler::model::respread::{Steadiness, Steady};
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::tasks::leader::while_leading;

/// The interval between assessments, and between probes. It is also the timeout of a probe.
const TICK: Duration = Duration::from_millis(1024);
/// Debounce delay after a change to the table.
const SETTLE: Duration = Duration::from_millis(50);
/// How long a heartbeat waits for a pending plan before its lease is renewed without one.
const PLAN_WAIT: Duration = Duration::from_millis(256);

pub(crate) struct Scheduler {
    server: Server,
    replica: Arc<Replica>,
    began: Instant,
    liveness: Mutex<Liveness>,
    /// For each node, the table's epoch at the beginning of its lease.
    lease_epochs: Mutex<BTreeMap<String, u64>>,
}

/// The parts of the agent that only the background task needs.
pub(crate) struct Context {
    pub(crate) members: watch::Receiver<MemberList>,
    pub(crate) link: Link,
    pub(crate) platform: Arc<dyn Platform>,
}

/// Everything on which a decision depends.
#[derive(Clone, PartialEq, Eq)]
struct Inputs {
    /// The indexes of the scheduler's table and of the nodes.
    indexes: [u64; 2],
    assessment: Assessment,
    steady: Steady,
}

fn log_command(command: ScheduleCommand) -> Command {
    Command::Table(TableCommand::Schedule(command))
}

impl Scheduler {
    pub(crate) fn new(server: Server, replica: Arc<Replica>) -> Arc<Self> {
        Arc::new(Self {
            server,
            replica,
            began: Instant::now(),
            liveness: Mutex::default(),
            lease_epochs: Mutex::default(),
        })
    }

    /// Renews a machine's lease, and returns its plan unless it has the current one. The caller has confirmed
    /// that this server is the leader.
    pub(crate) async fn heartbeat(
        &self,
        node: &str,
        mut heartbeat: Heartbeat,
    ) -> Result<Option<Plan>, OrderError> {
        // The report enters the log, so the leader does not rely on the check of the forwarding agent.
        bound_report(&mut heartbeat.report).map_err(|error| OrderError::Refused(error.to_string()))?;
        let (term, now) = (self.server.status().await.term, self.began.elapsed());
        let (catalog, report) = (self.replica.snapshot(), Arc::new(heartbeat.report.clone()));
        let table = catalog.table::<Schedule>();
        let known = table.machines.get(node);
        let continues = {
            let mut liveness = self.liveness.lock();
            liveness.enter(term);
            if known.is_some_and(|old| old.report.machine_id != report.machine_id)
                && liveness.silence(node, now) < FENCE
            {
                return Err(OrderError::Refused(format!(
                    "a machine with another machine-id has used the name {node}; the name is free {FENCE:?} after its last heartbeat"
                )));
            }
            liveness.heartbeat(node, now) && known.is_some_and(|machine| machine.presence == Presence::Online)
        };
        if !continues {
            self.write(ScheduleCommand::Attend { node: node.to_owned(), report }).await?;
            self.record_lease(node);
            self.liveness.lock().confirm(node, now);
        } else if table.is_news(node, &report) {
            self.write(ScheduleCommand::Report { node: node.to_owned(), report }).await?;
        }
        self.next_plan(node, &heartbeat, continues).await
    }

    fn record_lease(&self, node: &str) {
        let mut epochs = self.lease_epochs.lock();
        let catalog = self.replica.load();
        let table = catalog.table::<Schedule>();
        epochs.retain(|node, _| table.machines.contains_key(node));
        epochs.insert(node.to_owned(), table.epoch);
    }

    /// No plan is sent while the planner is behind, because a new version may still be assigned to a machine that
    /// its rules exclude. The machine then keeps its plan, if that is safe.
    async fn next_plan(
        &self,
        node: &str,
        heartbeat: &Heartbeat,
        continues: bool,
    ) -> Result<Option<Plan>, OrderError> {
        let mut changes = self.replica.watch(Topic::Table(Schedule::NAME));
        let begin = Instant::now();
        loop {
            let catalog = self.replica.snapshot();
            let table = catalog.table::<Schedule>();
            if !table.unplanned {
                return Ok((!continues || table.epoch != heartbeat.epoch).then(|| table.plan_for(node)));
            }
            let lease_epoch = self.lease_epochs.lock().get(node).copied();
            let may_keep = lease_epoch.is_some_and(|epoch| table.may_keep_plan(node, heartbeat, epoch));
            let deadline = begin + if may_keep { PLAN_WAIT } else { HEARTBEAT_TIMEOUT };
            if Instant::now() >= deadline {
                return if may_keep { Ok(None) } else { Err(NoLeader.into()) };
            }
            drop(timeout_at(deadline, changes.changed()).await);
        }
    }

    async fn write(&self, command: ScheduleCommand) -> Result<(), OrderError> {
        self.server.write_as_leader(log_command(command)).await.map_err(|error| match error {
            ProposeError::NoLeader(_) | ProposeError::Uncertain(_) => NoLeader.into(),
            error => OrderError::Refused(error.to_string()),
        })
    }

    /// Runs until `stop` is cancelled, and acts only while `leading` is true.
    pub(crate) async fn run(
        self: Arc<Self>,
        context: Context,
        leading: watch::Receiver<bool>,
        stop: CancellationToken,
    ) -> anyhow::Result<()> {
        let lead = || async {
            let mut changes = self.replica.watch(Topic::Table(Schedule::NAME));
            // A cluster without the scheduler needs no timers.
            while self.replica.load().table::<Schedule>().epoch == 0 {
                changes.changed().await;
            }
            let planning = async {
                let (mut steadiness, mut settled) = (Steadiness::default(), None);
                loop {
                    self.plan(&context, &mut steadiness, &mut settled).await;
                    if timeout(TICK, changes.changed()).await.is_ok() {
                        sleep(SETTLE).await;
                    }
                }
            };
            let probing = async {
                loop {
                    tokio::join!(self.probe_silent_machines(&context), sleep(TICK));
                }
            };
            tokio::select! {
                biased;
                never = planning => never,
                never = probing => never,
            }
        };
        stop.run_until_cancelled(while_leading(leading, lead)).await;
        Ok(())
    }

    /// Classifies the machines. Returns `None` if this server may no longer be the leader.
    async fn assess(&self) -> Option<(Arc<Catalog>, Assessment)> {
        if !self.server.has_lease().await {
            return None;
        }
        // The table is read before the timers, so a heartbeat that the assessment misses changes the epoch.
        let catalog = self.replica.snapshot();
        let table = catalog.table::<Schedule>();
        let term = self.server.status().await.term;
        let rebooting = catalog.table::<RebootLock>().grant.as_ref().map(|grant| grant.node.as_str());
        let assessment = {
            let mut liveness = self.liveness.lock();
            liveness.enter(term);
            liveness.assess(table, rebooting, self.began.elapsed())
        };
        Some((catalog, assessment))
    }

    /// Writes the next decision, if there is one. `settled` holds the last inputs that needed none.
    async fn plan(&self, context: &Context, steadiness: &mut Steadiness, settled: &mut Option<Inputs>) {
        let Some((catalog, assessment)) = self.assess().await else { return };
        let table = catalog.table::<Schedule>();
        // Without this entry, an upgraded cluster would store no inventories until an operator's next change.
        if !table.extended && catalog.protocol() >= EXTENDED_PROTOCOL {
            match self.write(ScheduleCommand::Change(vec![Change::Extend])).await {
                Ok(()) => return,
                Err(error) => tracing::warn!(%error, "cannot upgrade the scheduler's table, retrying"),
            }
        }
        let record = |application: &str| catalog.kv_value(&format!("{RECORD_PREFIX}{application}"));
        let inputs = Inputs {
            indexes: [catalog.table_index::<Schedule>(), catalog.nodes_index()],
            assessment,
            steady: steadiness.observe(table, record, self.began.elapsed()),
        };
        if settled.as_ref() == Some(&inputs) {
            return;
        }
        let (time, snapshot) = (context.platform.wall_seconds(), catalog.clone());
        let Inputs { assessment, steady, .. } = inputs.clone();
        let planning = move || {
            let is_member = |node: &str| snapshot.node(node).is_some();
            decide_and_respread(snapshot.table(), &assessment, &steady, is_member, time)
        };
        let planning = async {
            #[cfg(test)]
            while histories::mutants::is(histories::mutants::Mutant::PlannerStalled) {
                sleep(TICK).await;
            }
            context.platform.blocking(planning).await
        };
        // A gap between assessments would restart all leases, which in turn would invalidate the decision.
        let assessing = async {
            loop {
                sleep(TICK).await;
                self.assess().await;
            }
        };
        let planned = tokio::select! {
            biased;
            planned = planning => planned,
            never = assessing => never,
        };
        let planned =
            planned.inspect_err(|error| tracing::error!("cannot plan the placement of units: {error:#}"));
        let Ok(Some(decision)) = planned else {
            *settled = Some(inputs);
            return;
        };
        match self.write(ScheduleCommand::Decide(decision.clone())).await {
            Ok(()) => log_decision(&decision, table, self.replica.load().table()),
            Err(error) => tracing::warn!(%error, "cannot write the placement of units, retrying"),
        }
    }

    async fn probe_silent_machines(&self, context: &Context) {
        let (catalog, now) = (self.replica.snapshot(), self.began.elapsed());
        let silent = catalog.table::<Schedule>().machines.iter().filter(|(node, machine)| {
            machine.presence != Presence::Dead && self.liveness.lock().silence(node, now) >= SILENCE_MAX / 2
        });
        let mut probes = Vec::new();
        for (node, machine) in silent {
            probes.push(async move {
                let found = probe(context, node, machine.report.address).await;
                self.liveness.lock().probed(node, found);
            });
        }
        join_all(probes).await;
    }
}

/// Distinguishes a machine whose agent or executor has stopped from one that is lost.
async fn probe(context: &Context, node: &str, address: Option<SocketAddr>) -> Probe {
    if context.members.borrow().get(node).is_some_and(|member| member.status == MemberStatus::Alive) {
        return Probe::AgentAlive;
    }
    let Some(address) = address else { return Probe::Nothing };
    match timeout(TICK, context.link.network.connect(context.link.from, address)).await {
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Probe::PortClosed,
        _ => Probe::Nothing,
    }
}

/// Logs the parts of a decision that have taken effect.
fn log_decision(decision: &Decision, before: &Schedule, after: &Schedule) {
    for (node, presence) in &decision.machines {
        if let Some(machine) = after.machines.get(node).filter(|machine| Some(machine.presence) == *presence)
        {
            tracing::warn!(
                node,
                state = machine.presence.word(),
                "a machine sends no heartbeats to the scheduler"
            );
        }
    }
    for name in decision.placements.keys() {
        let [old, new] = [before, after].map(|table| table.placements.get(name)?.moves.last());
        if let Some(entry) = new.filter(|_| new != old) {
            SCHEDULER_MOVES.add(entry.to.is_some().into());
            tracing::info!("{name} {entry}");
        }
    }
}
