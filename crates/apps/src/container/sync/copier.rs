//! Brings one directory up to date.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, Read as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown, lchown, symlink};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_host::files::remove_if_there;

use super::Manifest;
use super::entries::{self, Entry};
use crate::container::pinned_directory::PinnedDirectory;
use crate::model::container::SyncedDirectory;

const TEMPORARY: &str = ".corediscover-partial";
const WARNINGS_MAX: usize = 20;
/// As for git, a file is binary if it has a zero among this many bytes.
const BINARY_PROBE_BYTES: u64 = 8000;

pub(super) fn sync(directory: &SyncedDirectory, manifest: &Path, conflicts: &Path) -> anyhow::Result<()> {
    let destination = Path::new(&directory.destination);
    let (from, to) = (PinnedDirectory::open(directory.source.as_ref())?, PinnedDirectory::open(destination)?);
    let metadata = to.file().metadata()?;
    let mut next = Manifest {
        directory: destination.to_owned(),
        inode: metadata.ino(),
        created: metadata.created().ok(),
        entries: entries::list(&from)?,
        untracked: directory.untracked.iter().map(PathBuf::from).collect(),
        ..Manifest::default()
    };
    let is_empty = fs::read_dir(to.path(""))?.next().is_none();
    let is_current = |last: &Manifest| (last.inode, last.created) == (next.inode, next.created) && !is_empty;
    let last = Manifest::read(manifest)?.filter(is_current);
    if let Some(last) = &last {
        remove_deleted(&to, last, &mut next)?;
        if last.entries == next.entries && last.untracked == next.untracked {
            return Ok(());
        }
    }
    let mut copier = Copier {
        from,
        to,
        destination,
        conflicts,
        last: last.as_ref().map(|last| &last.entries),
        untracked: &next.untracked,
        added: last.iter().flat_map(|last| last.added.clone()).collect(),
        warnings: last.iter().flat_map(|last| last.warnings.clone()).collect(),
    };
    for (path, entry) in &next.entries {
        if copier.last.is_none_or(|last| last.get(path) != Some(entry)) {
            copier.update(path, entry).with_context(|| path.display().to_string())?;
        }
    }
    // The manifest must not reach the disk before the files, or a crash could leave them empty for good.
    nix::unistd::syncfs(copier.to.file())?;
    let Copier { added, mut warnings, .. } = copier;
    if warnings.len() > WARNINGS_MAX {
        let others = warnings.split_off(WARNINGS_MAX).len();
        warnings.push(format!("{others} more files in {} differ", destination.display()));
    }
    Manifest { added, warnings, ..next }.write(manifest)
}

/// Removes the entries that the workstation no longer has.
fn remove_deleted(root: &PinnedDirectory, last: &Manifest, next: &mut Manifest) -> io::Result<()> {
    for (path, entry) in last.entries.iter().rev() {
        let new = next.entries.get(path);
        if new.is_none() && last.untracked.contains(path) {
            // Another checkout may lack the file.
            next.entries.insert(path.clone(), entry.clone());
            next.untracked.insert(path.clone());
        } else if new.is_none_or(|new| (*new == Entry::Directory) != (*entry == Entry::Directory)) {
            remove_if_unchanged(root, path, entry)?;
        }
    }
    Ok(())
}

fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

fn name(path: &Path) -> &Path {
    path.file_name().map_or(path, Path::new)
}

pub(super) fn remove_if_unchanged(root: &PinnedDirectory, path: &Path, sent: &Entry) -> io::Result<()> {
    let Ok(directory) = root.descend(parent(path)) else { return Ok(()) };
    match Entry::read(&directory, name(path))? {
        // A directory stays if containers have put files into it.
        Some(Entry::Directory) if *sent == Entry::Directory => {
            drop(fs::remove_dir(directory.path(name(path))));
        }
        Some(found) if found.has_content_of(sent) => fs::remove_file(directory.path(name(path)))?,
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
    last: Option<&'a BTreeMap<PathBuf, Entry>>,
    untracked: &'a BTreeSet<PathBuf>,
    added: BTreeSet<PathBuf>,
    warnings: Vec<String>,
}

impl Copier<'_> {
    fn update(&mut self, path: &Path, entry: &Entry) -> io::Result<()> {
        let shown = self.destination.join(path).display().to_string();
        let directory = match self.make_directories(parent(path)) {
            Err(error) if error.kind() == io::ErrorKind::NotADirectory => {
                self.warnings
                    .push(format!("{shown} is not sent, because a container has replaced its directory"));
                return Ok(());
            }
            other => other?,
        };
        let sent = self.last.and_then(|last| last.get(path));
        match Entry::read(&directory, name(path))? {
            None => self.added.extend(self.last.is_none().then(|| path.to_owned())),
            Some(found) if found == *entry || (self.last.is_none() && found.has_content_of(entry)) => {
                return Ok(());
            }
            Some(Entry::Link { .. }) if self.last.is_some() => {}
            Some(found @ Entry::File { .. })
                if sent.into_iter().chain([entry]).any(|known| found.has_content_of(known)) => {}
            Some(Entry::File { .. }) if self.may_replace(&directory, path)? => {
                let kept = self.conflicts.join(path);
                fs::create_dir_all(parent(&kept))?;
                let mut copy = File::create(&kept)?;
                io::copy(&mut directory.read(name(path))?, &mut copy).and_then(|_| copy.sync_all())?;
                self.warnings.push(format!(
                    "your file has replaced {shown}, which had other changes; they are in {}",
                    kept.display()
                ));
            }
            Some(_) => {
                self.warnings.push(format!("{shown} differs from your file, and stays as it is; delete it there to get your next change"));
                return Ok(());
            }
        }
        if *entry == Entry::Directory {
            remove_if_there(&directory.path(name(path)))?;
            return self.make_directories(path).map(drop);
        }
        self.write(&directory, path, entry)
    }

    /// Whether a changed file is certainly configuration. Adopted, uploaded or moved data may be newer than the
    /// workstation's, and a binary file may be a database.
    fn may_replace(&self, directory: &PinnedDirectory, path: &Path) -> io::Result<bool> {
        let mut start = Vec::new();
        directory.read(name(path))?.take(BINARY_PROBE_BYTES).read_to_end(&mut start)?;
        Ok(self.last.is_some() && !self.untracked.contains(path) && !start.contains(&0))
    }

    /// The metadata whose owner a new entry gets: that of the sent entry if the operator has chosen one, or else `default`.
    fn owner(&self, sent: Metadata, default: Metadata) -> io::Result<Metadata> {
        Ok(if [0, self.from.file().metadata()?.uid()].contains(&sent.uid()) { default } else { sent })
    }

    /// Creates the missing directories.
    fn make_directories(&self, relative: &Path) -> io::Result<PinnedDirectory> {
        let (mut directory, mut path) = (self.to.descend(Path::new(""))?, PathBuf::new());
        for name in relative {
            path.push(name);
            let is_new = fs::create_dir(directory.path(name)).is_ok();
            let child = directory.descend(name.as_ref())?;
            if is_new {
                let (sent, inherited) =
                    (self.from.descend(&path)?.file().metadata()?, directory.file().metadata()?);
                let is_special = sent.mode() != self.from.file().metadata()?.mode();
                let permissions =
                    if is_special { sent.permissions() } else { self.to.file().metadata()?.permissions() };
                let owner = self.owner(sent, inherited)?;
                fchown(child.file(), Some(owner.uid()), Some(owner.gid()))?;
                child.file().set_permissions(permissions)?;
            }
            directory = child;
        }
        Ok(directory)
    }

    /// The entry appears completely or not at all. By default it gets the owner of its predecessor, or of its directory.
    fn write(&self, directory: &PinnedDirectory, path: &Path, entry: &Entry) -> io::Result<()> {
        let (source, temporary) = (self.from.descend(parent(path))?, directory.path(TEMPORARY));
        let inherited =
            fs::symlink_metadata(directory.path(name(path))).or_else(|_| directory.file().metadata())?;
        let owner = self.owner(fs::symlink_metadata(source.path(name(path)))?, inherited)?;
        remove_if_there(&temporary)?;
        match entry {
            Entry::File { mode, .. } => {
                let mut file = File::create_new(&temporary)?;
                fchown(&file, Some(owner.uid()), Some(owner.gid()))?;
                file.set_permissions(Permissions::from_mode(*mode))?;
                io::copy(&mut source.read(name(path))?, &mut file)?;
            }
            Entry::Link { target } => {
                symlink(target, &temporary)?;
                lchown(&temporary, Some(owner.uid()), Some(owner.gid()))?;
            }
            Entry::Directory | Entry::Other => return Ok(()),
        }
        fs::rename(temporary, directory.path(name(path)))
    }
}
