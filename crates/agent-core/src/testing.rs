//! Helpers for the tests of several crates.

use std::fmt::Display;
use std::time::Duration;

use tokio::time::Instant;

/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Waits until `probe` returns true; panics with `what` after `timeout`, measured by tokio's clock.
pub async fn poll(timeout: Duration, what: impl Display, mut probe: impl FnMut() -> bool) {
    let end = Instant::now() + timeout;
    while !probe() {
        assert!(Instant::now() < end, "not within {timeout:?}: {what}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
