//! Faults of a simulated disk.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

/// The faults in effect.
#[derive(Debug, Clone, Default)]
pub struct Faults {
    /// Capacity in bytes.
    pub capacity: Option<u64>,
    /// Whether overwriting needs free space too, as on btrfs and zfs.
    pub copy_on_write: bool,
    /// Whether the next sync of a file fails.
    pub fail_sync: bool,
    /// Whether every write fails.
    pub fail_writes: bool,
    /// Whether removing files fails because it needs free space (btrfs, or a quota).
    pub full_for_removing: bool,
    /// Whether syncing directories fails because it needs free space.
    pub full_for_names: bool,
    /// Whether the free space cannot be determined.
    pub free_unknown: bool,
    /// Files that cannot be read.
    pub unreadable: BTreeSet<PathBuf>,
    /// Halts the machine during the nth change from now; see `SimulatedDisk::has_stopped`.
    pub stop_in: Option<u64>,
    /// Duration of a write and its sync. The caller must sleep for it; see `SimulatedDisk::delay`.
    pub delay: Option<Range<Duration>>,
}
