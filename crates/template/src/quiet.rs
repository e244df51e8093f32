//! Waits until changes have come to rest, so that many of them make one new file.

use std::time::{Duration, Instant};

/// How long changes are collected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wait {
    /// From the last change on.
    pub min: Duration,
    /// From the first change on, however many follow.
    pub max: Duration,
}

/// When a template runs next.
#[derive(Debug, Default)]
pub(super) struct Quiet {
    first_change: Option<Instant>,
    due: Option<Instant>,
}

impl Quiet {
    /// Something has changed; the template runs after `wait`, or now.
    pub(super) fn changed(&mut self, now: Instant, wait: Option<Wait>) {
        let first = *self.first_change.get_or_insert(now);
        self.due = Some(wait.map_or(now, |wait| (now + wait.min).min(first + wait.max)));
    }

    /// When it runs; `None` if nothing has changed.
    pub(super) fn due(&self) -> Option<Instant> {
        self.due
    }

    /// It runs.
    pub(super) fn begin(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::{Quiet, Wait};

    #[test]
    fn steady_changes_are_awaited_up_to_the_limit() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let wait = Some(Wait { min: Duration::from_millis(500), max: Duration::from_secs(2) });
        let mut quiet = Quiet::default();
        assert_eq!(quiet.due(), None);
        for (change, due) in [(0, 500), (400, 900), (1400, 1900), (1800, 2000)] {
            quiet.changed(at(change), wait);
            assert_eq!(quiet.due(), Some(at(due)), "after the change at {change} ms");
        }
        quiet.begin();
        quiet.changed(at(5000), None);
        assert_eq!(quiet.due(), Some(at(5000)));
    }
}
