//! Builds an agent from its settings, applies changed settings while it runs, and resets its data directory.

mod acl_tasks;
pub(crate) mod assembly;
pub(crate) mod consul_data;
pub(crate) mod data_reset;
pub(crate) mod preflight;
pub(crate) mod reload;
pub(crate) mod start;
