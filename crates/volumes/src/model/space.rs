//! The part of a disk that backups leave free for the cluster's log and for the services.

use corediscover_base::size;

const RESERVE_MIN: u64 = 1 << 30;
const RESERVE_MAX: u64 = 5 << 30;

/// The sizes of a file system, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct Space {
    pub total: u64,
    pub free: u64,
}

impl Space {
    fn reserve(self) -> u64 {
        (self.total / 10).clamp(RESERVE_MIN, RESERVE_MAX)
    }

    /// The number of bytes that backups may still use.
    pub fn room(self) -> u64 {
        self.free.saturating_sub(self.reserve())
    }

    /// A prune may use half of the reserve for a moment, or a full holder could never free any space.
    pub(crate) fn for_prune(self) -> u64 {
        self.free.saturating_sub(self.reserve() / 2)
    }

    pub(crate) fn check(self, bytes: u64) -> anyhow::Result<()> {
        let reserve = self.reserve();
        anyhow::ensure!(
            self.free.saturating_sub(bytes) >= reserve,
            "{} are free, backups leave {} free, and the next file needs {}",
            size::format(self.free),
            size::format(reserve),
            size::format(bytes)
        );
        Ok(())
    }

    /// A restore is an emergency, so it may use most of the reserve.
    pub(crate) fn check_restore(self, bytes: u64) -> anyhow::Result<()> {
        let needed = bytes.saturating_add(RESERVE_MIN / 2);
        anyhow::ensure!(
            self.free >= needed,
            "the restore needs {} on a disk with {} free",
            size::format(needed),
            size::format(self.free)
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Space;

    #[test]
    fn a_tenth_of_the_disk_stays_free_within_bounds() {
        const GIB: u64 = 1 << 30;
        for (total, reserve) in [(5, 1), (30, 3), (4000, 5)] {
            let space = Space { total: total * GIB, free: (reserve + 1) * GIB };
            assert!(space.check(GIB).is_ok() && space.check(GIB + 1).is_err(), "{total} GiB");
        }
    }
}
