//! Keeps a copy on the target, where only root can read it, until the copy is activated or discarded.
//!
//! The copy is `.corediscover-move-HASH/ID/data`, where `HASH` identifies the store and `ID` the attempt.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::ErrorKind;
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use corediscover_host::hint::WithHint as _;
use corediscover_scheduler::model::unit_data::Store;
use ring::digest::{SHA256, digest};
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use super::archive::{self, DATA};
use super::engine;
use super::facts::Facts;
use super::location::Location;
use super::tree::{self, STAGING_PREFIX};

const ID_BYTES_MAX: usize = 64;
const VERIFIED: &str = "verified";
/// The tar of a superseded attempt can add files until its directory is gone.
const REMOVAL_RETRIES: usize = 20;

/// A directory that only we can enter. It is used through its descriptor, because another user may own its parent
/// and could replace it with a link.
pub(super) struct PrivateDirectory(File);

impl PrivateDirectory {
    pub(super) fn create(path: &Path) -> Result<Self> {
        DirBuilder::new()
            .mode(0o700)
            .create(path)
            .with_context(|| format!("cannot create {}", path.display()))?;
        let directory = Self::open(path)?;
        // The copied files must not inherit an ACL from the target.
        match rustix::fs::fremovexattr(&directory.0, "system.posix_acl_default") {
            Ok(()) | Err(Errno::NODATA | Errno::NOTSUP) => Ok(directory),
            Err(error) => Err(error).with_context(|| format!("cannot remove the ACL of {}", path.display())),
        }
    }

    fn open(path: &Path) -> Result<Self> {
        let file = File::from(rustix::fs::open(
            path,
            OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC,
            Mode::empty(),
        )?);
        let metadata = file.metadata()?;
        let is_private =
            metadata.uid() == rustix::process::geteuid().as_raw() && metadata.mode() & 0o777 == 0o700;
        ensure!(is_private, "other users have access to {}", path.display());
        Ok(Self(file))
    }

    pub(super) fn join(&self, name: &str) -> PathBuf {
        format!("/proc/self/fd/{}/{name}", self.0.as_raw_fd()).into()
    }

    /// Like [`Self::join`], for a child process.
    pub(super) fn shared_path(&self, name: &str) -> PathBuf {
        format!("/proc/{}/fd/{}/{name}", std::process::id(), self.0.as_raw_fd()).into()
    }
}

/// The staging directory of one attempt for one store.
pub(super) struct Staging(PrivateDirectory);

impl Staging {
    pub(super) fn create(location: &Location, id: &str, is_directory: bool) -> Result<Self> {
        check_id(id)?;
        discard(location)?;
        let root = PrivateDirectory::create(&root(location))?;
        let staging = Self(PrivateDirectory::create(&root.join(id))?);
        if is_directory {
            fs::create_dir(staging.data())?;
        }
        Ok(staging)
    }

    pub(super) fn open(location: &Location, id: &str) -> Result<Self> {
        check_id(id)?;
        PrivateDirectory::open(&root(location))
            .and_then(|root| PrivateDirectory::open(&root.join(id)))
            .map(Self)
            .with_context(|| format!("this attempt's copy of {} is gone", location.path.display()))
            .hint("another move or restore has replaced or cancelled this one; if none is running, run the command again")
    }

    pub(super) fn data(&self) -> PathBuf {
        self.0.join(DATA)
    }

    /// The path of an entry through which a child process reaches it too.
    pub(super) fn shared_path(&self, name: &str) -> PathBuf {
        self.0.shared_path(name)
    }

    pub(super) fn receive(&self, input: Stdio) -> Result<()> {
        archive::extract(&self.0.join(if self.data().is_dir() { DATA } else { "." }), input)?;
        self.sync(&self.data())
    }

    /// Writes the copy, which is now at `path`, to the disk.
    ///
    /// One `syncfs` is much faster than an `fsync` for each file. But it reports the last write error of any file on
    /// the file system, even an old one. After an error, the copy's own files therefore decide the result.
    pub(super) fn sync(&self, path: &Path) -> Result<()> {
        rustix::fs::syncfs(&self.0.0)
            .or_else(|_| tree::sync(path))
            .context("cannot write the copy to the disk")
            .hint("check that disk and its free space (`dmesg` shows disk errors), or choose another machine")
    }

    pub(super) fn mark_verified(&self) -> Result<()> {
        File::create(self.0.join(VERIFIED)).map(drop).context("cannot mark the copy as verified")
    }

    /// Removes the mark, so that a copy that has been moved in part is never activated again.
    pub(super) fn take_verified(&self) -> Result<()> {
        fs::remove_file(self.0.join(VERIFIED)).context("the copy has not been verified")
    }
}

fn check_id(id: &str) -> Result<()> {
    let is_plain = id.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    ensure!(is_plain && (1..=ID_BYTES_MAX).contains(&id.len()), "{id:?} is not a valid id for a move");
    Ok(())
}

/// Distinguishes the stores in one directory, whose own names may be too long for a prefix.
pub(super) fn hash(location: &Location) -> String {
    tree::hex(&digest(&SHA256, location.path.as_os_str().as_bytes()).as_ref()[..6])
}

pub(super) fn root(location: &Location) -> PathBuf {
    location.work_directory().join(format!("{STAGING_PREFIX}{}", hash(location)))
}

/// Creates the volume or the missing parents, and an empty staging directory.
pub(super) fn prepare(source: &Facts, id: &str) -> Result<Staging> {
    match &source.store {
        Store::Volume { engine, name } => engine::create_volume(engine, name, &source.labels)?,
        Store::Path(path) => create_parents(Path::new(path), source, id)?,
    }
    Staging::create(&Location::of(&source.store)?, id, source.is_directory)
}

fn create_parents(path: &Path, source: &Facts, id: &str) -> Result<()> {
    check_id(id)?;
    let missing: Vec<&Path> = path.ancestors().skip(1).take_while(|parent| !parent.exists()).collect();
    for parent in missing.into_iter().rev() {
        let original =
            source.ancestors.get(parent).with_context(|| format!("the source lacks {}", parent.display()))?;
        // A crash must not leave a parent with the wrong owner, which the next attempt would keep.
        let temporary = parent.with_file_name(format!("{STAGING_PREFIX}{id}"));
        let PrivateDirectory(directory) = PrivateDirectory::create(&temporary)?;
        fchown(&directory, Some(original.user), Some(original.group))
            .and_then(|()| directory.set_permissions(Permissions::from_mode(original.mode)))
            .and_then(|()| fs::rename(&temporary, parent))
            .with_context(|| format!("cannot create {}", parent.display()))?;
    }
    Ok(())
}

/// Removes the staging directories of all attempts.
pub(super) fn discard(location: &Location) -> Result<()> {
    let root = root(location);
    if let Ok(directory) = PrivateDirectory::open(&root) {
        // The marks go first, so that a crash cannot leave half a copy that counts as verified.
        for id in tree::names(&directory.join("."))? {
            corediscover_host::files::remove_if_there(&directory.join(".").join(id).join(VERIFIED))?;
        }
    }
    let mut retries = 0;
    loop {
        match fs::remove_dir_all(&root) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty && retries < REMOVAL_RETRIES => {
                retries += 1;
            }
            result => return result.with_context(|| format!("cannot remove {}", root.display())),
        }
    }
}
