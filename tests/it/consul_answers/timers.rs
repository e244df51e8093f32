//! Detects a replay that was too slow to be compared with its recording.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

/// The steps that expect a timer of the agent to be still running, with their scenario and the timer's duration.
/// The first step of each range starts the timer.
const TIMERS: [(&str, RangeInclusive<usize>, Duration); 5] = [
    ("session-lock-delay", 6..=11, Duration::from_secs(3)),
    ("session-lock-delay", 16..=18, Duration::from_secs(3)),
    // A session expires after twice its TTL.
    ("session-ttl-expiry", 1..=7, Duration::from_secs(20)),
    ("session-ttl-expiry", 7..=11, Duration::from_secs(20)),
    ("check-deregister-after", 1..=6, Duration::from_mins(1)),
];

/// Whether the latest step needs a timer that may have expired by now. `starts` has the start time of each step so far.
pub(super) fn may_have_expired(scenario: &str, starts: &[Instant]) -> bool {
    TIMERS.iter().any(|(name, steps, duration)| {
        *name == scenario && steps.contains(&starts.len()) && starts[steps.start() - 1].elapsed() >= *duration
    })
}
