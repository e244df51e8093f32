//! Decides which snapshots are deleted. All lists begin with the oldest snapshot.

use std::collections::BTreeSet;

use corediscover_base::size;
use corediscover_catalog::backups::{Settings, StoredSnapshot};

const DAY: i64 = 86_400;
/// Snapshots may use a tenth of the file system, and leave a tenth free, or [`RESERVE_MAX`] if that is less.
const SHARE: u64 = 10;
const RESERVE_MAX: u64 = 1 << 30;

/// The snapshots that the schedule no longer keeps. `current` always stays, even if the clock has gone backwards.
pub fn outdated<'a>(
    snapshots: &'a [StoredSnapshot],
    current: &str,
    settings: &Settings,
) -> Vec<&'a StoredSnapshot> {
    // Snapshots after the current one were taken with a wrong clock. They are counted separately, or they would displace all others.
    let end =
        snapshots.iter().position(|snapshot| snapshot.name == current).map_or(snapshots.len(), |at| at + 1);
    let (past, future) = snapshots.split_at(end);
    [past, future].into_iter().flat_map(|part| surplus(part, settings)).collect()
}

fn surplus<'a>(snapshots: &'a [StoredSnapshot], settings: &Settings) -> Vec<&'a StoredSnapshot> {
    let mut days = BTreeSet::new();
    let is_outdated = |(position, snapshot): &(usize, &StoredSnapshot)| {
        // The newest day is not complete, so it does not count.
        let is_daily = days.insert(snapshot.time.div_euclid(DAY)) && days.len() <= settings.keep_daily + 1;
        *position >= settings.keep && !is_daily
    };
    snapshots.iter().rev().enumerate().filter(is_outdated).map(|(_, snapshot)| snapshot).collect()
}

/// The sizes of a file system, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct Space {
    pub total: u64,
    pub free: u64,
}

impl Space {
    /// The oldest snapshots that must be deleted before a file of `bytes` is written. They never include the newest one.
    /// `state_bytes` is the size of the catalog, for which Raft needs room too.
    ///
    /// # Errors
    /// If the file would not fit even then. Nothing should be deleted in that case.
    pub fn make_room(
        self,
        snapshots: &[StoredSnapshot],
        bytes: u64,
        state_bytes: u64,
    ) -> Result<&[StoredSnapshot], String> {
        let (share, reserve) = (self.total / SHARE, (self.total / SHARE).min(RESERVE_MAX) + 2 * state_bytes);
        let used: u64 = snapshots.iter().map(|snapshot| snapshot.bytes).sum();
        let mut missing =
            (used + bytes).saturating_sub(share).max((reserve + bytes).saturating_sub(self.free));
        let mut count = 0;
        while missing > 0 && count + 1 < snapshots.len() {
            missing = missing.saturating_sub(snapshots[count].bytes);
            count += 1;
        }
        if missing == 0 {
            return Ok(&snapshots[..count]);
        }
        let [bytes, free, reserve, share] = [bytes, self.free, reserve, share].map(size::format);
        Err(format!(
            "the disk has no room for a snapshot of {bytes}: {free} are free, {reserve} must stay free, and snapshots may \
             use {share} in all"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::{DAY, Settings, Space, StoredSnapshot, outdated};

    fn snapshot(time: i64) -> StoredSnapshot {
        StoredSnapshot { time, index: 1, name: time.to_string(), bytes: 10 }
    }

    fn kept_after(times: impl Iterator<Item = i64>) -> Vec<i64> {
        let mut kept = Vec::new();
        for time in times {
            kept.push(snapshot(time));
            kept.sort();
            let old: Vec<_> =
                outdated(&kept, &time.to_string(), &Settings::default()).into_iter().cloned().collect();
            kept.retain(|snapshot| !old.contains(snapshot));
        }
        kept.iter().map(|snapshot| snapshot.time / 3600).collect()
    }

    #[test]
    fn keeps_hourly_snapshots_for_a_day_and_daily_ones_for_a_week() {
        let expected: Vec<i64> = (22..29).map(|day| day * 24 + 23).chain(29 * 24..30 * 24).collect();
        assert_eq!(kept_after((0..30 * 24).map(|hour| hour * 3600)), expected);
    }

    #[test]
    fn jump_of_the_clock_deletes_neither_the_history_nor_the_new_snapshot() {
        let day = || (24..48).map(|hour| hour * 3600);
        assert_eq!(kept_after(day().chain([9999 * DAY])).len(), 24);
        assert_eq!(kept_after(day().chain([3600, 7200]))[..3], [1, 2, 24]);
    }

    #[test]
    fn oldest_snapshots_make_room_but_the_newest_stays() {
        let snapshots = [1, 2, 3].map(snapshot);
        let deleted = |total, free| Space { total, free }.make_room(&snapshots, 10, 5).map(<[_]>::len).ok();
        assert_eq!([400, 399, 200, 199].map(|total| deleted(total, 150)), [Some(0), Some(1), Some(2), None]);
        assert_eq!([120, 119, 100, 99].map(|free| deleted(1000, free)), [Some(0), Some(1), Some(2), None]);
    }
}
