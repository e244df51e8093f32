//! The rules for several datacenters: which clusters may join, which rows they exchange, and how those rows are translated.

mod record;
mod report;
mod rows;
#[cfg(test)]
mod tests;
mod translate;

pub use self::record::{DATACENTERS_MAX, Record, Refusal, SERVERS_MAX, WanServer};
pub use self::report::{DatacenterView, IS_FEDERATED, PATH, Problem, ReplicationStatus, Report, ServerView};
pub use self::rows::{RemoteRow, RemoteRows};
pub use self::translate::translate_json;

/// Consul's default for `ports.serf_wan`.
pub const PORT: u16 = 8302;
