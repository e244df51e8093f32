//! Spreads the stateless replicas of a service again, after a machine has returned and stayed up.
//!
//! A replica moves only to a machine with at least two fewer replicas of its service. Each move therefore lowers the sum
//! of the squares of those numbers, so the moves end, and none undoes another. The load of other services plays no part.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corediscover_catalog::schedule::Schedule;
use corediscover_catalog::schedule::application::{Declaration, PREFIX, UnitName};
use corediscover_catalog::schedule::board::Board;
use corediscover_catalog::schedule::messages::Health;
use corediscover_catalog::schedule::rows::{Drain, Phase, Placement, Presence, Role, Unit};

/// How long a machine must have been in service, and an application without a command, before replicas move.
pub const DELAY: Duration = Duration::from_mins(2);
/// A move is cancelled if its new copy is not ready after this time.
const START_SECONDS_MAX: u64 = 600;
/// How long a service avoids a machine on which a moved replica has not stayed.
const BACKOFF_SECONDS: u64 = 3600;
/// The interval at which the two limits above are checked while nothing else changes.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The machines and applications that have not changed for [`DELAY`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Steady {
    pub machines: BTreeSet<String>,
    pub applications: BTreeSet<String>,
    /// Counts the intervals, so that a caller that plans only after a change also notices that time has passed.
    pub interval: u64,
}

#[derive(Debug)]
struct Record {
    content: Vec<u8>,
    since: Duration,
}

/// The leader's timers for [`Steady`]. They exist only in memory, so a new leader waits for the whole delay.
#[derive(Debug, Default)]
pub struct Steadiness {
    /// The time from which each machine has been in service.
    machines: BTreeMap<String, Duration>,
    applications: BTreeMap<String, Record>,
}

impl Steadiness {
    /// `record` returns the KV entry of an application. Every command renews its lease there, so an entry that stays
    /// the same shows that no command is running. `now` is on a monotonic clock.
    pub fn observe<'a>(
        &mut self,
        table: &Schedule,
        record: impl Fn(&str) -> Option<&'a [u8]>,
        now: Duration,
    ) -> Steady {
        let in_service = table.machines.iter().filter(|(_, machine)| {
            machine.presence == Presence::Online
                && machine.drain == Drain::Off
                && machine.report.problem.is_none()
        });
        self.machines =
            in_service.map(|(node, _)| (node.clone(), *self.machines.get(node).unwrap_or(&now))).collect();
        let names: BTreeSet<&str> = application_units(table).map(|(name, ..)| name.application).collect();
        self.applications.retain(|name, known| {
            names.contains(name.as_str()) && known.content == record(name).unwrap_or_default()
        });
        if names.is_empty() {
            return Steady::default();
        }
        for name in names {
            let new = || Record { content: record(name).unwrap_or_default().to_vec(), since: now };
            self.applications.entry(name.to_owned()).or_insert_with(new);
        }
        let machines = self.machines.iter().filter(|(_, since)| now >= **since + DELAY);
        let applications = self.applications.iter().filter(|(_, known)| now >= known.since + DELAY);
        Steady {
            machines: machines.map(|(node, _)| node.clone()).collect(),
            applications: applications.map(|(name, _)| name.clone()).collect(),
            interval: now.as_secs() / RECHECK_INTERVAL.as_secs(),
        }
    }
}

fn application_units(table: &Schedule) -> impl Iterator<Item = (UnitName<'_>, &str, &Unit)> {
    let units = table.units.range(PREFIX.to_owned()..).take_while(|(name, _)| name.starts_with(PREFIX));
    units.filter_map(|(name, unit)| Some((UnitName::parse(name)?, name.as_str(), &**unit)))
}

/// A replica that should move, with the machines that would improve the spread of its service.
pub(super) struct Candidate<'a> {
    pub(super) unit: &'a str,
    pub(super) from: &'a str,
    pub(super) targets: BTreeSet<&'a str>,
}

/// The candidates in the order of preference. There are none while any other copy is moving or stopping, which keeps
/// these moves apart from each other and from drains. `time` is in seconds since 1970.
pub(super) fn candidates<'a>(
    table: &'a Schedule,
    board: &Board<'_>,
    steady: &'a Steady,
    time: u64,
) -> Vec<Candidate<'a>> {
    let is_online = |node| table.machines.get(node).is_some_and(|one| one.presence == Presence::Online);
    let mut slots = table.placements.values().flat_map(|placement| &placement.slots);
    if steady.applications.is_empty()
        || slots.any(|(node, slot)| slot.role != Role::Current && is_online(node))
    {
        return Vec::new();
    }
    let mut services: BTreeMap<(&str, &str), Vec<(UnitName<'_>, &str)>> = BTreeMap::new();
    for (name, unit, row) in application_units(table) {
        if row.desired > Phase::Inactive
            && name.replica().is_some()
            && steady.applications.contains(name.application)
        {
            services.entry((name.application, name.service)).or_default().push((name, unit));
        }
    }
    let mut found = Vec::new();
    for replicas in services.into_values() {
        // Two versions show an update that was interrupted.
        if replicas.iter().all(|(name, _)| name.is_sibling_of(&replicas[0].0)) {
            let units: Vec<&str> = replicas.into_iter().map(|(_, unit)| unit).collect();
            found.extend(of_service(table, &units, steady, time));
        }
    }
    found.retain(|candidate| may_run_twice(table, board, candidate.unit));
    found
}

fn of_service<'a>(
    table: &'a Schedule,
    units: &[&'a str],
    steady: &'a Steady,
    time: u64,
) -> Vec<Candidate<'a>> {
    let mut by_node: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let mut avoided = BTreeSet::new();
    for unit in units {
        let Some(node) = serving_node(table, unit) else { return Vec::new() };
        by_node.entry(node).or_default().push(unit);
        let recent = table.placements[*unit]
            .moves
            .iter()
            .filter(|entry| entry.is_respread() && time < entry.time.saturating_add(BACKOFF_SECONDS));
        avoided.extend(recent.filter_map(|entry| entry.to.as_deref()).filter(|to| *to != node));
    }
    let count = |node: &str| by_node.get(node).map_or(0, Vec::len);
    let mut found = Vec::new();
    for (from, units) in by_node.iter().filter(|(_, units)| units.len() > 1) {
        let machines = steady.machines.iter().map(String::as_str);
        let targets: BTreeSet<&str> =
            machines.filter(|node| count(node) + 2 <= units.len() && !avoided.contains(node)).collect();
        // The replica that has moved least recently has the oldest token.
        let unit = units.iter().min_by_key(|unit| table.placements[**unit].slots[*from].token);
        found.extend(unit.filter(|_| !targets.is_empty()).map(|unit| Candidate { unit, from, targets }));
    }
    found.sort_by_key(|candidate| std::cmp::Reverse(count(candidate.from)));
    found
}

/// The machine of a replica that has one copy, which is up to date, ready and running.
fn serving_node<'a>(table: &'a Schedule, name: &str) -> Option<&'a str> {
    let (unit, placement) = (&table.units[name], table.placements.get(name)?);
    let node = placement.node(Role::Current).filter(|_| placement.slots.len() == 1)?;
    let machine = table.machines.get(node).filter(|machine| machine.presence == Presence::Online)?;
    let state = machine.state_of(name, &placement.slots[node])?;
    let is_serving = unit.desired == Phase::Launched
        && (state.version, state.restarts) == (unit.signed.version, unit.restarts)
        && state.health == Health::Ready
        && state.active == "active";
    is_serving.then_some(node)
}

/// Whether a second copy can start beside the first, and take over its clients without a failed request.
fn may_run_twice(table: &Schedule, board: &Board<'_>, name: &str) -> bool {
    let unit = &table.units[name];
    let (rules, declared) =
        (&unit.parsed.rules, Declaration::read(name, &unit.signed.text).unwrap_or_default());
    // The name of a replica has no version if even an update has to stop the old copy first.
    let starts_first =
        UnitName::parse(name).and_then(|name| name.replica()).is_some_and(|(version, _)| !version.is_empty());
    // The containers of release 0.4 are not drained, and clients may keep an address that is not stable.
    let keeps_clients = declared.get(Declaration::LASTING).is_some()
        && (declared.get(Declaration::STABLE).is_some() || declared.get(Declaration::NAME).is_none());
    starts_first
        && keeps_clients
        && !(rules.global || rules.exclusive || board.is_pinned(name))
        && rules.machine_of.is_empty()
        && board.followers(name).is_empty()
}

/// The state of a move in which both copies run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Handover {
    Waiting,
    /// The new copy is ready, so the old one can stop.
    Complete,
    /// The old copy stays, for this reason.
    Cancelled(&'static str),
}

/// Returns `None` unless the unit is in a move that spreads replicas.
pub(super) fn handover(table: &Schedule, name: &str, placement: &Placement, time: u64) -> Option<Handover> {
    let (new, old) = (placement.node(Role::Current)?, placement.node(Role::Outgoing)?);
    let entry = placement.moves.last().filter(|entry| entry.is_respread() && entry.from == *old)?;
    let machine = &table.machines[new];
    Some(match machine.state_of(name, &placement.slots[new]).map(|state| state.health) {
        _ if machine.presence != Presence::Online => Handover::Cancelled("it stopped responding"),
        _ if machine.drain != Drain::Off => Handover::Cancelled("it is drained"),
        Some(Health::Ready) => Handover::Complete,
        Some(Health::Failed | Health::Refused) => Handover::Cancelled("the new copy failed"),
        _ if time >= entry.time.saturating_add(START_SECONDS_MAX) => {
            Handover::Cancelled("the new copy did not become ready")
        }
        _ => Handover::Waiting,
    })
}
