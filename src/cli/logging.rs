//! Initialises logging for a command.

use corediscover_host::log::{Outputs, self};
pub(crate) use corediscover_host::log::Level;

/// Starts logging to standard error at `level` (`trace` to `error`).
///
/// # Errors
/// If logging was started before.
pub(crate) fn start(level: &str) -> anyhow::Result<Level> {
    log::start(level, &Outputs::default())
}
