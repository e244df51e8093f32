//! Executes a plan: decides from each new overview what to start and to stop next.
//!
//! Each service has a sequence of steps. The sequences advance together, as far as `depends_on` allows.

mod commands;
mod monitor;
mod steps;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use corediscover_base::duration;
use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::schedule::detail::{self, MISSING_BUNDLES, NO_IMAGE, PULL_FAILED};
use corediscover_catalog::schedule::messages::Health;
use corediscover_catalog::schedule::overview::{CopyView, Overview, UnitView};
use corediscover_catalog::schedule::rows::Phase;
use corediscover_scheduler::fleetctl::scheduled::is_online;
use corediscover_scheduler::model::progress::{Progress, progress};

use self::monitor::Monitor;
use self::steps::Step;
pub(super) use self::steps::dependencies;
use super::plan::{Action, Plan};
use super::record::{Condition, Revision};
use super::snapshot::Snapshot;
use super::stopping::{is_stopped, stop_progress};
use super::target::{Service, Target};

/// The time for a replica to recover from a crash. It allows for one restart.
const RECOVERY_TIME: Duration = Duration::from_secs(8);
/// Many programs crash until their database accepts connections.
const RECOVERY_TIME_WITH_NEW_DEPENDENCIES: Duration = Duration::from_secs(45);
/// A copy of a global service is not restarted when its files arrive. Its machine checks for them every two minutes.
const RECOVERY_TIME_WITHOUT_BUNDLES: Duration = Duration::from_secs(130);

// No service has such a name.
const STOPPING_SEQUENCE: &str = "(stopping)";
const REMAINING_SEQUENCE: &str = "(remaining)";

/// A change to the table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Order {
    Launch {
        unit: String,
        hold: bool,
    },
    Advance {
        unit: String,
        node: String,
    },
    Restart(String),
    /// Stops a unit, which stays on its machine.
    Suspend(String),
    /// Starts a stopped unit.
    Resume(String),
    Destroy(String),
}

/// The result of one call of [`Rollout::advance`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tick {
    pub orders: Vec<Order>,
    /// The units that have become ready.
    pub ready: Vec<String>,
    /// The suspended units that have ended.
    pub stopped: Vec<String>,
    pub waiting: Vec<Waiting>,
}

/// A unit that is not ready yet.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Waiting {
    pub unit: String,
    pub reason: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    pub unit: String,
    pub reason: String,
    pub is_timeout: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    /// Waits for the units that an earlier command has removed, and removes the services that others replace.
    First,
    #[default]
    Main,
    /// Checks that the later steps have not broken a replica that was healthy.
    Verification,
    /// Stops the old replicas whose addresses the old replicas of other services may have kept.
    Remaining,
    /// Removes the other services, which old replicas may use until the end.
    Last,
}

#[derive(Debug, Clone, Default)]
struct Sequence {
    steps: VecDeque<Step>,
    stage: Stage,
    depends_on: BTreeMap<String, Condition>,
    is_new: bool,
    /// How long a unit may count as failed before the rollout fails.
    recovery_time: Duration,
    /// When the orders of the first step were given.
    began: Option<Duration>,
    /// When each unit was first seen to have failed.
    failing: BTreeMap<String, Duration>,
    /// The machines on which it replaces replicas with data.
    data_nodes: BTreeSet<String>,
    has_begun: bool,
    /// Whether its failure ends only this sequence.
    may_fail: bool,
}

pub struct Rollout {
    sequences: BTreeMap<String, Sequence>,
    /// The units that have yet to be launched.
    pending: BTreeSet<String>,
    /// The machines of the units that were destroyed.
    stopping: BTreeMap<String, Vec<String>>,
    monitor: Monitor,
    /// The time limit of each step.
    timeout: Duration,
    /// The services that have received orders.
    pub touched: BTreeSet<String>,
}

impl Rollout {
    pub fn new(plan: &Plan, target: &Target, snapshot: &Snapshot, timeout: Duration) -> Self {
        let changes = |name: &String, is_direct: bool| {
            plan.services.get(name).is_some_and(|part| {
                matches!(part.action, Action::Create | Action::Start)
                    || (is_direct && part.action == Action::Update)
            })
        };
        let states = target.states();
        let sequences = plan.available().map(|(name, part)| {
            let service = target.services.get(name);
            let depends_on = steps::dependencies(&states, name);
            let stage = match service {
                Some(_) => Stage::Main,
                None if steps::is_in_the_way(part, target, snapshot) => Stage::First,
                None => Stage::Last,
            };
            // A file often omits `depends_on`, and relies on restarts.
            let recovery_time = if part.action == Action::Run {
                Duration::ZERO
            } else if plan
                .services
                .keys()
                .any(|other| other != name && changes(other, depends_on.contains_key(other)))
            {
                RECOVERY_TIME_WITH_NEW_DEPENDENCIES
            } else {
                RECOVERY_TIME
            };
            let steps = steps::of_service(name, part, target, snapshot);
            (
                name.clone(),
                Sequence {
                    steps,
                    stage,
                    depends_on,
                    is_new: matches!(part.action, Action::Create | Action::Start),
                    data_nodes: steps::data_nodes(part, service),
                    recovery_time,
                    ..Sequence::default()
                },
            )
        });
        let pending = plan.wanted().filter(|wanted| !wanted.is_stored).map(|wanted| wanted.unit.name.clone());
        let services = plan.available().map(|(_, part)| part).filter(|part| part.action != Action::Run);
        let replicas = services.flat_map(|part| &part.replicas).map(|wanted| wanted.unit.name.clone());
        let verification = Sequence {
            steps: [Step::Wait(replicas.collect()), Step::Monitor].into(),
            stage: Stage::Verification,
            recovery_time: RECOVERY_TIME_WITH_NEW_DEPENDENCIES,
            ..Sequence::default()
        };
        let mut sequences: BTreeMap<String, Sequence> =
            sequences.chain([(String::new(), verification)]).collect();
        let remaining =
            steps::stop_remaining(plan, target, sequences.values().flat_map(|sequence| &sequence.steps));
        if !remaining.is_empty() {
            let sequence = Sequence { steps: remaining, stage: Stage::Remaining, ..Sequence::default() };
            sequences.insert(REMAINING_SEQUENCE.to_owned(), sequence);
        }
        Self::with_sequences(sequences, pending.collect(), timeout)
            .after_stopping(&target.application, &snapshot.overview)
    }

    /// First waits for the application's units that an earlier command has destroyed.
    #[must_use]
    pub fn after_stopping(mut self, application: &str, overview: &Overview) -> Self {
        let is_own =
            |unit: &&String| UnitName::parse(unit).is_some_and(|name| name.application == application);
        let units: Vec<String> = overview.stopping.iter().filter(is_own).cloned().collect();
        if !units.is_empty() {
            let sequence = Sequence {
                steps: [Step::AwaitRemoval(units)].into(),
                stage: Stage::First,
                ..Sequence::default()
            };
            self.sequences.insert(STOPPING_SEQUENCE.to_owned(), sequence);
        }
        self
    }

    /// Neither restarts nor waits for the replicas that the plan keeps, and that are already not ready.
    pub fn ignore_unready(&mut self, plan: &Plan, overview: &Overview) {
        let kept = plan.wanted().filter(|wanted| wanted.is_stored).map(|wanted| &wanted.unit.name);
        let launched = kept.filter(|unit| !is_stopped(overview, unit));
        let ignored: BTreeSet<&String> =
            launched.filter(|unit| progress(overview, unit, None, true) != Progress::Done).collect();
        for step in self.sequences.values_mut().flat_map(|sequence| &mut sequence.steps) {
            if let Step::Start(units) | Step::Wait(units) = step {
                units.retain(|unit| !ignored.contains(unit));
            }
        }
    }

    /// Keeps the services that are the same in all of `revisions` from failing the rollout. They still get a restart if
    /// they are down when their dependencies are back.
    pub fn tolerate_unchanged(&mut self, plan: &Plan, target: &Target, revisions: &[&Revision]) {
        for (name, part) in plan.available().filter(|(_, part)| part.action == Action::Keep) {
            let is_same = |revision: &&Revision| {
                let (old, new) = (revision.services.get(name), target.services.get(name));
                old.zip(new).is_some_and(|(old, new)| {
                    (&old.version, old.replicas) == (&new.state.version, new.state.replicas)
                })
            };
            if !revisions.iter().all(is_same) {
                continue;
            }
            self.sequences.entry(name.clone()).or_default().may_fail = true;
            for step in self.sequences.values_mut().flat_map(|sequence| &mut sequence.steps) {
                if let Step::Wait(units) = step {
                    units.retain(|unit| part.replicas.iter().all(|wanted| wanted.unit.name != *unit));
                }
            }
        }
    }

    /// Watches the replicas whose version differs from that in `previous`.
    pub fn monitor_updates(&mut self, plan: &Plan, target: &Target, previous: &Revision) {
        for (name, Service { state, .. }) in &target.services {
            let is_update = previous.services.get(name).is_some_and(|old| old.version != state.version);
            let Some(part) =
                plan.services.get(name).filter(|_| is_update && !state.is_job && state.monitor_seconds > 0)
            else {
                continue;
            };
            for wanted in &part.replicas {
                self.monitor.add(wanted.unit.name.clone(), Duration::from_secs(state.monitor_seconds));
            }
        }
    }

    fn with_sequences(
        sequences: BTreeMap<String, Sequence>,
        pending: BTreeSet<String>,
        timeout: Duration,
    ) -> Self {
        Self {
            sequences,
            pending,
            stopping: BTreeMap::new(),
            monitor: Monitor::default(),
            timeout,
            touched: BTreeSet::new(),
        }
    }

    pub fn is_done(&self) -> bool {
        self.sequences.values().all(|sequence| sequence.steps.is_empty())
    }

    pub fn has_launched(&self, unit: &str) -> bool {
        !self.pending.contains(unit)
    }

    /// `overview` must include the effects of all earlier orders. After a failure, the orders in `tick` are void.
    pub fn advance(&mut self, overview: &Overview, now: Duration, tick: &mut Tick) -> Result<(), Failure> {
        let names: Vec<String> = self.sequences.keys().cloned().collect();
        for sequence in self.sequences.values_mut().filter(|sequence| sequence.began.is_some()) {
            let is_complete = match sequence.steps[0] {
                Step::Monitor => self.monitor.is_over(tick),
                _ => match sequence.check(overview, now, self.timeout, &self.stopping, tick) {
                    Err(_) if sequence.may_fail => true,
                    result => result?,
                },
            };
            if is_complete {
                sequence.steps.pop_front();
                sequence.began = None;
            }
        }
        self.monitor.check(overview, now, tick)?;
        for name in names {
            let sequence = &self.sequences[&name];
            let Some(step) = sequence
                .steps
                .front()
                .filter(|_| sequence.began.is_none() && self.may_begin(sequence, overview))
            else {
                continue;
            };
            let orders = self.orders(&step.clone(), overview);
            self.touched.extend((!orders.is_empty() && name != REMAINING_SEQUENCE).then(|| name.clone()));
            tick.orders.extend(orders);
            let sequence = self.sequences.entry(name).or_default();
            (sequence.began, sequence.has_begun) = (Some(now), true);
        }
        // Only a record that was edited by hand can have a cycle of dependencies.
        if self.sequences.values().all(|sequence| sequence.began.is_none()) {
            self.sequences.values_mut().for_each(|sequence| sequence.depends_on.clear());
        }
        Ok(())
    }

    fn may_begin(&self, sequence: &Sequence, overview: &Overview) -> bool {
        // The name of a service resolves once it is registered.
        let is_registered = |unit: &String| {
            let mut copies = overview.units.get(unit).into_iter().flat_map(UnitView::current);
            copies.any(|(_, copy)| !copy.state.services.is_empty())
        };
        let is_met = |(name, condition): (&String, &Condition)| match self
            .sequences
            .get(name)
            .map(|other| (other, other.steps.front()))
        {
            Some((other, Some(Step::Start(units) | Step::Resume(units)))) => {
                *condition == Condition::Started && other.is_new && units.iter().all(is_registered)
            }
            Some((_, Some(_))) => false,
            _ => true,
        };
        self.sequences.values().all(|other| other.stage >= sequence.stage || other.steps.is_empty())
            && sequence.depends_on.iter().all(is_met)
            && !self.sequences.values().any(|other| other.excludes(sequence))
    }

    fn orders(&mut self, step: &Step, overview: &Overview) -> Vec<Order> {
        let copies = |unit: &String| overview.units.get(unit).into_iter().flat_map(|unit| &unit.copies);
        match step {
            Step::Start(units) | Step::Resume(units) => {
                let reruns = matches!(step, Step::Resume(_));
                let order = |unit: &String| {
                    if self.pending.remove(unit) {
                        return Some(Order::Launch { unit: unit.clone(), hold: false });
                    }
                    if is_stopped(overview, unit) {
                        return Some(Order::Resume(unit.clone()));
                    }
                    let is_down = |copy: &CopyView| {
                        // An unhealthy database may be recovering.
                        (copy.state.health == Health::Failed && !copy.state.is_unhealthy())
                            || (reruns && copy.state.has_completed())
                    };
                    // A restart applies to all copies at once, so it would interrupt a global service that still runs.
                    let runs_elsewhere = is_global(overview, unit)
                        && copies(unit).any(|(node, copy)| {
                            is_online(overview, node) && !is_down(copy) && !copy.state.has_completed()
                        });
                    (copies(unit).any(|(_, copy)| is_down(copy)) && !runs_elsewhere)
                        .then(|| Order::Restart(unit.clone()))
                };
                units.iter().filter_map(order).collect()
            }
            Step::Hold(unit) => {
                self.pending.remove(unit);
                vec![Order::Launch { unit: unit.clone(), hold: true }]
            }
            Step::Advance { unit, node } => vec![Order::Advance { unit: unit.clone(), node: node.clone() }],
            Step::Restart(unit) if is_stopped(overview, unit) => vec![Order::Resume(unit.clone())],
            Step::Restart(unit) => vec![Order::Restart(unit.clone())],
            Step::Suspend(units) => {
                units.iter().filter(|unit| !is_stopped(overview, unit)).cloned().map(Order::Suspend).collect()
            }
            Step::Wait(_) | Step::AwaitRemoval(_) | Step::Monitor => Vec::new(),
            Step::Stop(units) => {
                self.stopping.extend(
                    units
                        .iter()
                        .map(|unit| (unit.clone(), copies(unit).map(|(node, _)| node.clone()).collect())),
                );
                units.iter().cloned().map(Order::Destroy).collect()
            }
        }
    }
}

fn is_global(overview: &Overview, unit: &str) -> bool {
    overview.units.get(unit).is_some_and(|unit| unit.global)
}

impl Sequence {
    /// Services with data on different machines may be the members of one quorum, so they are replaced one at a time.
    fn excludes(&self, other: &Self) -> bool {
        self.has_begun
            && !self.steps.is_empty()
            && !other.has_begun
            && !self.data_nodes.is_empty()
            && !other.data_nodes.is_empty()
            && self.data_nodes != other.data_nodes
    }

    /// Whether the first step is complete.
    fn check(
        &mut self,
        overview: &Overview,
        now: Duration,
        timeout: Duration,
        stopping: &BTreeMap<String, Vec<String>>,
        tick: &mut Tick,
    ) -> Result<bool, Failure> {
        let (units, node) = match &self.steps[0] {
            Step::Start(units)
            | Step::Wait(units)
            | Step::Resume(units)
            | Step::Suspend(units)
            | Step::Stop(units)
            | Step::AwaitRemoval(units) => (units.as_slice(), None),
            Step::Advance { unit, node } => (std::slice::from_ref(unit), Some(node.as_str())),
            Step::Restart(unit) => (std::slice::from_ref(unit), None),
            Step::Hold(_) | Step::Monitor => return Ok(true),
        };
        let mut is_complete = true;
        for unit in units {
            let is_removed = matches!(self.steps[0], Step::AwaitRemoval(_));
            let is_suspended = matches!(self.steps[0], Step::Suspend(_));
            let state = match stopping.get(unit) {
                _ if is_suspended => stop_progress(overview, unit),
                _ if is_removed && !overview.stopping.contains(unit) => continue,
                _ if is_removed => progress(overview, unit, None, false),
                Some(nodes) if nodes.iter().any(|node| is_online(overview, node)) => {
                    progress(overview, unit, None, false)
                }
                Some(_) => Progress::Done,
                None if overview.units.get(unit).is_none_or(|unit| unit.desired != Phase::Launched) => {
                    Progress::Failed("another command has stopped it".to_owned())
                }
                None => progress(overview, unit, node, true),
            };
            let failure =
                |reason: String, is_timeout| Err(Failure { unit: unit.clone(), reason, is_timeout });
            let reason = match state {
                Progress::Done if is_suspended => {
                    tick.stopped.push(unit.clone());
                    continue;
                }
                Progress::Done => {
                    self.failing.remove(unit);
                    tick.ready.extend((!stopping.contains_key(unit) && node.is_none()).then(|| unit.clone()));
                    continue;
                }
                Progress::Failed(reason) => {
                    let recovery_time = self.recovery_time.max(
                        if reason.contains(MISSING_BUNDLES) && is_global(overview, unit) {
                            RECOVERY_TIME_WITHOUT_BUNDLES
                        } else if reason.contains(NO_IMAGE) {
                            // The scheduler tries another machine for a unit whose image is missing.
                            RECOVERY_TIME
                        } else {
                            Duration::ZERO
                        },
                    );
                    if now >= *self.failing.entry(unit.clone()).or_insert(now) + recovery_time
                        || reason.contains(PULL_FAILED)
                    {
                        return failure(reason, false);
                    }
                    reason
                }
                Progress::Waiting(reason) => reason,
            };
            if self.began.is_some_and(|began| now >= began + timeout) {
                return failure(
                    format!("not finished after {} ({})", duration::format(timeout), detail::cause(&reason)),
                    true,
                );
            }
            tick.waiting.push(Waiting { unit: unit.clone(), reason: detail::cause(&reason).to_owned() });
            is_complete = false;
        }
        Ok(is_complete)
    }
}
