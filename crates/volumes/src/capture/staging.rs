//! Chooses the place of a set's staging directory.
//!
//! It is on the data's own disk if possible, because reflinks need that, and because the system disk may be small. A link
//! in the state directory then leads to it.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_base::mount_table;
use corediscover_catalog::volume_backups::SetName;
use corediscover_host::files::create_private_folder;

use crate::paths;

/// The directory at the top of another disk.
pub(super) const ON_OTHER_DISK: &str = ".corediscover-staging";
const LOCAL_FILE_SYSTEMS: [&str; 6] = ["btrfs", "ext3", "ext4", "f2fs", "xfs", "zfs"];

fn entry(set: &SetName) -> anyhow::Result<PathBuf> {
    Ok(paths::state("staging")?.join(set.as_str()))
}

/// Replaces any earlier directory with an empty one.
pub(super) fn create(set: &SetName, data: &[&Path]) -> anyhow::Result<PathBuf> {
    remove(set)?;
    let entry = entry(set)?;
    create_private_folder(entry.parent().unwrap_or(&entry))?;
    let Some(top) = other_disk(data)? else { return create_private_folder(&entry).map(|()| entry) };
    let directory = top.join(ON_OTHER_DISK).join(set.as_str());
    // The disk may have been unmounted when its link was removed.
    paths::remove(&directory)?;
    symlink(&directory, &entry).with_context(|| format!("cannot create {}", entry.display()))?;
    create_private_folder(&top.join(ON_OTHER_DISK))?;
    create_private_folder(&directory).map(|()| directory)
}

pub(crate) fn remove(set: &SetName) -> anyhow::Result<()> {
    let entry = entry(set)?;
    if let Ok(directory) = fs::read_link(&entry) {
        paths::remove(&directory)?;
    }
    paths::remove(&entry)
}

/// Removes the staged copies of all sets. The backup service must not be using them.
pub fn remove_staged_copies() -> anyhow::Result<()> {
    paths::sets_in(&paths::state("staging")?).iter().try_for_each(remove)
}

/// The mount point of a disk with data, if it is outside the data and only root can change it.
fn other_disk(data: &[&Path]) -> anyhow::Result<Option<PathBuf>> {
    let mounts = fs::read("/proc/self/mounts").context("cannot read /proc/self/mounts")?;
    let mounts = String::from_utf8_lossy(&mounts);
    let own =
        mount_table::innermost(&mounts, &paths::state("staging")?.canonicalize()?).map(|mount| mount.point);
    let others = data.iter().filter_map(|path| mount_table::innermost(&mounts, path));
    let mut points =
        others.filter(|mount| LOCAL_FILE_SYSTEMS.contains(&mount.kind.as_str())).map(|mount| mount.point);
    Ok(points.find(|point| {
        Some(point) != own.as_ref()
            && !data.iter().any(|path| point.starts_with(path))
            && fs::metadata(point).is_ok_and(|found| found.uid() == 0 && found.mode() & 0o022 == 0)
    }))
}
