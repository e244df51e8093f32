//! The backups of applications' volumes: what the units ask for, which backups exist, and the alarms.
//!
//! The machines take and hold the backups with the crate `corediscover-volumes`. A backup exists once this table lists it.
//! All times are in seconds since 1970.

mod access;
mod command;
mod policy;
mod report;
mod retention;
mod table;
#[cfg(test)]
mod tests;

pub use self::access::{Access, AccessQuery, Peer};
pub use self::command::{Origin, SetChange, VolumeCommand};
pub use self::policy::{DeclaredSet, Policy, RECIPE_FILE, Recipe, RecipeMount, SetName, part_name};
pub use self::report::{Report, SetReport};
pub use self::table::{
    Attempt, Backup, BackupSet, Machine, Part, Place, Repository, RepositoryProblem, StoredCopy,
    VolumeBackups,
};

pub const PATH: &str = "/v1/operator/volume-backups";
pub const ACCESS_PATH: &str = "/v1/operator/volume-backups/access";
/// The global unit that takes and holds the backups. The first deployment with data submits it.
pub const UNIT: &str = "app-backups.service";
/// Each machine's directory for its repositories and its staged copies.
pub const STATE_DIRECTORY: &str = "/var/lib/corediscover-backups";
/// The TCP port on which a machine serves its repositories to the other machines.
pub const PORT: u16 = 8304;
/// The number of other machines that get a copy of each backup.
pub const HOLDERS: usize = 2;

/// The protocol version that added unchanged attempts, the backups before updates, and diverged copies.
pub const EXTENDED_PROTOCOL: u32 = 16;

/// The allowance for slow backups and for differences between the machines' clocks, in seconds.
const TOLERANCE: i64 = 300;
