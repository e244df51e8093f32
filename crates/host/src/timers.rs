//! Ends of pauses at which the process wakes up only once.
//!
//! Tokio sorts timers that are further away than [`COARSE`] by multiples of it since the start of its runtime. It wakes up at the
//! last multiple before their end, to sort them anew, and again at the end. On an idle server, that would be most of its work. Where a
//! pause need not have an exact length, it ends at such a multiple, together with others. Periodic work has common ticks.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, Interval, MissedTickBehavior};

/// The length of the first of Tokio's six wheels of timers.
const COARSE: Duration = Duration::from_millis(64);

/// Just before the start of the runtime.
static START: Mutex<Option<Instant>> = Mutex::new(None);

/// Has to be called immediately before a runtime is built.
pub fn begin() {
    *START.lock() = Some(Instant::now());
}

/// The end of a pause that begins now and may be up to [`COARSE`] shorter.
pub fn end_about(pause: Duration) -> Instant {
    let now = Instant::now();
    START.lock().map_or(now + pause, |start| end_before(start, now, pause))
}

/// The latest multiple of `period` since the start, if the runtime has a known one.
fn last_tick(period: Duration) -> Option<Instant> {
    START.lock().map(|start| multiple_before(start, Instant::now(), period))
}

fn multiple_before(start: Instant, time: Instant, period: Duration) -> Instant {
    let surplus = time.saturating_duration_since(start).as_nanos() % period.as_nanos();
    time - u64::try_from(surplus).map_or(Duration::ZERO, Duration::from_nanos)
}

/// The next multiple of `period`, which is [`COARSE`] times a power of two. So all periodic work is done at the same moments.
pub fn next_tick(period: Duration) -> Instant {
    last_tick(period).unwrap_or_else(Instant::now) + period
}

/// Ticks at once, and then as [`next_tick`].
pub fn ticks(period: Duration) -> Interval {
    let mut ticks = tokio::time::interval_at(last_tick(period).unwrap_or_else(Instant::now), period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}

/// How long before `now` the latest tick of such a period was.
pub fn since_tick(now: Instant, period: Duration) -> Duration {
    START.lock().map_or(Duration::ZERO, |start| now - multiple_before(start, now, period))
}

/// The last multiple before the end of a pause, unless that leaves hardly anything of it.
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
    fn pauses_end_together_and_not_much_too_early() {
        let start = Instant::now();
        for (now, pause, end) in
            [(0, 130, 128), (3, 130, 128), (128, 130, 256), (50, 500, 512), (60, 65, 125), (0, 9, 9)]
        {
            let [now, pause, end] = [now, pause, end].map(Duration::from_millis);
            assert_eq!(end_before(start, start + now, pause), start + end, "{now:?} {pause:?}");
        }
    }
}
