//! Polling with longer intervals, for probes that run commands on simulated machines.

#[path = "../it/support/wait.rs"]
mod polling;

use std::time::{Duration, Instant};

pub(crate) use polling::{TIMEOUT, print_panics_at_once};

/// Minimum delay between two probes.
const DELAY_MIN: Duration = Duration::from_millis(100);
/// Maximum delay between two probes.
const DELAY_MAX: Duration = Duration::from_secs(1);

/// Polls `probe` until it returns a value; panics with `what` after `deadline`.
///
/// A probe starts processes on the machine. The delay after it is twice the probe's duration, so that polling
/// leaves CPU time for the work being awaited.
#[track_caller]
pub(crate) fn eventually<T>(deadline: Duration, what: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    polling::eventually(deadline, what, || {
        let begin = Instant::now();
        let found = probe();
        if found.is_none() {
            std::thread::park_timeout((2 * begin.elapsed()).clamp(DELAY_MIN, DELAY_MAX));
        }
        found
    })
}

/// Polls `probe` until it succeeds; panics with its last error after `deadline`.
#[track_caller]
pub(crate) fn until_ok<T>(deadline: Duration, mut probe: impl FnMut() -> Result<T, String>) -> T {
    let begin = Instant::now();
    let last = eventually(Duration::MAX, "the probe succeeds", || {
        Some(probe()).filter(|result| result.is_ok() || begin.elapsed() >= deadline)
    });
    match last {
        Ok(value) => value,
        Err(error) => panic!("not within {deadline:?}: {error}"),
    }
}
