//! The quiescence timer, which batches a burst of changes into a single render.

use std::time::{Duration, Instant};

/// How long to wait for changes to settle before rendering.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wait {
    /// The delay after the most recent change.
    pub min: Duration,
    /// The maximum delay after the first change, however many follow.
    pub max: Duration,
}

/// Tracks when a template is due to render.
#[derive(Debug, Default)]
pub(super) struct QuiescenceTimer {
    first_change: Option<Instant>,
    due: Option<Instant>,
}

impl QuiescenceTimer {
    /// Records a change. The template is due after `wait`, or immediately if there is none.
    pub(super) fn changed(&mut self, now: Instant, wait: Option<Wait>) {
        let first = *self.first_change.get_or_insert(now);
        self.due = Some(wait.map_or(now, |wait| (now + wait.min).min(first + wait.max)));
    }

    /// When the template is due; `None` if nothing has changed.
    pub(super) fn due(&self) -> Option<Instant> {
        self.due
    }

    /// Resets the timer when a render starts.
    pub(super) fn begin(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::{QuiescenceTimer, Wait};

    #[test]
    fn continuous_changes_delay_rendering_at_most_until_max() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let wait = Some(Wait { min: Duration::from_millis(500), max: Duration::from_secs(2) });
        let mut quiet = QuiescenceTimer::default();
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
