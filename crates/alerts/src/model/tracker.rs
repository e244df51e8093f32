//! Decides when a problem has lasted long enough to be reported, and when it has ended.
//!
//! A problem collects time while it is present, and loses it four times more slowly while it is absent. So a service
//! that keeps crashing is reported although it never fails for a whole delay, and a rare hiccup is not. A reported problem
//! ends once it has been absent for a whole delay. A new leader begins both counts again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corediscover_base::count::counted;
use corediscover_catalog::alerts::{Alerts, Event, Kind, Problem, Transition};
use corediscover_catalog::schedule::overview::Alarm;

use super::identity::subject;
use super::survey::{Observation, Observations, Urgency, problem};

/// The number of open problems of each kind. The limit is for each kind, so that a storm of failing services cannot
/// hide a dead machine. One more problem stands for all that exceed it.
pub const OPEN_MAX: usize = 100;
const DECAY_DIVISOR: u32 = 4;
/// The multiples of the delay for [`Urgency::Starting`] and [`Urgency::Changing`].
const STARTING_FACTOR: u32 = 5;
const CHANGING_FACTOR: u32 = 15;

/// A problem that has been seen, and not reported yet.
#[derive(Debug)]
struct Suspect {
    since: i64,
    collected: Duration,
    absent_for: Duration,
}

/// The time of a survey.
#[derive(Debug, Clone, Copy)]
pub struct Tick {
    pub now: i64,
    /// The monotonic time since the previous survey.
    pub elapsed: Duration,
    pub delay: Duration,
}

#[derive(Debug, Default)]
pub struct Tracker {
    suspects: BTreeMap<String, Suspect>,
    /// The time for which each open problem has been absent.
    recoveries: BTreeMap<String, Duration>,
}

impl Tracker {
    /// Returns the events that are due. They are returned again until the table has them.
    pub fn step(&mut self, table: &Alerts, found: &Observations, tick: Tick) -> Vec<Event> {
        let mut room = BTreeMap::<Kind, usize>::new();
        for open in table.open.values().filter(|open| open.id != overflow_id(open.kind)) {
            let left = room.entry(open.kind).or_insert(OPEN_MAX);
            *left = left.saturating_sub(1);
        }
        let (mut started, mut excess) = (Vec::new(), BTreeMap::<Kind, usize>::new());
        for due in self.due(table, found, tick) {
            match room.entry(due.kind).or_insert(OPEN_MAX) {
                0 => *excess.entry(due.kind).or_default() += 1,
                left => {
                    *left -= 1;
                    started.push(due);
                }
            }
        }
        let overflows: Vec<Problem> =
            excess.into_iter().map(|(kind, count)| overflow(kind, count, tick.now)).collect();
        let present = found.keys().chain(overflows.iter().map(|problem| &problem.id));
        let resolved = self.resolved(table, &present.map(|id| subject(id)).collect(), tick);
        started.extend(overflows.iter().filter(|problem| !table.open.contains_key(&problem.id)).cloned());
        let event = |transition, time| move |problem| Event { transition, time, problem };
        let started = started.into_iter().map(event(Transition::Started, tick.now));
        let last_seen = tick.now - tick.delay.as_secs().cast_signed();
        started.chain(resolved.into_iter().map(event(Transition::Resolved, last_seen))).collect()
    }

    /// The problems that have lasted long enough, and are not open.
    fn due(&mut self, table: &Alerts, found: &Observations, tick: Tick) -> Vec<Problem> {
        self.suspects.retain(|id, suspect| {
            if found.get(id).is_none_or(|one| one.urgency == Urgency::Explained) {
                suspect.absent_for += tick.elapsed;
                suspect.collected = suspect.collected.saturating_sub(tick.elapsed / DECAY_DIVISOR);
                if suspect.collected.is_zero() {
                    return false;
                }
            }
            suspect.absent_for < tick.delay && !table.open.contains_key(id)
        });
        let mut due = Vec::new();
        for Observation { problem, urgency } in
            found.values().filter(|one| !table.open.contains_key(&one.problem.id))
        {
            let factor = match urgency {
                Urgency::Normal => 1,
                Urgency::Starting => STARTING_FACTOR,
                Urgency::Changing => CHANGING_FACTOR,
                Urgency::Explained => continue,
            };
            let Some(suspect) = self.suspects.get_mut(&problem.id) else {
                // It may have begun just now, so the time since the previous survey does not count.
                let first =
                    Suspect { since: tick.now, collected: Duration::ZERO, absent_for: Duration::ZERO };
                self.suspects.insert(problem.id.clone(), first);
                continue;
            };
            suspect.absent_for = Duration::ZERO;
            suspect.collected = tick.delay.min(suspect.collected + tick.elapsed / factor);
            if suspect.collected == tick.delay {
                due.push(Problem { since: suspect.since, ..problem.clone() });
            }
        }
        due
    }

    /// The open problems whose subjects have been absent for long enough.
    fn resolved(&mut self, table: &Alerts, present: &BTreeSet<&str>, tick: Tick) -> Vec<Problem> {
        let absent = table.open.keys().filter(|id| !present.contains(subject(id)));
        let time = |id: &String| self.recoveries.get(id).map_or(Duration::ZERO, |time| *time + tick.elapsed);
        self.recoveries = absent.map(|id| (id.clone(), time(id))).collect();
        let ended = self.recoveries.iter().filter(|(_, time)| **time >= tick.delay);
        ended.filter_map(|(id, _)| table.open.get(id).map(|open| Problem::clone(open))).collect()
    }
}

fn kind_name(kind: Kind) -> String {
    format!("{kind:?}").to_lowercase()
}

fn overflow_id(kind: Kind) -> String {
    format!("more/{}", kind_name(kind))
}

fn overflow(kind: Kind, count: usize, now: i64) -> Problem {
    let alarm = Alarm {
        message: format!("the cluster has {}", counted(count, &format!("more {} problem", kind_name(kind)))),
        cause: format!("at most {OPEN_MAX} problems of one kind are reported individually"),
        fix: "corediscover status".to_owned(),
    };
    problem(kind, &overflow_id(kind), &alarm, now)
}
