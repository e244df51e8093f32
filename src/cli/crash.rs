//! The panic hook.

use std::backtrace::Backtrace;
use std::io::Write as _;
use std::panic::PanicHookInfo;

/// Prints the message, location and backtrace, then aborts.
///
/// The backtrace is captured regardless of `RUST_BACKTRACE`, because a crash on a user's machine may not be
/// reproducible. The process aborts because an agent that has lost a thread could serve wrong responses;
/// systemd then restarts it.
pub(super) fn report(panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let thread = thread.name().unwrap_or("<unnamed>");
    let place = panic.location().map_or_else(|| "an unknown location".to_owned(), ToString::to_string);
    let message = panic.payload_as_str().unwrap_or("no message");
    let version = env!("CARGO_PKG_VERSION");
    let backtrace = Backtrace::force_capture();
    let text = format!(
        "corediscover {version}: thread {thread} panicked at {place}:\n{message}\nbacktrace:\n{backtrace}\n"
    );
    // If standard error is closed, the abort signal still reveals the crash.
    drop(std::io::stderr().write_all(text.as_bytes()));
    std::process::abort();
}
