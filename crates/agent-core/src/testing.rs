//! Helpers for the tests of several modules.

use std::fmt::Display;
use std::time::Duration;

use tokio::time::Instant;

/// Polling interval.
const LOOK_INTERVAL: Duration = Duration::from_millis(2);

/// Waits until `probe` returns true; panics with `what` after `patience`, measured by tokio's clock.
pub(super) async fn poll(patience: Duration, what: impl Display, mut probe: impl FnMut() -> bool) {
    let end = Instant::now() + patience;
    while !probe() {
        assert!(Instant::now() < end, "not within {patience:?}: {what}");
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}
