//! Resolves a destination path, following only the symlinks that cannot be used to redirect the write.
//!
//! The path is walked one component at a time with file descriptors, and all later operations are relative to the last
//! directory. Replacing a component after it was checked therefore has no effect.

use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};

use corediscover_host::hint::fault;
use rustix::fs::{Mode, OFlags, PROC_SUPER_MAGIC, fstatfs, mkdirat, openat, readlinkat};
use rustix::io::Errno;
use rustix::process::geteuid;

/// Permissions of parent directories created for a file.
const DIRECTORY_MODE: u32 = 0o755;
/// Maximum number of symlinks in one path, as in Linux.
const LINKS_MAX: usize = 40;

/// A name in an open directory. The file does not have to exist.
#[derive(Debug)]
pub(super) struct Location {
    pub(super) directory: File,
    pub(super) name: OsString,
    /// The resolved path, for messages and check commands.
    pub(super) path: PathBuf,
    /// Whether the name is a link to an open file, such as `/proc/self/fd/1`, which only the kernel can follow.
    pub(super) is_descriptor: bool,
}

impl Location {
    /// Resolves `path`. Returns `None` if a parent directory is missing and `creates_parents` is not set.
    pub(super) fn find(path: &Path, creates_parents: bool) -> anyhow::Result<Option<Self>> {
        let mut walk = Walk::start(path)?;
        while let Some(name) = walk.remaining.pop() {
            let is_last = walk.remaining.is_empty();
            let entry = match walk.open(&name) {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error.into()),
                Err(_) if is_last => return walk.finish(name, false).map(Some),
                Err(_) if creates_parents => walk.create_directory(&name)?,
                Err(_) => return Ok(None),
                Ok(entry) => entry,
            };
            let found = entry.metadata()?;
            if found.is_symlink() && is_in_proc(&walk.directory)? {
                walk.check_foreign_links(None)?;
                if is_last {
                    return walk.finish(name, true).map(Some);
                }
                walk.enter(open(&walk.directory, &name, OFlags::PATH)?, &name)?;
            } else if found.is_symlink() {
                walk.follow(&entry, &name)?;
            } else if is_last && !found.is_dir() {
                return walk.finish(name, false).map(Some);
            } else {
                walk.enter(entry, &name)?;
            }
        }
        Err(fault(format!("{} is a directory", path.display()), "set the destination to the path of a file"))
    }

    /// Another name in the same directory.
    pub(super) fn sibling(&self, name: OsString) -> io::Result<Self> {
        let path = self.path.with_file_name(&name);
        Ok(Self { directory: self.directory.try_clone()?, name, path, is_descriptor: false })
    }

    /// Opens the file, without following a symlink that has appeared in the meantime.
    pub(super) fn open(&self, flags: OFlags) -> io::Result<File> {
        open(&self.directory, &self.name, if self.is_descriptor { flags } else { flags | OFlags::NOFOLLOW })
    }

    /// Makes a rename in the directory durable.
    pub(super) fn sync_directory(&self) -> io::Result<()> {
        open(&self.directory, ".".as_ref(), OFlags::RDONLY)?.sync_all()
    }
}

/// The untrusted users who can change where a path leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Writers {
    None,
    One(u32),
    Several,
}

impl Writers {
    fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::None, writers) | (writers, Self::None) => writers,
            _ if self == other => self,
            _ => Self::Several,
        }
    }
}

/// The state of resolving one path.
struct Walk {
    directory: File,
    path: PathBuf,
    /// The components that are left, in reverse order.
    remaining: Vec<OsString>,
    /// Root, this process's user, and the owner of `/`, which is how the host's root appears in a user namespace.
    trusted_users: [u32; 3],
    /// The users who can rename entries in the directories so far.
    writers: Writers,
    /// The links to directories that were followed although other users control them.
    foreign_links: Vec<(PathBuf, Writers)>,
    links: usize,
}

impl Walk {
    fn start(path: &Path) -> io::Result<Self> {
        let first = if path.is_absolute() { "/" } else { "." };
        let mut walk = Self {
            directory: rustix::fs::open(first, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?.into(),
            path: PathBuf::new(),
            remaining: Vec::new(),
            trusted_users: [0, geteuid().as_raw(), std::fs::metadata("/")?.uid()],
            writers: Writers::None,
            foreign_links: Vec::new(),
            links: 0,
        };
        // The first component, `/` or `.`, is entered like any other, so that its permissions count too.
        walk.prepend(&Path::new(first).join(path));
        Ok(walk)
    }

    fn prepend(&mut self, path: &Path) {
        // A final slash demands a directory, but `Path::iter` drops it.
        if path.as_os_str().as_bytes().ends_with(b"/") {
            self.remaining.push(".".into());
        }
        self.remaining.extend(path.iter().rev().map(OsStr::to_owned));
    }

    fn open(&self, name: &OsStr) -> io::Result<File> {
        open(&self.directory, name, OFlags::PATH | OFlags::NOFOLLOW)
    }

    fn enter(&mut self, directory: File, name: &OsStr) -> io::Result<()> {
        let found = directory.metadata()?;
        if !found.is_dir() {
            return Err(Errno::NOTDIR.into());
        }
        // In a sticky directory such as `/tmp`, only its owner can rename a subdirectory.
        let is_sticky = Mode::from_raw_mode(found.mode()).contains(Mode::SVTX);
        let writers = if is_shared(&found) && !is_sticky { Writers::Several } else { self.owner(&found) };
        if !is_in_proc(&directory)? {
            self.writers = self.writers.and(writers);
        }
        self.directory = directory;
        self.path.push(name);
        Ok(())
    }

    fn follow(&mut self, link: &File, name: &OsStr) -> anyhow::Result<()> {
        self.links += 1;
        if self.links > LINKS_MAX {
            return Err(io::Error::from(Errno::LOOP).into());
        }
        let is_root = geteuid().is_root();
        let mut writers = self.owner(&link.metadata()?);
        if is_root {
            // The link's owner is not enough: whoever can write to the directory can move one of root's links there.
            writers = if is_shared(&self.directory.metadata()?) {
                Writers::Several
            } else {
                writers.and(self.writers)
            };
        }
        let target = readlinkat(link, "", Vec::new())?;
        let target = Path::new(OsStr::from_bytes(target.as_bytes()));
        if writers != Writers::None {
            if self.remaining.is_empty() {
                return Err(refusal(&self.path.join(name), writers));
            }
            if is_root && !self.stays_inside(target)? {
                self.foreign_links.push((self.path.join(name), writers));
            }
        }
        self.prepend(target);
        Ok(())
    }

    /// Whether a link leads to a place below its own directory. Such a link cannot redirect a write to another tree.
    fn stays_inside(&self, target: &Path) -> io::Result<bool> {
        let is_sticky = Mode::from_raw_mode(self.directory.metadata()?.mode()).contains(Mode::SVTX);
        let mut steps = target
            .strip_prefix(&self.path)
            .ok()
            .filter(|_| target.is_absolute())
            .unwrap_or(target)
            .components();
        Ok(!is_sticky && steps.all(|step| matches!(step, Component::Normal(_) | Component::CurDir)))
    }

    fn create_directory(&self, name: &OsStr) -> anyhow::Result<File> {
        self.check_foreign_links(Some(self.directory.metadata()?.uid()))?;
        if self.remaining == ["."] {
            return Err(io::Error::from(Errno::ISDIR).into());
        }
        match mkdirat(&self.directory, name, Mode::from_raw_mode(DIRECTORY_MODE)) {
            Ok(()) | Err(Errno::EXIST) => Ok(self.open(name)?),
            Err(error) => {
                anyhow::bail!("cannot create the directory {}: {error}", self.path.join(name).display())
            }
        }
    }

    fn finish(self, name: OsString, is_descriptor: bool) -> anyhow::Result<Location> {
        self.check_foreign_links(Some(self.directory.metadata()?.uid()))?;
        Ok(Location { directory: self.directory, path: self.path.join(&name), name, is_descriptor })
    }

    /// A user's link that leaves its directory may only lead to a directory whose `owner` is that user, who could
    /// write there anyway.
    fn check_foreign_links(&self, owner: Option<u32>) -> anyhow::Result<()> {
        let refused =
            self.foreign_links.iter().find(|(_, writers)| Some(*writers) != owner.map(Writers::One));
        refused.map_or(Ok(()), |(link, writers)| Err(refusal(link, *writers)))
    }

    fn owner(&self, found: &Metadata) -> Writers {
        if self.trusted_users.contains(&found.uid()) { Writers::None } else { Writers::One(found.uid()) }
    }
}

/// Opens a name in a directory. A new file is private until its permissions are set.
fn open(directory: &File, name: &OsStr, flags: OFlags) -> io::Result<File> {
    Ok(openat(directory, name, flags | OFlags::CLOEXEC | OFlags::NOCTTY, Mode::RUSR | Mode::WUSR)?.into())
}

fn is_in_proc(directory: &File) -> io::Result<bool> {
    Ok(fstatfs(directory)?.f_type == PROC_SUPER_MAGIC)
}

fn is_shared(directory: &Metadata) -> bool {
    Mode::from_raw_mode(directory.mode()).intersects(Mode::WGRP | Mode::WOTH)
}

fn refusal(link: &Path, writers: Writers) -> anyhow::Error {
    let who =
        if let Writers::One(user) = writers { format!("user {user}") } else { "other users".to_owned() };
    fault(
        format!("the symlink {} is not followed, because {who} can change where it leads", link.display()),
        "use the real path as the destination, or let only this user write to the link and the directories above it",
    )
}
