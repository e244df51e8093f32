//! Initialises logging for a command.

pub(crate) use corediscover_host::log::Level;
use corediscover_host::log::{self, Outputs};

/// Starts logging to standard error at `level` (`trace` to `error`).
///
/// # Errors
/// If logging was started before.
pub(crate) fn start(level: &str) -> anyhow::Result<Level> {
    log::start(level, &Outputs::default())
}
