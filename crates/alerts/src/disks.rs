//! Measures the machine's file systems.

use std::path::Path;

use corediscover_catalog::alerts::DiskUsage;
use corediscover_host::bounded;
use rustix::fs::statvfs;

use crate::model::mounts::{local_file_systems, percent};

/// The usage of all local file systems that the agent can reach, and of the one with its data directory. This blocks.
pub fn measure(data_dir: Option<&Path>) -> Vec<DiskUsage> {
    let mountinfo = bounded::read("/proc/self/mountinfo").unwrap_or_default();
    let mut candidates = local_file_systems(&String::from_utf8_lossy(&mountinfo));
    // In a container, the data directory may be on a file system of another type.
    candidates.extend(data_dir.map(|path| vec![path.display().to_string()]));
    let (mut ids, mut disks) = (Vec::new(), Vec::new());
    for paths in candidates {
        let Some((path, stats)) =
            paths.into_iter().find_map(|path| statvfs(&path).ok().map(|stats| (path, stats)))
        else {
            continue;
        };
        if !ids.contains(&(stats.f_fsid, stats.f_blocks)) {
            ids.push((stats.f_fsid, stats.f_blocks));
            disks.push(DiskUsage {
                mount_point: path,
                space_percent: percent(stats.f_blocks.saturating_sub(stats.f_bfree), stats.f_bavail),
                inode_percent: percent(stats.f_files.saturating_sub(stats.f_ffree), stats.f_ffree),
            });
        }
    }
    disks
}
