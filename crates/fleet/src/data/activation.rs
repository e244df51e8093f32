//! Renames verified copies into place, after setting the target's earlier data aside.
//!
//! Earlier data never enters a staging directory, so it cannot be discarded. After a crash, the next attempt sets
//! aside whatever it finds in place.

use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use corediscover_scheduler::guard::STAMP_ATTRIBUTE;
use rustix::fs::XattrFlags;

use super::archive::DATA;
use super::location::Location;
use super::staging::{self, PrivateDirectory, Staging};
use super::tree::{self, ASIDE_PREFIX};

/// Returns the paths of the data that was set aside. The caller holds the machine's lock.
pub(super) fn activate(locations: &[Location], id: &str) -> Result<Vec<String>> {
    let copies = locations.iter().map(|location| Staging::open(location, id)).collect::<Result<Vec<_>>>()?;
    copies.iter().try_for_each(Staging::take_verified)?;
    let mut set_aside = Vec::new();
    for (location, copy) in locations.iter().zip(&copies) {
        let result = move_aside(location, id).and_then(|path| {
            set_aside.extend(path.map(|path| path.display().to_string()));
            put_in_place(location, copy)
        });
        result.with_context(|| {
            let kept: String = set_aside.iter().map(|path| format!("; earlier data is in {path}")).collect();
            format!("cannot put the copy of {} in place{kept}", location.path.display())
        })?;
    }
    Ok(set_aside)
}

pub(super) fn move_aside(location: &Location, id: &str) -> Result<Option<PathBuf>> {
    let path = &location.path;
    let is_empty = if location.is_mount_point() {
        !tree::has_data(path)?
    } else {
        !path.try_exists()? || fs::remove_dir(path).is_ok()
    };
    if is_empty {
        return Ok(None);
    }
    let aside = location.work_directory().join(format!("{ASIDE_PREFIX}{}-{id}", staging::hash(location)));
    let directory = PrivateDirectory::create(&aside)?;
    let data = directory.join(DATA);
    if location.is_mount_point() {
        fs::create_dir(&data)?;
        move_contents(path, &data).with_context(|| {
            format!("a part of the earlier data may be in {}", aside.join(DATA).display())
        })?;
    } else {
        fs::rename(path, &data)?;
    }
    Ok(Some(aside.join(DATA)))
}

fn put_in_place(location: &Location, copy: &Staging) -> Result<()> {
    if location.is_mount_point() {
        let original = move_contents(&copy.data(), &location.path)?;
        staging::discard(location)?;
        File::open(&location.path)?.set_modified(original.modified()?)?;
    } else {
        fs::rename(copy.data(), &location.path)?;
        staging::discard(location)?;
    }
    copy.sync(&location.path)?;
    // The rename is recorded in this directory, which is not part of the copy.
    Ok(File::open(location.work_directory())?.sync_all()?)
}

/// Stands in for a rename, which a mount point does not allow. Returns the metadata that `from` had before.
fn move_contents(from: &Path, to: &Path) -> io::Result<Metadata> {
    let (metadata, directory) = (fs::metadata(from)?, File::open(to)?);
    // The permissions come first, because they may be all that protects the entries.
    fchown(&directory, Some(metadata.uid()), Some(metadata.gid()))?;
    for name in tree::attributes(to)?.keys() {
        rustix::fs::fremovexattr(&directory, name)?;
    }
    let attributes = tree::attributes(from)?;
    for (name, value) in &attributes {
        rustix::fs::fsetxattr(&directory, name, value, XattrFlags::empty())?;
    }
    directory.set_permissions(metadata.permissions())?;
    // Without the stamp, the guard lets no service start on the entries that a failure leaves behind.
    if attributes.contains_key(OsStr::new(STAMP_ATTRIBUTE)) {
        let source = File::open(from)?;
        rustix::fs::fremovexattr(&source, STAMP_ATTRIBUTE)?;
        source.sync_all()?;
    }
    for name in tree::names(from)?.iter().filter(|name| tree::is_data(from, name)) {
        fs::rename(from.join(name), to.join(name))?;
    }
    Ok(metadata)
}
