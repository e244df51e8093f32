//! Decides when the next backup of a set is due.

use corediscover_catalog::volume_backups::BackupSet;

/// The delay after the first failure, in seconds. It doubles up to the set's interval.
const RETRY_FIRST: i64 = 30;

/// A machine's last attempt to back up a set.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct LastAttempt {
    pub time: i64,
    pub seconds: u32,
    pub epoch: u64,
    pub requests: u64,
    /// The number of failures in a row.
    pub failures: u32,
}

impl LastAttempt {
    /// The attempt that the table remembers, with which a restarted service continues.
    pub(crate) fn recorded(set: &BackupSet, node: &str) -> Option<Self> {
        let attempt = set.last_attempt.as_ref().filter(|_| set.node == node)?;
        Some(Self {
            time: attempt.time,
            seconds: attempt.seconds,
            epoch: set.epoch,
            requests: attempt.requests,
            failures: attempt.error.is_some().into(),
        })
    }

    /// `set` may be older than the attempt.
    pub(crate) fn is_requested(&self, set: &BackupSet) -> bool {
        set.epoch >= self.epoch && set.requests > if set.epoch == self.epoch { self.requests } else { 0 }
    }

    pub(crate) fn is_due(&self, set: Option<&BackupSet>, interval_seconds: u32, now: i64) -> bool {
        let mut delay = i64::from(interval_seconds);
        if self.failures > 0 {
            delay = delay.min(RETRY_FIRST << (self.failures - 1).min(20));
        }
        // A slow backup must not keep the machine busy all the time.
        delay = delay.max(2 * i64::from(self.seconds));
        set.is_some_and(|set| set.epoch > self.epoch) || !(0..delay).contains(&(now - self.time))
    }
}

#[cfg(test)]
mod tests {
    use super::{BackupSet, LastAttempt};

    fn delay(last: LastAttempt) -> i64 {
        (0..10_000).find(|now| last.is_due(None, 900, *now)).unwrap()
    }

    #[test]
    fn failures_are_retried_sooner_and_slow_backups_later() {
        let after = |failures| delay(LastAttempt { failures, ..LastAttempt::default() });
        assert_eq!([0, 1, 2, 5, 6, 100].map(after), [900, 30, 60, 480, 900, 900]);
        assert_eq!(delay(LastAttempt { seconds: 1000, ..LastAttempt::default() }), 2000);
    }

    #[test]
    fn restore_and_a_clock_that_went_back_make_a_backup_due() {
        let last = LastAttempt { time: 1000, ..LastAttempt::default() };
        assert!(!last.is_due(Some(&BackupSet::default()), 900, 1001));
        assert!(last.is_due(Some(&BackupSet { epoch: 1, ..BackupSet::default() }), 900, 1001));
        assert!(last.is_due(None, 900, 10));
    }

    #[test]
    fn request_from_before_a_restore_is_not_served_again() {
        let last = LastAttempt { epoch: 1, requests: 1, ..LastAttempt::default() };
        let is_requested =
            |epoch, requests| last.is_requested(&BackupSet { epoch, requests, ..BackupSet::default() });
        assert!(is_requested(1, 2) && is_requested(2, 1));
        assert!(!is_requested(1, 1) && !is_requested(0, 5) && !is_requested(2, 0));
    }
}
