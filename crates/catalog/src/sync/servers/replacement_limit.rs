//! Rate-limits the replacement of dead servers, so that a fault that kills one server after another does not
//! use up the remaining machines.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::state::{Departure, Purpose, ServerTable, Swap};

/// The delay after a replacement. It is long enough to notice that the new server died immediately, or that
/// the network is flapping (gossip takes three seconds to report a machine as dead).
pub const COOL_DOWN: Duration = Duration::from_secs(10);
/// Maximum number of replacements of dead servers per hour. Even with five servers, losing all of them within
/// an hour points to a systematic cause that an operator has to investigate.
pub const REPLACEMENTS_PER_HOUR_MAX: usize = 6;
/// The period that [`REPLACEMENTS_PER_HOUR_MAX`] applies to.
const HOUR: Duration = Duration::from_hours(1);

/// A replacement of a dead server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replacement {
    /// The replacement as the log records it.
    pub swap: Swap,
    /// A lower bound on its age, in milliseconds.
    pub age_ms: u64,
}

/// The age of each replacement in the log, measured with monotonic clocks.
///
/// The timestamps in the log come from the wall clocks of several machines, any of which may be off by hours
/// or years, so they are only used for display. A replacement's age is instead the time since this process
/// first saw it, or the age that a leader reported. Followers read the log and query the leader, so they have
/// the ages when they become leader. If all servers were just restarted, a replacement seems younger than it
/// is. The next replacement is then delayed by at most an hour, and never happens too early.
#[derive(Debug, Default)]
pub(super) struct ReplacementLimit {
    known: Vec<TrackedReplacement>,
}

/// A replacement, and its age at the time `at`.
#[derive(Debug)]
struct TrackedReplacement {
    swap: Swap,
    at: Duration,
    age: Duration,
}

impl TrackedReplacement {
    fn age(&self, now: Duration) -> Duration {
        self.age.saturating_add(now.saturating_sub(self.at))
    }
}

impl ReplacementLimit {
    /// Records new replacements from the server table, and drops those that have left its history.
    pub(super) fn observe(&mut self, now: Duration, table: &ServerTable) {
        self.known.retain(|known| table.history.contains(&known.swap));
        for swap in table.history.iter().filter(|swap| is_replacement(swap)) {
            if self.known.iter().all(|known| known.swap != *swap) {
                self.known.push(TrackedReplacement { swap: swap.clone(), at: now, age: Duration::ZERO });
            }
        }
    }

    /// The replacements with their current ages, for a server that first saw them later and so underestimates
    /// their ages.
    pub(super) fn report(&self, now: Duration) -> Vec<Replacement> {
        let reported = self.known.iter().map(|known| {
            let age_ms = u64::try_from(known.age(now).as_millis()).unwrap_or(u64::MAX);
            Replacement { swap: known.swap.clone(), age_ms }
        });
        reported.collect()
    }

    /// Adopts the ages that a leader has just reported. Returns false if the local log lacks some of the
    /// replacements.
    pub(super) fn learn(&mut self, now: Duration, reported: &[Replacement]) -> bool {
        let mut all_known = true;
        for reported in reported {
            let Some(known) = self.known.iter_mut().find(|known| known.swap == reported.swap) else {
                all_known = false;
                continue;
            };
            let age = Duration::from_millis(reported.age_ms);
            if age > known.age(now) {
                (known.at, known.age) = (now, age);
            }
        }
        all_known
    }

    /// A lower bound on the age of each replacement.
    fn ages(&self, now: Duration) -> impl Iterator<Item = Duration> {
        self.known.iter().map(move |known| known.age(now))
    }

    /// Why the next replacement has to wait, or `None` if it may happen now.
    pub(super) fn hold(&self, now: Duration) -> Option<String> {
        if let Some(last) = self.ages(now).min().filter(|age| *age < COOL_DOWN) {
            let rest = COOL_DOWN.saturating_sub(last).as_secs() + 1;
            return Some(format!(
                "the last replacement has just happened; the next one is allowed in {rest}s"
            ));
        }
        let recent = self.ages(now).filter(|age| *age < HOUR).count();
        (recent >= REPLACEMENTS_PER_HOUR_MAX).then(|| {
            format!(
                "the hourly limit on automatic replacements is reached ({recent} counted in the last hour). \
                 Find out why servers keep failing, or request the replacement manually"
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
    use crate::state::{Departure, Purpose, ServerTable, Swap};

    fn swap(number: u64, at: u64) -> Swap {
        let purpose = Purpose::Replace { id: number, node: format!("n{number}"), why: Departure::Dead };
        Swap { node: format!("c{number}"), purpose, at }
    }

    fn seconds(number: u64) -> Duration {
        Duration::from_secs(number)
    }

    #[test]
    fn each_replacement_starts_a_cool_down_and_many_hit_the_hourly_limit() {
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
        assert!(pace.hold(now).unwrap().contains("in the last hour"));
        assert_eq!(pace.hold(seconds(100) + HOUR), None);
    }

    #[test]
    fn replacement_ages_ignore_wall_clock_timestamps() {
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
            assert!(why.contains("in the last hour"), "wall clock {wall}: {why}");
            assert!(starter.hold(began + seconds(3599)).is_some(), "wall clock {wall}");
            assert_eq!(starter.hold(began + HOUR), None, "wall clock {wall}");
            assert!(follower.hold(began).is_some(), "wall clock {wall}");
            assert_eq!(follower.hold(HOUR), None, "wall clock {wall}: the follower saw them an hour ago");
        }
    }

    #[test]
    fn new_server_adopts_ages_from_the_leader_but_never_lower_ones() {
        let history = (0..REPLACEMENTS_PER_HOUR_MAX as u64).map(|number| swap(number, 1000)).collect();
        let table = ServerTable { history, ..ServerTable::default() };
        let (mut leader, mut starter) = (ReplacementLimit::default(), ReplacementLimit::default());
        leader.observe(seconds(10), &table);
        let reported = leader.report(seconds(10 + 3600 - 60));
        assert!(!starter.learn(seconds(0), &reported), "its log does not have them yet");
        starter.observe(seconds(1), &table);
        assert!(starter.learn(seconds(1), &reported));
        assert!(starter.hold(seconds(60)).is_some());
        assert_eq!(starter.hold(seconds(61)), None, "an hour has passed since the last replacement");
        assert!(starter.learn(seconds(61), &leader.report(seconds(11))));
        assert_eq!(starter.hold(seconds(61)), None, "a lower reported age is ignored");
    }

    #[test]
    fn new_leader_honors_the_previous_leaders_cool_down() {
        let mut pace = ReplacementLimit::default();
        let table = ServerTable { history: vec![swap(1, 1000)], ..ServerTable::default() };
        pace.observe(seconds(5), &table);
        assert!(pace.hold(seconds(6)).unwrap().contains("just happened"));
        assert_eq!(pace.hold(seconds(5) + COOL_DOWN), None);
    }
}
