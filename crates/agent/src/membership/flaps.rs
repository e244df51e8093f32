//! Detects flapping members: those that fail and come back quickly, as with a bad cable or an overloaded
//! machine.

use std::collections::BTreeMap;
use std::time::Duration;

use corediscover_gossip::Change;
use tokio::time::Instant;

/// A member that rejoins within this time is flapping, as in Serf.
const SOON: Duration = Duration::from_mins(1);

/// The time at which each member failed, by name.
#[derive(Debug, Default)]
pub(super) struct Failures(BTreeMap<String, Instant>);

impl Failures {
    /// Records a member change and returns whether the member rejoined shortly after failing.
    pub(super) fn is_flap(&mut self, change: Change, name: &str, now: Instant) -> bool {
        match change {
            Change::Failed => {
                self.0.insert(name.to_owned(), now);
                false
            }
            Change::Joined => self.0.remove(name).is_some_and(|failed| now.duration_since(failed) < SOON),
            Change::Left | Change::Reaped => {
                self.0.remove(name);
                false
            }
            Change::Updated | Change::Leaving | Change::Suspected | Change::Cleared => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use corediscover_gossip::Change;
    use tokio::time::Instant;

    use super::Failures;

    #[test]
    fn a_member_flaps_when_it_is_back_within_a_minute() {
        let (mut failures, start) = (Failures::default(), Instant::now());
        let mut is_flap =
            |change, name, seconds| failures.is_flap(change, name, start + Duration::from_secs(seconds));
        assert!(!is_flap(Change::Joined, "web-1", 0), "a first join is not a flap");
        assert!(!is_flap(Change::Failed, "web-1", 10));
        assert!(is_flap(Change::Joined, "web-1", 60));
        assert!(!is_flap(Change::Joined, "web-1", 61), "the flap was already counted");
        assert!(!is_flap(Change::Failed, "web-1", 70));
        assert!(!is_flap(Change::Joined, "web-1", 140), "it was down for over a minute");
        assert!(!is_flap(Change::Failed, "web-1", 150));
        assert!(!is_flap(Change::Left, "web-1", 151));
        assert!(!is_flap(Change::Joined, "web-1", 152), "it left in between");
    }
}
