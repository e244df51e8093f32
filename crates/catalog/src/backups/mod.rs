//! Scheduled snapshots: the schedule, the servers' reports about their files, and the alarms.
//!
//! Servers write and upload the files with the crate `corediscover-backup`. All times are in seconds since 1970.

mod report;
mod settings;
mod table;
#[cfg(test)]
mod tests;

pub use self::report::Report;
pub use self::settings::{Settings, SettingsChange, Upload};
pub use self::table::{BackupCommand, Backups, Store, StoredSnapshot};

pub const PATH: &str = "/v1/operator/snapshots";

/// The allowance for slow snapshots and for differences between the servers' clocks, in seconds.
const TOLERANCE: i64 = 300;
