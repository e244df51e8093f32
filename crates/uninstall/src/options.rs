//! The inputs from the command line.

use corediscover_client::Client;

use crate::leave::ExplainError;

/// Selects how much is uninstalled, and how the agent is reached.
pub struct UninstallOptions<'a> {
    /// Whether to delete the agent's data and configuration too.
    pub purge: bool,
    /// Whether to continue even if the cluster cannot spare this machine, or the agent does not respond.
    pub force: bool,
    /// Builds the agent's client. It is called only if the agent is running, and never inside a runtime.
    pub connect: &'a dyn Fn() -> anyhow::Result<Client>,
    pub explain: ExplainError,
}
