//! The rows and reports that datacenters exchange, and the translation of their addresses.

mod report;
mod rows;
#[cfg(test)]
mod tests;
mod translate;

pub use self::report::{DatacenterView, IS_FEDERATED, PATH, Problem, ReplicationStatus, Report, ServerView};
pub use self::rows::{RemoteRow, RemoteRows};
pub use self::translate::translate_json;

/// Consul's default for `ports.serf_wan`.
pub const PORT: u16 = 8302;
