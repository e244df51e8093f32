//! The inputs from the command line.

use std::path::Path;

use corediscover_client::Client;

use crate::leave::ExplainError;

/// Selects how much is uninstalled, and how the agent is reached.
pub struct UninstallOptions<'a> {
    /// Whether to delete the agent's data and configuration too.
    pub purge: bool,
    /// Where a purge saves a snapshot before it deletes the last copy of a cluster's data.
    pub snapshot_directory: Option<&'a Path>,
    /// Whether to continue even if the cluster cannot spare this machine, or the agent does not respond.
    pub force: bool,
    /// Builds the agent's client. It is called only if the agent is running, and never inside a runtime.
    pub connect: &'a dyn Fn() -> anyhow::Result<Client>,
    pub explain: ExplainError,
}
