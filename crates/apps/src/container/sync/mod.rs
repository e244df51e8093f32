//! Copies sent files into a directory of data, as `git pull` would on a server that runs Compose.
//!
//! A manifest outside the directory lists what was sent last. A file is written only if it has changed on the
//! workstation since then, so the containers' own changes stay. If both have changed it, the container's version is kept
//! in `/var/lib/apps/.sent/APP/SERVICE/changed-TIME-INSTANCE`.

mod entries;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown, lchown, symlink};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::Context as _;
use corediscover_catalog::schedule::application::UnitName;
use corediscover_host::files::{MODE_PRIVATE, read_if_there, remove_if_there, write_atomic};
use corediscover_host::versioned::Format;
use serde::{Deserialize, Serialize};

use self::entries::Entry;
use super::now;
use super::pinned_directory::PinnedDirectory;
use super::sent_files::service_directory;
use crate::model::container::{ContainerFile, SyncedDirectory};
use crate::model::local::sent_directory;
use crate::model::short_digest;

const FORMAT: Format = Format::new(1);
const TEMPORARY: &str = ".corediscover-partial";

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Manifest {
    /// Identifies the directory, which a move or a restore replaces.
    inode: u64,
    created: Option<SystemTime>,
    entries: BTreeMap<PathBuf, Entry>,
    /// See [`SyncedDirectory::untracked`].
    untracked: BTreeSet<PathBuf>,
}

impl Manifest {
    fn read(path: &Path) -> anyhow::Result<Option<Self>> {
        let decode =
            |bytes: Vec<u8>| FORMAT.decode(&bytes).map_err(|error| error.about(path, "delete the file"));
        read_if_there(path)?.map(decode).transpose()
    }
}

/// Returns a warning for each file whose content differs from what the operator may expect.
pub(super) fn sync_all(name: &UnitName<'_>, file: &ContainerFile) -> anyhow::Result<Vec<String>> {
    let mut warnings = Vec::new();
    for synced @ SyncedDirectory { destination, .. } in &file.synced {
        let directory = PathBuf::from(sent_directory(name.application));
        fs::create_dir_all(&directory)?;
        // No service has a name that begins with a dot.
        let manifest = directory.join(format!(".manifest-{}", short_digest(destination, 16)));
        // Several services may start with this directory at once.
        let lock = File::create(manifest.with_added_extension("lock"))?;
        lock.lock()?;
        let conflicts = service_directory(name).join(format!("changed-{}-{}", now(), name.instance));
        let result = sync(synced, &manifest, &conflicts);
        warnings.extend(result.with_context(|| format!("cannot copy the sent files to {destination}"))?);
    }
    Ok(warnings)
}

/// Fills a new directory.
pub(super) fn copy_once(source: &Path, destination: &Path, manifest: &Path) -> anyhow::Result<()> {
    let [source, shown] = [source, destination].map(|path| path.to_string_lossy().into_owned());
    let directory = SyncedDirectory { source, destination: shown, untracked: BTreeSet::new() };
    sync(&directory, manifest, destination)
        .map(drop)
        .with_context(|| format!("cannot fill {}", destination.display()))
}

/// Deletes the files that are still as they were sent, and returns whether any others remain.
pub(super) fn remove_unchanged(directory: &Path, manifest: &Path) -> anyhow::Result<bool> {
    let (root, sent) = (PinnedDirectory::open(directory)?, Manifest::read(manifest)?.unwrap_or_default());
    for (path, entry) in sent.entries.iter().rev() {
        remove_if_unchanged(&root, path, entry)?;
    }
    Ok(fs::read_dir(directory)?.next().is_some())
}

fn sync(directory: &SyncedDirectory, manifest: &Path, conflicts: &Path) -> anyhow::Result<Vec<String>> {
    let destination = Path::new(&directory.destination);
    let (from, to) = (PinnedDirectory::open(directory.source.as_ref())?, PinnedDirectory::open(destination)?);
    let metadata = to.file().metadata()?;
    let mut next = Manifest {
        inode: metadata.ino(),
        created: metadata.created().ok(),
        entries: entries::list(&from)?,
        untracked: directory.untracked.iter().map(PathBuf::from).collect(),
    };
    let is_empty = fs::read_dir(to.path(""))?.next().is_none();
    let last = Manifest::read(manifest)?
        .filter(|last| (last.inode, last.created) == (next.inode, next.created) && !is_empty);
    if let Some(last) = &last {
        for (path, entry) in last.entries.iter().rev() {
            let new = next.entries.get(path);
            if new.is_none() && last.untracked.contains(path) {
                // Another checkout may lack the file.
                next.entries.insert(path.clone(), entry.clone());
                next.untracked.insert(path.clone());
            } else if new.is_none_or(|new| (*new == Entry::Directory) != (*entry == Entry::Directory)) {
                remove_if_unchanged(&to, path, entry)?;
            }
        }
    }
    let (last, untracked) = (last.map(|last| last.entries), &next.untracked);
    let mut copier = Copier { from, to, destination, conflicts, last, untracked, warnings: Vec::new() };
    for (path, entry) in &next.entries {
        if copier.last.as_ref().is_none_or(|last| last.get(path) != Some(entry)) {
            copier.update(path, entry).with_context(|| path.display().to_string())?;
        }
    }
    // The manifest must not reach the disk before the files, or a crash could leave them empty for good.
    nix::unistd::syncfs(copier.to.file())?;
    write_atomic(manifest, &FORMAT.encode(&next)?, MODE_PRIVATE)?;
    Ok(copier.warnings)
}

fn split(path: &Path) -> (&Path, &Path) {
    (path.parent().unwrap_or(path), path.file_name().map_or(path, Path::new))
}

fn remove_if_unchanged(root: &PinnedDirectory, path: &Path, sent: &Entry) -> io::Result<()> {
    let (parent, name) = split(path);
    let Ok(directory) = root.descend(parent) else { return Ok(()) };
    match Entry::read(&directory, name)? {
        // A directory stays if containers have put files into it.
        Some(Entry::Directory) if *sent == Entry::Directory => drop(fs::remove_dir(directory.path(name))),
        Some(found) if found.has_content_of(sent) => fs::remove_file(directory.path(name))?,
        _ => {}
    }
    Ok(())
}

struct Copier<'a> {
    from: PinnedDirectory,
    to: PinnedDirectory,
    destination: &'a Path,
    conflicts: &'a Path,
    /// The entries that were sent last; `None` if nothing is known to have been sent to this directory.
    last: Option<BTreeMap<PathBuf, Entry>>,
    untracked: &'a BTreeSet<PathBuf>,
    warnings: Vec<String>,
}

impl Copier<'_> {
    fn update(&mut self, path: &Path, entry: &Entry) -> io::Result<()> {
        let ((parent, name), shown) = (split(path), self.destination.join(path));
        let directory = match self.make_directories(parent) {
            Err(error) if error.kind() == io::ErrorKind::NotADirectory => {
                self.warnings.push(format!(
                    "{} is not sent, because a container has replaced its directory",
                    shown.display()
                ));
                return Ok(());
            }
            other => other?,
        };
        let found = Entry::read(&directory, name)?;
        let was_sent = |found: &Entry| {
            self.last.as_ref().and_then(|last| last.get(path)).is_some_and(|sent| found.has_content_of(sent))
        };
        match &found {
            Some(found) if found == entry || (self.last.is_none() && found.has_content_of(entry)) => {
                return Ok(());
            }
            // The data was adopted, uploaded or moved, so the file may be newer than the workstation's.
            Some(found)
                if self.last.is_none()
                    || (self.untracked.contains(path)
                        && !was_sent(found)
                        && !found.has_content_of(entry))
                    || !matches!(found, Entry::File { .. } | Entry::Link { .. }) =>
            {
                self.warnings
                    .push(format!("{} differs from the sent file, and stays as it is", shown.display()));
                return Ok(());
            }
            Some(found @ Entry::File { .. }) if !was_sent(found) && !found.has_content_of(entry) => {
                let kept = self.conflicts.join(path);
                fs::create_dir_all(split(&kept).0)?;
                let mut copy = File::create(&kept)?;
                io::copy(&mut directory.read(name)?, &mut copy).and_then(|_| copy.sync_all())?;
                self.warnings.push(format!(
                    "a container had changed {}; its version is in {}",
                    shown.display(),
                    kept.display()
                ));
            }
            _ => {}
        }
        if *entry == Entry::Directory {
            remove_if_there(&directory.path(name))?;
            return self.make_directories(path).map(drop);
        }
        self.write(&directory, path, entry)
    }

    /// Creates the missing directories. Each gets the owner and the mode of its parent.
    fn make_directories(&self, relative: &Path) -> io::Result<PinnedDirectory> {
        relative.iter().try_fold(self.to.descend(Path::new(""))?, |parent, name| {
            let is_new = fs::create_dir(parent.path(name)).is_ok();
            let child = parent.descend(name.as_ref())?;
            if is_new {
                let metadata = parent.file().metadata()?;
                fchown(child.file(), Some(metadata.uid()), Some(metadata.gid()))?;
                child.file().set_permissions(metadata.permissions())?;
            }
            Ok(child)
        })
    }

    /// The entry appears completely or not at all. It gets the owner of its predecessor, or else of its directory.
    fn write(&self, directory: &PinnedDirectory, path: &Path, entry: &Entry) -> io::Result<()> {
        let ((parent, name), temporary) = (split(path), directory.path(TEMPORARY));
        let owner = fs::symlink_metadata(directory.path(name)).or_else(|_| directory.file().metadata())?;
        remove_if_there(&temporary)?;
        match entry {
            Entry::File { mode, .. } => {
                let mut file = File::create_new(&temporary)?;
                fchown(&file, Some(owner.uid()), Some(owner.gid()))?;
                file.set_permissions(Permissions::from_mode(*mode))?;
                io::copy(&mut self.from.descend(parent)?.read(name)?, &mut file)?;
            }
            Entry::Link { target } => {
                symlink(target, &temporary)?;
                lchown(&temporary, Some(owner.uid()), Some(owner.gid()))?;
            }
            Entry::Directory | Entry::Other => return Ok(()),
        }
        fs::rename(temporary, directory.path(name))
    }
}
