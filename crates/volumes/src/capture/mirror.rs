//! Keeps a copy of some trees of files up to date, and reads only the files that have changed.
//!
//! A container controls the source, and could replace any part of a path with a link. The source is therefore reached only
//! through descriptors. The copy is in a directory that only root can enter, so paths are safe there.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata};
use std::io::ErrorKind;
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, symlink};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use corediscover_catalog::volume_backups::Part;
use corediscover_host::clock;
use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags, SeekFrom, Stat};
use rustix::io::Errno;

use super::content::{self, Pass};
use super::{metadata, staging};
use crate::model::{ASIDE_PREFIX, FILES_MAX, STAGING_PREFIX};
use crate::paths;

const DEPTH_MAX: usize = 200;
/// A second write in the same tick of the clock leaves the same timestamps, and a write sets them before it copies its data.
const RECENT_SECONDS: i64 = 2;
/// The magic numbers of the file systems that update a file's timestamps at the first write through mmap after a flush:
/// ext4, XFS, btrfs, F2FS and overlayfs. On any other, all files are copied during the freeze.
const RELIABLE_FILE_SYSTEMS: [u32; 5] = [0xEF53, 0x5846_5342, 0x9123_683E, 0xF2F5_2010, 0x794C_7630];
/// Our own directories inside data that is a mount point.
const OWN_PREFIXES: [&str; 3] = [STAGING_PREFIX, ASIDE_PREFIX, staging::ON_OTHER_DISK];

/// Changes whenever the content or the metadata of a file changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Version {
    inode: u64,
    length: i64,
    changed_seconds: i64,
    changed_nanoseconds: u64,
}

impl Version {
    fn of(stat: &Stat) -> Self {
        Self {
            inode: stat.st_ino,
            length: stat.st_size,
            changed_seconds: stat.st_ctime,
            changed_nanoseconds: stat.st_ctime_nsec,
        }
    }
}

/// The state of one file in the copy.
struct Entry {
    kind: FileType,
    /// The version that the copy certainly has; `None` if the file must be read again.
    version: Option<Version>,
    bytes: u64,
    children: Entries,
}

impl Entry {
    /// A directory gets a new version when a name is added to it, so it need not be listed.
    fn is_current(&self, parent: BorrowedFd<'_>, name: &OsStr) -> bool {
        let stat = rustix::fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW);
        if !stat.is_ok_and(|stat| self.version == Some(Version::of(&stat))) {
            return false;
        }
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        self.children.is_empty()
            || rustix::fs::openat(parent, name, flags, Mode::empty()).is_ok_and(|directory| {
                self.children.iter().all(|(name, child)| child.is_current(directory.as_fd(), name))
            })
    }
}

type Entries = BTreeMap<OsString, Entry>;

pub(super) struct Mirror {
    directory: PathBuf,
    /// The trees, by their names in `directory`.
    roots: BTreeMap<String, PathBuf>,
    entries: Entries,
}

impl Mirror {
    /// `directory` must be empty.
    pub(super) fn new(directory: PathBuf, roots: BTreeMap<String, PathBuf>) -> Self {
        Self { directory, roots, entries: Entries::new() }
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    pub(super) fn has_roots(&self, roots: &BTreeMap<String, PathBuf>) -> bool {
        self.roots == *roots
    }

    /// Whether the sources are certainly as the last pass has found them. It reads no file, and works without the copy.
    pub(super) fn is_current(&self) -> bool {
        self.roots.iter().all(|(name, root)| {
            self.entries.get(OsStr::new(name)).is_some_and(|entry| entry.is_current(CWD, root.as_os_str()))
        })
    }

    /// After any error but an overrun, the mirror must not be used again.
    pub(super) fn update(&mut self, pass: Pass) -> anyhow::Result<BTreeMap<String, Part>> {
        let mut parts = BTreeMap::new();
        for (name, root) in &self.roots {
            let mut walk = Walk { pass, directory: &self.directory, part: Part::default() };
            let source = Source { parent: CWD, name: root.as_os_str(), path: root, depth: 0 };
            walk.visit(&source, &self.directory.join(name), &mut self.entries)?;
            ensure!(walk.part.files > 0, "{} does not exist", root.display());
            parts.insert(name.clone(), walk.part);
        }
        Ok(parts)
    }
}

struct Source<'a> {
    parent: BorrowedFd<'a>,
    name: &'a OsStr,
    /// It is only for messages.
    path: &'a Path,
    depth: usize,
}

struct Walk<'a> {
    pass: Pass,
    directory: &'a Path,
    part: Part,
}

/// Sockets belong to a running process, so they count as missing.
fn kind_of(stat: &Stat) -> Option<FileType> {
    Some(FileType::from_raw_mode(stat.st_mode)).filter(|kind| *kind != FileType::Socket)
}

fn if_found<T>(result: rustix::io::Result<T>) -> rustix::io::Result<Option<T>> {
    result.map(Some).or_else(|error| if error == Errno::NOENT { Ok(None) } else { Err(error) })
}

impl Walk<'_> {
    /// Makes `target` a copy of `source`. `siblings` has the entry for the last component of `target`.
    fn visit(&mut self, source: &Source<'_>, target: &Path, siblings: &mut Entries) -> anyhow::Result<()> {
        self.pass.check_deadline()?;
        let name = target.file_name().unwrap_or_default();
        let failure = || format!("cannot copy {}", source.path.to_string_lossy().escape_debug());
        let stat = if_found(rustix::fs::statat(source.parent, source.name, AtFlags::SYMLINK_NOFOLLOW));
        if let Some((stat, entry)) = stat.with_context(failure)?.zip(siblings.get(name))
            && entry.kind != FileType::Directory
            && entry.version == Some(Version::of(&stat))
        {
            return self.count(entry.bytes);
        }
        // A descriptor of this kind does not open the file, which could be a device by now.
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let handle = if_found(rustix::fs::openat(source.parent, source.name, flags, Mode::empty()));
        let (handle, now) = (handle.with_context(failure)?.map(File::from), clock::now());
        let stat = handle.as_ref().map(rustix::fs::fstat).transpose().with_context(failure)?;
        let kind = stat.as_ref().and_then(kind_of);
        if siblings.get(name).is_some_and(|entry| Some(entry.kind) != kind) {
            siblings.remove(name);
            paths::remove(target)?;
        }
        let (Some(handle), Some(stat), Some(kind)) = (handle, stat, kind) else { return Ok(()) };
        let new = Entry { kind, version: None, bytes: 0, children: Entries::new() };
        let entry = siblings.entry(name.to_owned()).or_insert(new);
        let is_unchanged = entry.version.take() == Some(Version::of(&stat));
        if kind == FileType::Directory {
            self.visit_children(source, &handle, target, &mut entry.children)?;
        }
        if !is_unchanged {
            entry.bytes = self.copy(&handle, kind, target).with_context(failure)?;
        }
        // A file that was copied during the freeze has not been flushed, so a write through mmap would not change its version.
        let is_certain =
            self.pass == Pass::Live && stat.st_ctime < now - RECENT_SECONDS && is_reliable(&handle);
        entry.version = (is_unchanged || is_certain).then(|| Version::of(&stat));
        self.count(entry.bytes)
    }

    fn count(&mut self, bytes: u64) -> anyhow::Result<()> {
        self.part.bytes += bytes;
        self.part.files += 1;
        ensure!(self.part.files <= FILES_MAX, "a volume or directory is limited to {FILES_MAX} files");
        Ok(())
    }

    fn visit_children(
        &mut self,
        source: &Source<'_>,
        handle: &File,
        target: &Path,
        children: &mut Entries,
    ) -> anyhow::Result<()> {
        let shown = || source.path.to_string_lossy().escape_debug().to_string();
        ensure!(source.depth < DEPTH_MAX, "{} is more than {DEPTH_MAX} directories deep", shown());
        match fs::create_dir(target) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            result => result.with_context(|| format!("cannot create the copy of {}", shown()))?,
        }
        let mut names = list(handle).with_context(|| format!("cannot list {}", shown()))?;
        let is_own =
            |name: &OsStr| OWN_PREFIXES.iter().any(|prefix| name.as_bytes().starts_with(prefix.as_bytes()));
        names.retain(|name| source.depth > 0 || !is_own(name));
        for (name, _) in children.extract_if(.., |name, _| !names.contains(name)) {
            paths::remove(&target.join(name))?;
        }
        for name in &names {
            let path = &source.path.join(name);
            let child = Source { parent: handle.as_fd(), name, path, depth: source.depth + 1 };
            self.visit(&child, &target.join(name), children)?;
        }
        Ok(())
    }

    /// Copies everything but the entries of a directory. Returns the length of a regular file.
    fn copy(&self, handle: &File, kind: FileType, target: &Path) -> anyhow::Result<u64> {
        let found = handle.metadata()?;
        match kind {
            FileType::RegularFile => return self.copy_file(&File::open(path_of(handle))?, &found, target),
            FileType::Directory => {
                metadata::copy(&File::open(path_of(handle))?, &found, &File::open(target)?)?;
            }
            FileType::Symlink => {
                paths::remove(target)?;
                symlink(
                    OsStr::from_bytes(rustix::fs::readlinkat(handle, "", Vec::new())?.as_bytes()),
                    target,
                )?;
                metadata::copy_to_path(&path_of(handle), &found, target)?;
            }
            _ => {
                paths::remove(target)?;
                rustix::fs::mknodat(CWD, target, kind, Mode::empty(), found.rdev())?;
                metadata::copy_to_path(&path_of(handle), &found, target)?;
            }
        }
        Ok(0)
    }

    fn copy_file(&self, source: &File, found: &Metadata, target: &Path) -> anyhow::Result<u64> {
        let copy =
            File::options().read(true).write(true).create(true).truncate(false).mode(0o600).open(target)?;
        // The flush write-protects the mapped pages, so that the next write to one of them changes the file's version.
        if self.pass == Pass::Live {
            // A seek takes the inode's lock, and so waits for a write that has set the timestamps long ago and is still running.
            rustix::fs::seek(source, SeekFrom::Data(0)).unwrap_or_default();
            source.sync_data()?;
        }
        let length = content::copy(source, &copy, self.pass, self.directory)?;
        metadata::copy(source, found, &copy)?;
        Ok(length)
    }
}

/// The path through which a descriptor's file can be opened again.
fn path_of(handle: &File) -> PathBuf {
    format!("/proc/self/fd/{}", handle.as_raw_fd()).into()
}

fn list(directory: &File) -> anyhow::Result<BTreeSet<OsString>> {
    let mut names = BTreeSet::new();
    for entry in fs::read_dir(path_of(directory))? {
        match entry {
            // The directory has been removed meanwhile.
            Err(error) if error.kind() == ErrorKind::NotFound => break,
            entry => names.insert(entry?.file_name()),
        };
        ensure!(names.len() as u64 <= FILES_MAX, "it has more than {FILES_MAX} files");
    }
    Ok(names)
}

fn is_reliable(file: &File) -> bool {
    let kind = rustix::fs::fstatfs(file).ok().and_then(|found| u32::try_from(found.f_type).ok());
    kind.is_some_and(|kind| RELIABLE_FILE_SYSTEMS.contains(&kind))
}
