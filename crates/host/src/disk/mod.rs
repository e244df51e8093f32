//! File operations for durable data. The same code runs on this machine's disk and, in tests, on a simulated one with
//! all kinds of faults (`simulated.rs`).
//!
//! The trait is used as `dyn`: its overhead is negligible beside the system calls.

#[cfg(any(test, feature = "simulation"))]
mod faults;
#[cfg(any(test, feature = "simulation"))]
mod names;
#[cfg(any(test, feature = "simulation"))]
mod sectors;
#[cfg(any(test, feature = "simulation"))]
pub mod simulated;

use std::fmt::Debug;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

/// A disk with directories and files.
///
/// Written data is durable once the file is synced. A created, renamed or removed entry is durable once its
/// directory is synced. After a failed sync, the data written before it may be lost, even if a second sync
/// succeeds.
pub trait Disk: Debug + Send + Sync {
    /// Creates a directory and its parents, accessible only to the owner; succeeds if it exists.
    ///
    /// # Errors
    /// For this and all other methods: the operating system's errors.
    fn create_folder(&self, dir: &Path) -> io::Result<()>;

    /// Creates an empty file, or truncates an existing one.
    fn create(&self, path: &Path, mode: u32) -> io::Result<Box<dyn DiskFile>>;

    /// Opens an existing file for writing.
    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>>;

    /// Reads a whole file.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;

    /// Whether a file or directory exists.
    fn exists(&self, path: &Path) -> io::Result<bool>;

    /// Renames a file or directory, replacing any existing file at `to`.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file; succeeds if it does not exist.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Removes a directory with its contents.
    fn remove_folder(&self, dir: &Path) -> io::Result<()>;

    /// Locks a file, creating it if necessary. The lock is released when the result is dropped or the process
    /// exits. Returns `None` if another process holds the lock.
    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn FileLock>>>;

    /// The entries of a directory, sorted.
    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>>;

    /// Makes created, renamed and removed entries of a directory durable.
    fn sync_folder(&self, dir: &Path) -> io::Result<()>;

    /// Free bytes on the disk that holds a directory.
    fn free(&self, dir: &Path) -> io::Result<u64>;

    /// An unpredictable number.
    fn random(&self) -> u64;

    /// Whether blocking operations may run on other threads. False in simulations, which must be deterministic.
    fn threads(&self) -> bool;

    /// The simulated duration of the next write and its sync, which the caller must sleep for. Zero on a real
    /// disk.
    #[cfg(any(test, feature = "simulation"))]
    fn delay(&self) -> std::time::Duration {
        std::time::Duration::ZERO
    }
}

/// A file lock, held until dropped.
pub trait FileLock: Debug + Send + Sync {}

/// A file locked by this process.
#[derive(Debug)]
struct LockedFile(File);

impl FileLock for LockedFile {}

impl Drop for LockedFile {
    /// Closing alone is not enough: a child process that was forked at this moment has the file open until it executes its
    /// program, and would keep the lock.
    fn drop(&mut self) {
        if let Err(error) = self.0.unlock() {
            tracing::debug!(
                "cannot unlock a file; it stays locked until all its descriptors are closed: {error}"
            );
        }
    }
}

/// A file open for writing.
pub trait DiskFile: Debug + Send + Sync {
    /// Writes all of `bytes` at `offset`. After an error, a part may have been written.
    ///
    /// # Errors
    /// For this and all other methods: the operating system's errors.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Makes written data durable (fdatasync).
    fn sync_data(&self) -> io::Result<()>;

    /// Makes written data and the file's length durable (fsync).
    fn sync_all(&self) -> io::Result<()>;
}

/// This machine's disk.
#[derive(Debug, Clone, Copy, Default)]
pub struct HostDisk;

impl Disk for HostDisk {
    fn create_folder(&self, dir: &Path) -> io::Result<()> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)
    }

    fn create(&self, path: &Path, mode: u32) -> io::Result<Box<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(mode);
        Ok(Box::new(options.open(path)?))
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(OpenOptions::new().write(true).open(path)?))
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        crate::bounded::read_bulk(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        path.try_exists()
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        match fs::remove_file(path) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    fn remove_folder(&self, dir: &Path) -> io::Result<()> {
        fs::remove_dir_all(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn FileLock>>> {
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(false).mode(0o600);
        let file = options.open(path)?;
        match file.try_lock() {
            Ok(()) => Ok(Some(Box::new(LockedFile(file)))),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        let mut paths: Vec<PathBuf> =
            fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>()?;
        paths.sort();
        Ok(paths)
    }

    fn sync_folder(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }

    fn free(&self, dir: &Path) -> io::Result<u64> {
        let disk = rustix::fs::statvfs(dir)?;
        Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
    }

    fn random(&self) -> u64 {
        uuid::Uuid::new_v4().as_u64_pair().0
    }

    fn threads(&self) -> bool {
        true
    }
}

impl DiskFile for File {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        Self::sync_data(self)
    }

    fn sync_all(&self) -> io::Result<()> {
        Self::sync_all(self)
    }
}

/// Replaces `path` atomically: writes and syncs `temporary` beside it, renames `temporary`, and syncs the
/// directory.
///
/// # Errors
/// The disk's errors. The old file remains until the rename. If syncing the directory fails, either version may
/// remain.
pub fn replace(disk: &dyn Disk, path: &Path, temporary: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    replace_with_parts(disk, path, temporary, &[bytes], mode)
}

/// Like [`replace`], for content that is too large to be copied into one buffer.
pub fn replace_with_parts(
    disk: &dyn Disk,
    path: &Path,
    temporary: &Path,
    parts: &[&[u8]],
    mode: u32,
) -> io::Result<()> {
    let write = |file: Box<dyn DiskFile>| {
        parts
            .iter()
            .try_fold(0, |offset, part| file.write_at(part, offset).map(|()| offset + part.len() as u64))?;
        file.sync_all()
    };
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let written = disk
        .create(temporary, mode)
        .and_then(write)
        .and_then(|()| disk.rename(temporary, path))
        .and_then(|()| disk.sync_folder(dir));
    if written.is_err() {
        // Report the original error, not an error from the cleanup.
        drop(disk.remove(temporary));
    }
    written
}

/// Whether this many bytes may fit on the disk. Returns `true` if the free space is unknown, leaving it to
/// the write to fail.
pub fn may_fit(disk: &dyn Disk, dir: &Path, bytes: u64) -> bool {
    !disk.free(dir).is_ok_and(|free| free < bytes)
}

/// Whether an error means that the disk is full, so that the write may succeed later.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use super::{Disk as _, HostDisk, LockedFile};

    #[test]
    fn lock_is_released_while_a_child_still_has_the_file_open() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lock");
        let file = File::create(&path).unwrap();
        let of_child = file.try_clone().unwrap();
        file.try_lock().unwrap();
        let held = LockedFile(file);
        assert!(HostDisk.lock(&path).unwrap().is_none());
        drop(held);
        assert!(HostDisk.lock(&path).unwrap().is_some());
        drop(of_child);
    }
}
