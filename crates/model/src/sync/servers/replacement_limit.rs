//! Limits how fast dead servers are replaced: a fault that kills one machine after another must not be fed with new
//! ones.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::catalog::{Departure, Purpose, ServerTable, Swap};

/// Pause after a replacement: long enough to notice that the new server died at once, or that the network comes and
/// goes (gossip takes three seconds to report a machine as dead).
pub const COOL_DOWN: Duration = Duration::from_secs(10);
/// Most replacements of dead servers in one hour. Even five servers that all die once an hour are no accident:
/// something kills them, and a person has to find out what.
pub const REPLACEMENTS_PER_HOUR_MAX: usize = 6;
/// The period that [`REPLACEMENTS_PER_HOUR_MAX`] applies to.
const HOUR: Duration = Duration::from_hours(1);

/// A replacement of a dead server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replacement {
    /// The replacement as the log records it.
    pub swap: Swap,
    /// How many milliseconds ago it was, at least.
    pub age_ms: u64,
}

/// The age of each replacement in the log, measured with monotonic clocks.
///
/// The times in the log come from the wall clocks of several machines and are only shown to people, because any of
/// these clocks may be hours or years wrong. So the age of a replacement is the time for which this process has known
/// it, or the age that a leader reported. Every server reads the log and asks the leader while it follows, so that it
/// knows the ages when it becomes leader itself. If no server has known a replacement for long (all were started a
/// moment ago), it seems younger than it is: the next replacement then waits for an hour at most, and never comes too
/// early.
#[derive(Debug, Default)]
pub(super) struct ReplacementLimit {
    known: Vec<Known>,
}

/// A replacement, and its age at the time `at`.
#[derive(Debug)]
struct Known {
    swap: Swap,
    at: Duration,
    age: Duration,
}

impl Known {
    fn age(&self, now: Duration) -> Duration {
        self.age.saturating_add(now.saturating_sub(self.at))
    }
}

impl ReplacementLimit {
    /// Records new replacements in the log, and forgets those that the log no longer has.
    pub(super) fn observe(&mut self, now: Duration, table: &ServerTable) {
        self.known.retain(|known| table.history.contains(&known.swap));
        for swap in table.history.iter().filter(|swap| is_replacement(swap)) {
            if self.known.iter().all(|known| known.swap != *swap) {
                self.known.push(Known { swap: swap.clone(), at: now, age: Duration::ZERO });
            }
        }
    }

    /// The ages, for a server that has not known the replacements for as long.
    pub(super) fn tell(&self, now: Duration) -> Vec<Replacement> {
        let told = self.known.iter().map(|known| {
            let age_ms = u64::try_from(known.age(now).as_millis()).unwrap_or(u64::MAX);
            Replacement { swap: known.swap.clone(), age_ms }
        });
        told.collect()
    }

    /// Takes over the ages that a leader has just reported; false while our log lacks some of the replacements.
    pub(super) fn learn(&mut self, now: Duration, told: &[Replacement]) -> bool {
        let mut all_known = true;
        for told in told {
            let Some(known) = self.known.iter_mut().find(|known| known.swap == told.swap) else {
                all_known = false;
                continue;
            };
            let age = Duration::from_millis(told.age_ms);
            if age > known.age(now) {
                (known.at, known.age) = (now, age);
            }
        }
        all_known
    }

    /// The age of each replacement, at least.
    fn ages(&self, now: Duration) -> impl Iterator<Item = Duration> {
        self.known.iter().map(move |known| known.age(now))
    }

    /// Why the next replacement has to wait, or `None` if it may happen now.
    pub(super) fn hold(&self, now: Duration) -> Option<String> {
        if let Some(last) = self.ages(now).min().filter(|age| *age < COOL_DOWN) {
            let rest = COOL_DOWN.saturating_sub(last).as_secs() + 1;
            return Some(format!("the last replacement has just happened: the next in {rest}s"));
        }
        let recent = self.ages(now).filter(|age| *age < HOUR).count();
        (recent >= REPLACEMENTS_PER_HOUR_MAX).then(|| {
            format!(
                "{recent} servers were replaced within the last hour, as far as the servers know, which is the limit: see \
                 what kills them, or order the replacement"
            )
        })
    }
}

fn is_replacement(swap: &Swap) -> bool {
    matches!(swap.purpose, Purpose::Replace { why: Departure::Dead, .. })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{COOL_DOWN, HOUR, REPLACEMENTS_PER_HOUR_MAX, ReplacementLimit};
    use crate::catalog::{Departure, Purpose, ServerTable, Swap};

    fn swap(number: u64, at: u64) -> Swap {
        let purpose = Purpose::Replace { id: number, node: format!("n{number}"), why: Departure::Dead };
        Swap { node: format!("c{number}"), purpose, at }
    }

    fn seconds(number: u64) -> Duration {
        Duration::from_secs(number)
    }

    #[test]
    fn a_pause_follows_each_replacement_and_a_long_one_follows_many() {
        let mut pace = ReplacementLimit::default();
        let mut table = ServerTable::default();
        assert_eq!(pace.hold(seconds(0)), None);
        let mut now = seconds(100);
        for number in 0..REPLACEMENTS_PER_HOUR_MAX as u64 {
            assert_eq!(pace.hold(now), None, "replacement {number}");
            table.history.push(swap(number, 1000));
            pace.observe(now, &table);
            assert!(pace.hold(now).unwrap().contains("just happened"));
            now += COOL_DOWN;
        }
        assert!(pace.hold(now).unwrap().contains("within the last hour"));
        assert_eq!(pace.hold(seconds(100) + HOUR), None);
    }

    #[test]
    fn an_age_counts_only_time_that_the_server_measured_whatever_the_wall_clocks_say() {
        // Wall-clock times that earlier leaders wrote: years behind, about right, hours ahead and years ahead.
        for wall in [0, 1000, 1000 + 7200, u64::MAX] {
            let history = (0..REPLACEMENTS_PER_HOUR_MAX as u64).map(|number| swap(number, wall)).collect();
            let table = ServerTable { history, ..ServerTable::default() };
            let mut follower = ReplacementLimit::default();
            follower.observe(seconds(0), &table);
            let began = seconds(3599);
            let mut starter = ReplacementLimit::default();
            starter.observe(began, &table);
            for pace in [&mut follower, &mut starter] {
                pace.observe(began + COOL_DOWN / 2, &table);
            }
            let why = starter.hold(began + COOL_DOWN).unwrap();
            assert!(why.contains("within the last hour"), "wall clock {wall}: {why}");
            assert!(starter.hold(began + seconds(3599)).is_some(), "wall clock {wall}");
            assert_eq!(starter.hold(began + HOUR), None, "wall clock {wall}");
            assert!(follower.hold(began).is_some(), "wall clock {wall}");
            assert_eq!(follower.hold(HOUR), None, "wall clock {wall}: it has known for an hour");
        }
    }

    #[test]
    fn a_server_that_starts_learns_ages_from_the_leader_and_never_takes_over_a_lower_one() {
        let history = (0..REPLACEMENTS_PER_HOUR_MAX as u64).map(|number| swap(number, 1000)).collect();
        let table = ServerTable { history, ..ServerTable::default() };
        let (mut leader, mut starter) = (ReplacementLimit::default(), ReplacementLimit::default());
        leader.observe(seconds(10), &table);
        let told = leader.tell(seconds(10 + 3600 - 60));
        assert!(!starter.learn(seconds(0), &told), "its log does not have them yet");
        starter.observe(seconds(1), &table);
        assert!(starter.learn(seconds(1), &told));
        assert!(starter.hold(seconds(60)).is_some());
        assert_eq!(starter.hold(seconds(61)), None, "an hour after the last");
        assert!(starter.learn(seconds(61), &leader.tell(seconds(11))));
        assert_eq!(starter.hold(seconds(61)), None, "who knows less changes nothing");
    }

    #[test]
    fn a_new_leader_pauses_after_the_last_replacement_of_the_previous_leader() {
        let mut pace = ReplacementLimit::default();
        let table = ServerTable { history: vec![swap(1, 1000)], ..ServerTable::default() };
        pace.observe(seconds(5), &table);
        assert!(pace.hold(seconds(6)).unwrap().contains("just happened"));
        assert_eq!(pace.hold(seconds(5) + COOL_DOWN), None);
    }
}
