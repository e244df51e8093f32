//! Waiting for whole machines.

#[path = "../it/support/wait.rs"]
mod polling;

use std::time::{Duration, Instant};

pub(crate) use polling::{PATIENCE, tell_failures_at_once};

/// Shortest pause between two looks.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// Longest pause between two looks.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Polls `probe` until it returns a value; panics with `what` after `deadline`.
///
/// A look starts programs on the machine. It is followed by a pause that is twice as long, so that the looks leave the
/// processors to what is waited for.
#[track_caller]
pub(crate) fn eventually<T>(deadline: Duration, what: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    polling::eventually(deadline, what, || {
        let begin = Instant::now();
        let found = probe();
        if found.is_none() {
            std::thread::park_timeout((2 * begin.elapsed()).clamp(PAUSE_MIN, PAUSE_MAX));
        }
        found
    })
}
