//! Faults of a simulated disk.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

/// The faults in effect.
#[derive(Debug, Clone, Default)]
pub(crate) struct Faults {
    /// Capacity in bytes.
    pub(crate) capacity: Option<u64>,
    /// Whether overwriting needs free space too, as on btrfs and zfs.
    pub(crate) copy_on_write: bool,
    /// Whether the next sync of a file fails.
    pub(crate) fail_sync: bool,
    /// Whether every write fails.
    pub(crate) fail_writes: bool,
    /// Whether removing files fails because it needs free space (btrfs, or a quota).
    pub(crate) full_for_removing: bool,
    /// Whether syncing folders fails because it needs free space.
    pub(crate) full_for_names: bool,
    /// Whether the free space cannot be determined.
    pub(crate) free_unknown: bool,
    /// Files that cannot be read.
    pub(crate) unreadable: BTreeSet<PathBuf>,
    /// The machine stops during the change with this number, counted from now; see `SimulatedDisk::has_stopped`.
    pub(crate) stop_in: Option<u64>,
    /// Duration of a write with its sync; the caller has to wait for it, see `SimulatedDisk::delay`.
    pub(crate) delay: Option<Range<Duration>>,
}
