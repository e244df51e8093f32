//! Aligns timer deadlines so that each timer wakes the process only once.
//!
//! Tokio groups timers that are more than `COARSE` away into buckets, at multiples of `COARSE` since the
//! start of its runtime. It wakes up twice for such a timer: at the last multiple before the deadline, to
//! move the timer to a finer bucket, and at the deadline. On an idle server these wake-ups would be most of
//! the work. So inexact delays are rounded to such a multiple, and periodic work runs on shared ticks.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, Interval, MissedTickBehavior};

/// The span of the first of the six levels in Tokio's timer wheel.
const COARSE: Duration = Duration::from_millis(64);

/// The instant just before the runtime started.
static START: Mutex<Option<Instant>> = Mutex::new(None);

/// Records the start time. Must be called immediately before a runtime is built.
pub fn begin() {
    *START.lock() = Some(Instant::now());
}

/// The deadline for a delay that starts now and may be shortened by up to `COARSE`.
pub fn end_about(pause: Duration) -> Instant {
    let now = Instant::now();
    START.lock().map_or(now + pause, |start| end_before(start, now, pause))
}

/// The latest multiple of `period` since the runtime's start, if the start was recorded.
fn last_tick(period: Duration) -> Option<Instant> {
    START.lock().map(|start| multiple_before(start, Instant::now(), period))
}

fn multiple_before(start: Instant, time: Instant, period: Duration) -> Instant {
    let surplus = time.saturating_duration_since(start).as_nanos() % period.as_nanos();
    time - u64::try_from(surplus).map_or(Duration::ZERO, Duration::from_nanos)
}

/// The next multiple of `period`, which must be `COARSE` times a power of two so that all periodic work
/// coincides.
pub fn next_tick(period: Duration) -> Instant {
    last_tick(period).unwrap_or_else(Instant::now) + period
}

/// An interval that ticks immediately, and then at each [`next_tick`].
pub fn ticks(period: Duration) -> Interval {
    let mut ticks = tokio::time::interval_at(last_tick(period).unwrap_or_else(Instant::now), period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}

/// The time from the latest tick of `period` until `now`.
pub fn since_tick(now: Instant, period: Duration) -> Duration {
    START.lock().map_or(Duration::ZERO, |start| now - multiple_before(start, now, period))
}

/// Rounds a deadline down to a multiple of [`COARSE`], unless that would leave a delay of less than `COARSE`.
fn end_before(start: Instant, now: Instant, pause: Duration) -> Instant {
    let end = now + pause;
    let multiple = multiple_before(start, end, COARSE);
    if multiple < now + COARSE { end } else { multiple }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::end_before;

    #[test]
    fn deadlines_are_aligned_but_not_much_too_early() {
        let start = Instant::now();
        for (now, pause, end) in
            [(0, 130, 128), (3, 130, 128), (128, 130, 256), (50, 500, 512), (60, 65, 125), (0, 9, 9)]
        {
            let [now, pause, end] = [now, pause, end].map(Duration::from_millis);
            assert_eq!(end_before(start, start + now, pause), start + end, "{now:?} {pause:?}");
        }
    }
}
