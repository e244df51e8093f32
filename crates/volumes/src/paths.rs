//! The directories in which a machine keeps repositories, staged copies and restic's own files.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_catalog::volume_backups::{STATE_DIRECTORY, SetName};
use corediscover_host::files::create_private_folder;

use crate::model::space::Space;

/// The key of the running service. systemd removes the directory when the service stops.
pub(crate) const RUNTIME_DIRECTORY: &str = "/run/corediscover-backups";
/// The directory below [`STATE_DIRECTORY`] for the files that a holder is receiving.
pub(crate) const UNFINISHED: &str = "repositories/unfinished";

/// A directory below [`STATE_DIRECTORY`], which is created if it is missing.
pub(crate) fn state(name: &str) -> anyhow::Result<PathBuf> {
    let path = Path::new(STATE_DIRECTORY).join(name);
    create_private_folder(Path::new(STATE_DIRECTORY))?;
    create_private_folder(&path).map(|()| path)
}

/// The parent of the directories `LINEAGE/APPLICATION/SERVICE`.
pub(crate) fn repositories() -> anyhow::Result<PathBuf> {
    state("repositories")
}

/// The sets that have an entry `APPLICATION/SERVICE` in a directory.
pub(crate) fn sets_in(directory: &Path) -> Vec<SetName> {
    let of_application = |application: String| {
        let labels = names_in(&directory.join(&application)).into_iter();
        labels.filter_map(move |label| SetName::try_from(format!("{application}/{label}")).ok())
    };
    names_in(directory).into_iter().flat_map(of_application).collect()
}

pub(crate) fn names_in(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

/// Removes a file or a tree, if it exists.
pub(crate) fn remove(path: &Path) -> anyhow::Result<()> {
    let removed = fs::symlink_metadata(path)
        .and_then(|found| if found.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) });
    match removed {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result.with_context(|| format!("cannot remove {}", path.display())),
    }
}

pub(crate) fn space(path: &Path) -> anyhow::Result<Space> {
    let found = rustix::fs::statvfs(path)
        .with_context(|| format!("cannot read the free space of {}", path.display()))?;
    Ok(Space {
        total: found.f_blocks.saturating_mul(found.f_frsize),
        free: found.f_bavail.saturating_mul(found.f_frsize),
    })
}

/// Fails if `bytes` more would use the reserve of the directory's disk.
pub(crate) fn check_room(path: &Path, bytes: u64) -> anyhow::Result<()> {
    space(path)?.check(bytes).with_context(|| format!("the disk of {} is too full", path.display()))
}
