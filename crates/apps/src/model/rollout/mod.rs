//! Carries out a plan: decides from each new overview what to start and to stop next.
//!
//! Each service has a lane of steps. The lanes advance together, as far as `depends_on` allows.

mod monitor;
mod steps;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use corediscover_base::duration;
use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::schedule::detail::{self, NO_IMAGE, PULL_FAILED};
use corediscover_catalog::schedule::messages::Health;
use corediscover_catalog::schedule::overview::{Overview, UnitView};
use corediscover_catalog::schedule::rows::Phase;
use corediscover_scheduler::fleetctl::scheduled::is_online;
use corediscover_scheduler::model::progress::{Progress, progress};

use self::monitor::Monitor;
use self::steps::Step;
use super::plan::{Action, Plan};
use super::record::{Condition, Revision};
use super::restart::Restart;
use super::snapshot::Snapshot;
use super::target::{Service, Target};

/// The time for a replica to recover from a crash. It allows for one restart.
const PATIENCE: Duration = Duration::from_secs(8);
/// Many programs crash until their database accepts connections.
const PATIENCE_WITH_NEW_DEPENDENCIES: Duration = Duration::from_secs(45);

// No service has such a name.
const STOPPING_LANE: &str = "(stopping)";
const REMAINING_LANE: &str = "(remaining)";

/// A change to the table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Order {
    Launch { unit: String, hold: bool },
    Advance { unit: String, node: String },
    Restart(String),
    Destroy(String),
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Turn {
    pub orders: Vec<Order>,
    /// The units that have become ready.
    pub ready: Vec<String>,
    /// The units that are not ready yet, with the reasons.
    pub waiting: Vec<(String, String)>,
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
struct Lane {
    steps: VecDeque<Step>,
    stage: Stage,
    depends_on: BTreeMap<String, Condition>,
    is_new: bool,
    patience: Duration,
    /// When the orders of the first step were given.
    began: Option<Duration>,
    /// When each unit was first seen to have failed.
    failing: BTreeMap<String, Duration>,
}

pub struct Rollout {
    lanes: BTreeMap<String, Lane>,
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
                part.action == Action::Create || (is_direct && part.action == Action::Update)
            })
        };
        let states = target.states();
        let lanes = plan.services.iter().map(|(name, part)| {
            let service = target.services.get(name);
            let depends_on = steps::dependencies(&states, name);
            let stage = match service {
                Some(_) => Stage::Main,
                None if steps::is_in_the_way(part, target, snapshot) => Stage::First,
                None => Stage::Last,
            };
            // A file often omits `depends_on`, and relies on restarts.
            let patience = if part.action == Action::Run {
                Duration::ZERO
            } else if plan
                .services
                .keys()
                .any(|other| other != name && changes(other, depends_on.contains_key(other)))
            {
                PATIENCE_WITH_NEW_DEPENDENCIES
            } else {
                PATIENCE
            };
            let steps = steps::of_service(name, part, target, snapshot);
            (
                name.clone(),
                Lane {
                    steps,
                    stage,
                    depends_on,
                    is_new: part.action == Action::Create,
                    patience,
                    ..Lane::default()
                },
            )
        });
        let pending = plan.wanted().filter(|wanted| !wanted.is_stored).map(|wanted| wanted.unit.name.clone());
        let services = plan.services.values().filter(|part| part.action != Action::Run);
        let replicas = services.flat_map(|part| &part.replicas).map(|wanted| wanted.unit.name.clone());
        let verification = Lane {
            steps: [Step::Wait(replicas.collect()), Step::Monitor].into(),
            stage: Stage::Verification,
            patience: PATIENCE_WITH_NEW_DEPENDENCIES,
            ..Lane::default()
        };
        let mut lanes: BTreeMap<String, Lane> = lanes.chain([(String::new(), verification)]).collect();
        let remaining = steps::stop_remaining(plan, target, lanes.values().flat_map(|lane| &lane.steps));
        if !remaining.is_empty() {
            let lane = Lane { steps: remaining, stage: Stage::Remaining, ..Lane::default() };
            lanes.insert(REMAINING_LANE.to_owned(), lane);
        }
        Self::with_lanes(lanes, pending.collect(), timeout)
            .after_stopping(&target.application, &snapshot.overview)
    }

    /// First waits for the application's units that an earlier command has destroyed.
    #[must_use]
    pub fn after_stopping(mut self, application: &str, overview: &Overview) -> Self {
        let is_own =
            |unit: &&String| UnitName::parse(unit).is_some_and(|name| name.application == application);
        let units: Vec<String> = overview.stopping.iter().filter(is_own).cloned().collect();
        if !units.is_empty() {
            let lane =
                Lane { steps: [Step::AwaitRemoval(units)].into(), stage: Stage::First, ..Lane::default() };
            self.lanes.insert(STOPPING_LANE.to_owned(), lane);
        }
        self
    }

    /// Neither restarts nor waits for the replicas that the plan keeps, and that are already not ready.
    pub fn ignore_unready(&mut self, plan: &Plan, overview: &Overview) {
        let kept = plan.wanted().filter(|wanted| wanted.is_stored).map(|wanted| &wanted.unit.name);
        let ignored: BTreeSet<&String> =
            kept.filter(|unit| progress(overview, unit, None, true) != Progress::Done).collect();
        for step in self.lanes.values_mut().flat_map(|lane| &mut lane.steps) {
            if let Step::Start(units) | Step::Wait(units) = step {
                units.retain(|unit| !ignored.contains(unit));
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

    pub fn wait_for(unit: &str, timeout: Duration) -> Self {
        let is_job = UnitName::parse(unit).is_some_and(|name| name.replica().is_none());
        let patience = if is_job { Duration::ZERO } else { PATIENCE_WITH_NEW_DEPENDENCIES };
        let lane = Lane { steps: [Step::Wait(vec![unit.to_owned()])].into(), patience, ..Lane::default() };
        Self::with_lanes([(String::new(), lane)].into(), BTreeSet::new(), timeout)
    }

    /// Restarts the units of each service, one at a time.
    pub fn restart(services: &BTreeMap<String, Restart>, timeout: Duration) -> Self {
        let lane = |Restart { units, stand_in }: &Restart| {
            let stand_in = stand_in.iter().map(|wanted| vec![wanted.unit.name.clone()]);
            let restarts = units.iter().cloned().map(Step::Restart);
            let steps = stand_in.clone().map(Step::Start).chain(restarts).chain(stand_in.map(Step::Stop));
            Lane { steps: steps.collect(), patience: PATIENCE_WITH_NEW_DEPENDENCIES, ..Lane::default() }
        };
        let stand_ins = services.values().flat_map(|service| &service.stand_in);
        Self::with_lanes(
            services.iter().map(|(name, service)| (name.clone(), lane(service))).collect(),
            stand_ins.filter(|wanted| !wanted.is_stored).map(|wanted| wanted.unit.name.clone()).collect(),
            timeout,
        )
    }

    /// Stops units, each service before those on which it depends.
    pub fn stop(units: impl Iterator<Item = String>, revision: Option<&Revision>, timeout: Duration) -> Self {
        let mut by_service: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for unit in units {
            by_service
                .entry(UnitName::parse(&unit).map_or("", |name| name.service).to_owned())
                .or_default()
                .push(unit);
        }
        let states = revision.map(|revision| revision.services.clone()).unwrap_or_default();
        let lanes = by_service.into_iter().map(|(name, units)| {
            let dependents =
                states.keys().filter(|other| steps::dependencies(&states, other).contains_key(&name));
            let depends_on = dependents.map(|other| (other.clone(), Condition::Ready)).collect();
            (name, Lane { steps: [Step::Stop(units)].into(), depends_on, ..Lane::default() })
        });
        Self::with_lanes(lanes.collect(), BTreeSet::new(), timeout)
    }

    fn with_lanes(lanes: BTreeMap<String, Lane>, pending: BTreeSet<String>, timeout: Duration) -> Self {
        Self {
            lanes,
            pending,
            stopping: BTreeMap::new(),
            monitor: Monitor::default(),
            timeout,
            touched: BTreeSet::new(),
        }
    }

    pub fn is_done(&self) -> bool {
        self.lanes.values().all(|lane| lane.steps.is_empty())
    }

    pub fn has_launched(&self, unit: &str) -> bool {
        !self.pending.contains(unit)
    }

    /// `overview` must include the effects of all earlier orders. After a failure, the orders in `turn` are void.
    pub fn advance(&mut self, overview: &Overview, now: Duration, turn: &mut Turn) -> Result<(), Failure> {
        let names: Vec<String> = self.lanes.keys().cloned().collect();
        for lane in self.lanes.values_mut().filter(|lane| lane.began.is_some()) {
            let is_complete = match lane.steps[0] {
                Step::Monitor => self.monitor.is_over(turn),
                _ => lane.check(overview, now, self.timeout, &self.stopping, turn)?,
            };
            if is_complete {
                lane.steps.pop_front();
                lane.began = None;
            }
        }
        self.monitor.check(overview, now, turn)?;
        for name in names {
            let lane = &self.lanes[&name];
            let Some(step) =
                lane.steps.front().filter(|_| lane.began.is_none() && self.may_begin(lane, overview))
            else {
                continue;
            };
            let orders = self.orders(&step.clone(), overview);
            self.touched.extend((!orders.is_empty() && name != REMAINING_LANE).then(|| name.clone()));
            turn.orders.extend(orders);
            self.lanes.entry(name).or_default().began = Some(now);
        }
        // Only a record that was edited by hand can have a cycle of dependencies.
        if self.lanes.values().all(|lane| lane.began.is_none()) {
            self.lanes.values_mut().for_each(|lane| lane.depends_on.clear());
        }
        Ok(())
    }

    fn may_begin(&self, lane: &Lane, overview: &Overview) -> bool {
        // The name of a service resolves once it is registered.
        let is_registered = |unit: &String| {
            let mut copies = overview.units.get(unit).into_iter().flat_map(UnitView::current);
            copies.any(|(_, copy)| !copy.state.services.is_empty())
        };
        let is_met = |(name, condition): (&String, &Condition)| match self
            .lanes
            .get(name)
            .map(|other| (other, other.steps.front()))
        {
            Some((other, Some(Step::Start(units)))) => {
                *condition == Condition::Started && other.is_new && units.iter().all(is_registered)
            }
            Some((_, Some(_))) => false,
            _ => true,
        };
        self.lanes.values().all(|other| other.stage >= lane.stage || other.steps.is_empty())
            && lane.depends_on.iter().all(is_met)
    }

    fn orders(&mut self, step: &Step, overview: &Overview) -> Vec<Order> {
        let copies = |unit: &String| overview.units.get(unit).into_iter().flat_map(|unit| &unit.copies);
        match step {
            Step::Start(units) => {
                let order = |unit: &String| {
                    if self.pending.remove(unit) {
                        return Some(Order::Launch { unit: unit.clone(), hold: false });
                    }
                    // An unhealthy database may be recovering.
                    copies(unit)
                        .any(|(_, copy)| copy.state.health == Health::Failed && !copy.state.is_unhealthy())
                        .then(|| Order::Restart(unit.clone()))
                };
                units.iter().filter_map(order).collect()
            }
            Step::Hold(unit) => {
                self.pending.remove(unit);
                vec![Order::Launch { unit: unit.clone(), hold: true }]
            }
            Step::Advance { unit, node } => vec![Order::Advance { unit: unit.clone(), node: node.clone() }],
            Step::Restart(unit) => vec![Order::Restart(unit.clone())],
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

impl Lane {
    /// Whether the first step is complete.
    fn check(
        &mut self,
        overview: &Overview,
        now: Duration,
        timeout: Duration,
        stopping: &BTreeMap<String, Vec<String>>,
        turn: &mut Turn,
    ) -> Result<bool, Failure> {
        let (units, node) = match &self.steps[0] {
            Step::Start(units) | Step::Wait(units) | Step::Stop(units) | Step::AwaitRemoval(units) => {
                (units.as_slice(), None)
            }
            Step::Advance { unit, node } => (std::slice::from_ref(unit), Some(node.as_str())),
            Step::Restart(unit) => (std::slice::from_ref(unit), None),
            Step::Hold(_) | Step::Monitor => return Ok(true),
        };
        let mut is_complete = true;
        for unit in units {
            let is_removed = matches!(self.steps[0], Step::AwaitRemoval(_));
            let state = match stopping.get(unit) {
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
                Progress::Done => {
                    self.failing.remove(unit);
                    turn.ready.extend((!stopping.contains_key(unit) && node.is_none()).then(|| unit.clone()));
                    continue;
                }
                Progress::Failed(reason) => {
                    // The scheduler tries another machine for a unit whose image is missing.
                    let patience =
                        self.patience.max(if reason.contains(NO_IMAGE) { PATIENCE } else { Duration::ZERO });
                    if now >= *self.failing.entry(unit.clone()).or_insert(now) + patience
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
            turn.waiting.push((unit.clone(), detail::cause(&reason).to_owned()));
            is_complete = false;
        }
        Ok(is_complete)
    }
}
