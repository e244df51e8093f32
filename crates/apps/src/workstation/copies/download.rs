//! Unpacks an archive whose content a container has chosen.
//!
//! The archive goes into a private staging directory, and moves to the destination only when it is complete. Neither
//! step follows a link, whether it is from the archive or already in the destination.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{PermissionsExt as _, lchown, symlink};
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, bail, ensure};
use corediscover_host::hint::fault;
use tar::{Archive, Entry, EntryType, Header};
use tempfile::TempDir;

use super::names_content;

/// The bits of a mode that are kept. A container must not be able to create a setuid program here.
const PERMISSIONS: u32 = 0o777;
/// The name of the copy in the staging directory.
const STAGED: &str = "copy";
/// The number of skipped entries that are named.
const WARNINGS_MAX: usize = 20;

/// The owners of the new files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owners {
    CurrentUser,
    /// Those in the archive, which only root can set.
    Kept,
}

#[derive(Clone, Copy)]
struct Attributes {
    mode: u32,
    modified: SystemTime,
}

impl Attributes {
    fn of(header: &Header) -> io::Result<Self> {
        let modified = SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(header.mtime()?));
        Ok(Self { mode: header.mode()? & PERMISSIONS, modified: modified.unwrap_or(SystemTime::UNIX_EPOCH) })
    }

    fn apply(self, file: &File) -> io::Result<()> {
        file.set_modified(self.modified)?;
        file.set_permissions(Permissions::from_mode(self.mode))
    }
}

pub struct Download {
    /// The path that the source becomes.
    target: PathBuf,
    /// Whether the user has written the target as a directory, with a final slash.
    needs_directory: bool,
    /// Whether the entries' names are relative to the source. Otherwise they begin with its name.
    is_content: bool,
    /// That name, once an entry has had it.
    top: Option<OsString>,
    owners: Owners,
    staging: TempDir,
    /// The directories in the copy, by their relative paths. They stay writable until they are in place.
    directories: BTreeMap<PathBuf, Option<Attributes>>,
    warnings: Vec<String>,
    skipped: usize,
}

impl Download {
    /// `source` is the path in the container. The rules for the destination are those of `docker cp`.
    pub fn new(source: &str, destination: &Path, owners: Owners) -> anyhow::Result<Self> {
        let is_content = names_content(source);
        // The user has named the destination, so it may be a link.
        let existing = destination.canonicalize().ok();
        let target = match (&existing, Path::new(source).file_name()) {
            (Some(directory), Some(name)) if directory.is_dir() && !is_content => directory.join(name),
            (Some(path), _) if path.is_dir() || path.is_file() => path.clone(),
            (None, _) if !destination.exists() => std::path::absolute(destination)?.components().collect(),
            _ => {
                let reason = format!("{} is neither a file nor a directory", destination.display());
                return Err(fault(reason, "use `-` to print a tar archive"));
            }
        };
        // A rename works only within one file system.
        let is_directory = fs::symlink_metadata(&target).is_ok_and(|metadata| metadata.is_dir());
        let place = target.parent().filter(|_| !is_directory).unwrap_or(&target);
        let staging = tempfile::Builder::new()
            .prefix(".corediscover-cp-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(place)
            .with_context(|| format!("cannot write to {}", place.display()))?;
        let (mut owners, mut warnings) = (owners, Vec::new());
        if owners == Owners::Kept && !nix::unistd::geteuid().is_root() {
            owners = Owners::CurrentUser;
            warnings.push("only root can keep the owners, so the files belong to you".to_owned());
        }
        Ok(Self {
            target,
            needs_directory: existing.is_none() && destination.to_string_lossy().ends_with('/'),
            is_content,
            top: None,
            owners,
            staging,
            directories: BTreeMap::new(),
            warnings,
            skipped: 0,
        })
    }

    /// Reads the whole archive into the staging directory.
    pub fn unpack(&mut self, reader: impl Read) -> anyhow::Result<()> {
        let mut archive = Archive::new(reader);
        for entry in archive.entries()? {
            let mut entry = entry.context("cannot read the archive")?;
            let name = entry.path()?.into_owned();
            self.add(&name, &mut entry).with_context(|| format!("cannot unpack {}", name.display()))?;
        }
        // The sender would fail if nobody read the padding.
        Ok(io::copy(&mut archive.into_inner(), &mut io::sink()).map(drop)?)
    }

    /// The path of an entry below the source.
    fn relative(&mut self, name: &Path) -> anyhow::Result<PathBuf> {
        ensure!(
            name.components().all(|part| part != Component::ParentDir),
            "its path leaves the destination"
        );
        let mut parts = name.components().filter(|part| matches!(part, Component::Normal(_)));
        if !self.is_content {
            let first = parts.next().context("it has no name")?.as_os_str();
            ensure!(
                self.top.get_or_insert_with(|| first.to_owned()) == first,
                "it is not a part of the source"
            );
        }
        Ok(parts.collect())
    }

    fn staged(&self, relative: &Path) -> PathBuf {
        below(&self.staging.path().join(STAGED), relative)
    }

    /// Creates the directories above an entry. That fails if one of them is a link or a file, so none is followed.
    fn create_directories(&mut self, relative: &Path) -> anyhow::Result<()> {
        let missing: Vec<&Path> =
            relative.ancestors().take_while(|path| !self.directories.contains_key(*path)).collect();
        for path in missing.into_iter().rev() {
            fs::create_dir(self.staged(path)).context("cannot create its directory")?;
            self.directories.insert(path.to_owned(), None);
        }
        Ok(())
    }

    fn add(&mut self, name: &Path, entry: &mut Entry<'_, impl Read>) -> anyhow::Result<()> {
        let (relative, kind) = (self.relative(name)?, entry.header().entry_type());
        let (path, attributes) = (self.staged(&relative), Attributes::of(entry.header())?);
        if let Some(parent) = relative.parent() {
            self.create_directories(parent)?;
        }
        match kind {
            EntryType::Directory => {
                self.create_directories(&relative)?;
                self.directories.insert(relative, Some(attributes));
            }
            EntryType::Regular | EntryType::GNUSparse => {
                let mut file = File::create_new(&path)?;
                ensure!(io::copy(entry, &mut file)? == entry.size(), "the archive ends within it");
                attributes.apply(&file)?;
            }
            EntryType::Symlink => symlink(entry.link_name()?.context("it has no target")?, &path)?,
            EntryType::Link => {
                let original = self.relative(&entry.link_name()?.context("it has no target")?)?;
                let is_inside = original.parent().is_some_and(|parent| self.directories.contains_key(parent));
                ensure!(is_inside, "it links to a file that the archive does not have");
                fs::hard_link(self.staged(&original), &path)?;
            }
            _ => {
                self.skipped += 1;
                if self.skipped <= WARNINGS_MAX {
                    self.warnings.push(format!("skipped {}, which is a device or a pipe", name.display()));
                }
                return Ok(());
            }
        }
        if self.owners == Owners::Kept {
            let header = entry.header();
            lchown(&path, Some(header.uid()?.try_into()?), Some(header.gid()?.try_into()?))?;
        }
        Ok(())
    }

    /// Moves the copy to the destination, and returns warnings. A conflict is found before anything has moved.
    pub fn finish(mut self) -> anyhow::Result<Vec<String>> {
        let root = Path::new("");
        let copy = fs::symlink_metadata(self.staged(root))
            .ok()
            .context("the source is neither a file nor a directory")?;
        if self.needs_directory && !copy.is_dir() {
            return Err(fault(
                format!("the directory {} does not exist", self.target.display()),
                "create it first",
            ));
        }
        let (mut pending, mut moves, mut merged) = (vec![root.to_owned()], Vec::new(), BTreeSet::new());
        while let Some(relative) = pending.pop() {
            let target = below(&self.target, &relative);
            let is_directory = self.directories.contains_key(&relative);
            match fs::symlink_metadata(&target).map(|metadata| metadata.is_dir()) {
                Ok(true) if is_directory => {
                    for entry in fs::read_dir(self.staged(&relative))? {
                        pending.push(relative.join(entry?.file_name()));
                    }
                    merged.insert(relative);
                }
                Ok(true) => bail!("a file cannot replace the directory {}", target.display()),
                Ok(false) if is_directory => {
                    bail!("a directory cannot replace the file or link {}", target.display())
                }
                _ => moves.push(relative),
            }
        }
        for relative in moves {
            let target = below(&self.target, &relative);
            fs::rename(self.staged(&relative), &target)
                .with_context(|| format!("cannot write {}", target.display()))?;
        }
        for (relative, attributes) in
            self.directories.iter().rev().filter(|(path, _)| !merged.contains(*path))
        {
            if let Some(attributes) = attributes {
                attributes.apply(&File::open(below(&self.target, relative))?)?;
            }
        }
        if self.skipped > WARNINGS_MAX {
            self.warnings.push(format!("skipped {} more devices and pipes", self.skipped - WARNINGS_MAX));
        }
        Ok(self.warnings)
    }
}

/// `join` would add a slash for an empty path, and the system follows a link before a final slash.
fn below(root: &Path, relative: &Path) -> PathBuf {
    root.components().chain(relative.components()).collect()
}
