//! Waiting with a timeout.

use std::io::Write as _;
use std::sync::Once;
use std::time::{Duration, Instant};

/// Timeout for one step of a test, long enough for a heavily loaded machine.
pub(crate) const TIMEOUT: Duration = Duration::from_mins(2);
/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The interval grows to this during a long wait, because many probes start a process.
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(100);

/// Polls `probe` until it returns a value; panics with `what` after `deadline`.
#[track_caller]
pub(crate) fn eventually<T>(deadline: Duration, what: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    let begin = Instant::now();
    loop {
        if let Some(value) = probe() {
            return value;
        }
        assert!(begin.elapsed() < deadline, "not within {deadline:?}: {what}");
        std::thread::park_timeout((begin.elapsed() / 10).clamp(POLL_INTERVAL, POLL_INTERVAL_MAX));
    }
}

/// Prints panics even if `cargo test` captures output, so that they are visible if the run is interrupted.
pub(crate) fn print_panics_at_once() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let usual = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            let test = std::thread::current().name().unwrap_or("a thread").to_owned();
            let line = format!("{test}: {panic}").replace('\n', " ");
            // There is no other place to report that this failed.
            drop(writeln!(std::io::stderr().lock(), "{line}"));
            usual(panic);
        }));
    });
}
