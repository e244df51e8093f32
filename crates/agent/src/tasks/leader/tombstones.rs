//! Decides when the tombstones of deleted KV entries can be removed, which is when no blocking query can
//! still need them.

use std::collections::VecDeque;
use std::time::Duration;

use corediscover_catalog::state::Command;
use tokio::time::Instant;

/// How long a tombstone is kept, measured within one leadership term (Consul's `tombstone_ttl`). Longer than
/// the longest blocking query (10 minutes plus 1/16 jitter).
const TOMBSTONE_AGE: Duration = Duration::from_mins(15);
/// Shortest time between two observations, which limits the precision of the age.
const OBSERVE_INTERVAL: Duration = Duration::from_secs(30);

/// A record of the catalog's index over time, from which the age of tombstones is derived.
#[derive(Debug, Default)]
pub(super) struct Tombstones {
    /// Oldest first; at most [`TOMBSTONE_AGE`] / [`OBSERVE_INTERVAL`] entries, plus one that is old enough.
    observed: VecDeque<(Instant, u64)>,
}

impl Tombstones {
    /// Records the catalog's index at `now`.
    pub(super) fn observe(&mut self, now: Instant, index: u64) {
        let is_early = self.observed.back().is_some_and(|(at, _)| now < *at + OBSERVE_INTERVAL);
        if !is_early {
            self.observed.push_back((now, index));
        }
        // Prune here, because `due` is not called while there are no tombstones. Only the newest expired
        // observation is needed.
        while self.observed.get(1).is_some_and(|(at, _)| *at + TOMBSTONE_AGE <= now) {
            self.observed.pop_front();
        }
    }

    /// The command that removes tombstones that are old enough, once per observation.
    pub(super) fn due(&mut self, now: Instant) -> Option<Command> {
        let (at, index) = *self.observed.front()?;
        if now < at + TOMBSTONE_AGE {
            return None;
        }
        self.observed.pop_front();
        Some(Command::KvReap { before: index + 1 })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use corediscover_catalog::state::Command;
    use tokio::time::Instant;

    use super::Tombstones;

    #[test]
    fn tombstones_are_removed_after_fifteen_minutes() {
        let start = Instant::now();
        let minute = |number: u64| start + Duration::from_mins(number);
        let mut tombstones = Tombstones::default();
        for number in 0..=14 {
            tombstones.observe(minute(number), number * 10);
            assert_eq!(tombstones.due(minute(number)), None);
        }
        tombstones.observe(minute(15), 150);
        assert_eq!(tombstones.due(minute(15)), Some(Command::KvReap { before: 1 }));
        assert_eq!(tombstones.due(minute(15)), None);
        tombstones.observe(minute(18), 180);
        assert_eq!(tombstones.due(minute(18)), Some(Command::KvReap { before: 31 }));
    }
}
