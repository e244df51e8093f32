//! Tests failure detection under load: dead machines are detected in time, and slow machines are not declared
//! dead.
//!
//! By default each test is short, and checks only the outcome in its name. `make soak` runs longer versions, one
//! at a time, that also enforce the time limits. tests/README.md lists those limits.

mod crowd;
mod deaths;
mod paused_follower;
mod starvation;

use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::support::soak::{at_most, is_on};

/// Interval at which the test machine's own delays are measured.
const PULSE: Duration = Duration::from_millis(20);
/// Longest normal time for a wake-up and a disk sync. Any excess counts as a stall of the test machine.
const PULSE_LATE: Duration = Duration::from_millis(20);
/// Largest fraction of a measurement that may be subtracted for stalls of the test machine. With more, the
/// result would be meaningless.
const LOST_MAX: f64 = 0.2;

/// A clock that stops while the test machine is overloaded, so that only the cluster's own delays are measured.
struct FairClock {
    stop: Arc<AtomicBool>,
    /// Milliseconds lost to stalls since the start.
    lost: Arc<AtomicU64>,
}

impl FairClock {
    fn start() -> Self {
        let (stop, lost) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let mut file = tempfile::tempfile().unwrap();
        let (stopped, counter) = (Arc::clone(&stop), Arc::clone(&lost));
        std::thread::spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                let began = Instant::now();
                std::thread::park_timeout(PULSE);
                file.write_all(b".").unwrap();
                file.sync_data().unwrap();
                let late = began.elapsed().saturating_sub(PULSE + PULSE_LATE);
                counter.fetch_add(u64::try_from(late.as_millis()).unwrap(), Ordering::Relaxed);
            }
        });
        Self { stop, lost }
    }

    /// The time lost to stalls so far.
    fn lost(&self) -> Duration {
        Duration::from_millis(self.lost.load(Ordering::Relaxed))
    }
}

impl Drop for FairClock {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// A measured duration, and the part of it that was lost to stalls of the test machine.
#[derive(Debug, Clone, Copy)]
struct Measured {
    raw: Duration,
    lost: Duration,
}

impl Measured {
    /// Creates a measurement. `before` is the value of `clock.lost()` when the measurement began.
    fn new(raw: Duration, clock: &FairClock, before: Duration) -> Self {
        Self { raw, lost: clock.lost().saturating_sub(before).min(raw) }
    }

    fn fair(self) -> Duration {
        self.raw.saturating_sub(self.lost)
    }
}

/// In a soak run, fails unless 99% of the samples are within `bound`. With fewer than a hundred samples, one
/// may exceed it, because the test machine may cause a single delay.
#[track_caller]
fn assert_99_of_100_within(bound: Duration, what: &str, times: &[Measured]) {
    let allowed = (times.len() / 100).max(1);
    let sorted = |of: fn(Measured) -> Duration| {
        let mut sorted: Vec<Duration> = times.iter().copied().map(of).collect();
        sorted.sort();
        sorted
    };
    let counted = |sorted: &[Duration]| sorted[sorted.len() - 1 - allowed];
    let (fair, raw) = (sorted(Measured::fair), sorted(|time| time.raw));
    let lost: Duration = times.iter().map(|time| time.lost).sum();
    let measured: Duration = raw.iter().sum();
    let text = format!(
        "{what}, {} samples: median {:.2?}, all but {allowed} within {:.2?} ({:.2?} including stalls), \
         worst {:.2?}; {lost:.2?} of {measured:.2?} were stalls",
        times.len(),
        fair[fair.len() / 2],
        counted(&fair),
        counted(&raw),
        fair[fair.len() - 1],
    );
    assert_not_too_busy(lost, measured, &text);
    at_most(&text, counted(&fair), bound);
    print_uncaptured(&text);
}

/// In a soak run, fails if the test machine was too overloaded for the measurement to be valid.
#[track_caller]
fn assert_not_too_busy(lost: Duration, measured: Duration, text: &str) {
    let judged = !is_on() || lost <= measured.mul_f64(LOST_MAX);
    assert!(judged, "the test machine was too busy for a valid measurement: {text}");
}

/// Prints a result, which `cargo test -- --nocapture` and `make soak` show.
#[allow(clippy::print_stdout, reason = "soak runs print their results")]
fn print_uncaptured(text: &str) {
    println!("{text}");
}
