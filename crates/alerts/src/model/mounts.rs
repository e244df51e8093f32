//! Selects the file systems that can fill up, and those that are nearly full.

use std::collections::BTreeMap;

use corediscover_catalog::alerts::DiskUsage;

/// Network file systems are not listed, because a request to a dead server would never return.
const LOCAL_TYPES: [&str; 8] = ["ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "bcachefs"];
pub const REPORTED_MAX: usize = 16;
const PATH_BYTES_MAX: usize = 200;
/// A reported disk must fall this many percentage points below the threshold, so that it does not flap around it.
const HYSTERESIS: u8 = 2;

/// The mount points of the writable local file systems in `/proc/self/mountinfo`, with the shortest first for each.
///
/// The agent's unit makes most mounts read-only for the agent, so only the options of the superblock count.
pub fn local_file_systems(mountinfo: &str) -> Vec<Vec<String>> {
    let mut devices = BTreeMap::<&str, Vec<String>>::new();
    for (mount, superblock) in mountinfo.lines().filter_map(|line| line.split_once(" - ")) {
        let (mount, superblock): (Vec<&str>, Vec<&str>) =
            (mount.split(' ').collect(), superblock.split(' ').collect());
        if let ([_, _, device, _, path, ..], [kind, _, options, ..]) = (&mount[..], &superblock[..])
            && LOCAL_TYPES.contains(kind)
            && options.split(',').next() == Some("rw")
        {
            let escapes = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
            let path =
                escapes.iter().fold((*path).to_owned(), |path, (code, plain)| path.replace(code, plain));
            devices.entry(device).or_default().push(path);
        }
    }
    for paths in devices.values_mut() {
        paths.sort_by_key(String::len);
    }
    devices.into_values().collect()
}

/// The used share as `df` computes it: rounded up, and without the part that is reserved for root.
pub fn percent(used: u64, available: u64) -> u8 {
    let total = u128::from(used) + u128::from(available);
    if total == 0 { 0 } else { u8::try_from((u128::from(used) * 100).div_ceil(total)).unwrap_or(100) }
}

/// The disks to report, given those that are reported now.
pub fn nearly_full(mut disks: Vec<DiskUsage>, threshold: u8, reported: &[DiskUsage]) -> Vec<DiskUsage> {
    disks.retain_mut(|disk| {
        disk.mount_point = super::line(&disk.mount_point, PATH_BYTES_MAX);
        let is_reported = reported.iter().any(|old| old.mount_point == disk.mount_point);
        disk.percent().saturating_add(if is_reported { HYSTERESIS } else { 0 }) >= threshold
    });
    disks.sort_by(|a, b| a.mount_point.cmp(&b.mount_point));
    disks.truncate(REPORTED_MAX);
    disks
}

#[cfg(test)]
mod tests {
    use super::{DiskUsage, local_file_systems, nearly_full, percent};

    #[test]
    fn each_writable_local_file_system_is_listed_once() {
        let mountinfo = "\
            31 1 8:1 /var/lib/x /var/lib/x rw - ext4 /dev/sda1 rw\n\
            30 1 8:1 / / ro,relatime shared:1 - ext4 /dev/sda1 rw,errors=remount-ro\n\
            32 30 8:3 / /usr ro - ext4 /dev/sda3 ro\n\
            33 30 0:5 / /mnt/nas rw - nfs4 nas:/ rw\n\
            34 30 8:16 / /mnt/my\\040data ro - xfs /dev/sdb rw\n";
        assert_eq!(local_file_systems(mountinfo), [vec!["/", "/var/lib/x"], vec!["/mnt/my data"]]);
    }

    #[test]
    fn usage_is_rounded_up_and_a_file_system_without_inodes_has_none() {
        assert_eq!([percent(891, 109), percent(0, 0), percent(u64::MAX, 0)], [90, 0, 100]);
    }

    #[test]
    fn reported_disk_must_fall_clearly_below_the_threshold() {
        let disk =
            |space_percent| vec![DiskUsage { mount_point: "/".to_owned(), space_percent, inode_percent: 1 }];
        let mut reported = Vec::new();
        let counts = [89, 90, 88, 87, 89].map(|usage| {
            reported = nearly_full(disk(usage), 90, &reported);
            reported.len()
        });
        assert_eq!(counts, [0, 1, 1, 0, 0]);
    }
}
