//! Atomic file operations: a file always has either its old or its new content.

use std::fs::File;
use std::io::{ErrorKind, Read as _};
use std::path::Path;

use anyhow::Context as _;
use corediscover_base::text;

use super::disk::{self, Disk, FileLock, HostDisk};
use crate::bounded;
use crate::hint::{WithHint as _, fault};

/// Mode of files that may contain addresses and tokens: only the owner may read them.
pub const MODE_PRIVATE: u32 = 0o600;
/// Mode of files that every user may read, such as units and drop-ins.
pub const MODE_PUBLIC: u32 = 0o644;

/// Hint for a file that a newer version has written.
pub const ADVICE_NEWER: &str =
    "it was written by a newer version of this program: use that version, or start with an empty --data-dir";

/// Replaces the content of `path` atomically and durably.
///
/// # Errors
/// The error names the path. The old content remains.
pub fn write_atomic(path: &Path, bytes: &[u8], mode: u32) -> anyhow::Result<()> {
    write_atomic_on(&HostDisk, path, bytes, mode)
}

/// As [`write_atomic`], on any disk.
///
/// # Errors
/// The error names the path. The old content remains.
pub fn write_atomic_on(disk: &dyn Disk, path: &Path, bytes: &[u8], mode: u32) -> anyhow::Result<()> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let name = path.file_name().with_context(|| format!("{} is not a file name", path.display()))?;
    let temporary = dir.join(format!(".{}.{}.new", name.to_string_lossy(), std::process::id()));
    disk::replace(disk, path, &temporary, bytes, mode)
        .with_context(|| format!("cannot write {}", path.display()))
}

/// Makes created, renamed and removed entries of the directory `dir` survive a power failure.
///
/// # Errors
/// The operating system's error.
pub fn sync_folder(dir: &Path) -> std::io::Result<()> {
    HostDisk.sync_folder(dir)
}

/// Reads a text file written by a person or another program, in any encoding that [`text::decode`] supports.
/// The path `-` has no special meaning. The size is limited to [`bounded::INPUT_BYTES_MAX`].
///
/// # Errors
/// The error names the path and, if the file cannot be decoded, the line of the invalid byte.
pub fn read_text(path: &Path) -> anyhow::Result<String> {
    read_text_at_most(path, bounded::INPUT_BYTES_MAX)
}

/// As [`read_text`], with another limit.
///
/// # Errors
/// Same as [`read_text`].
pub fn read_text_at_most(path: &Path, bytes_max: u64) -> anyhow::Result<String> {
    let bytes = File::open(path)
        .and_then(|file| bounded::read_from(file, bytes_max))
        .with_context(|| format!("cannot read {}", path.display()))?;
    Ok(text::decode(&bytes).with_context(|| path.display().to_string())?.into_owned())
}

/// The content of `path`, or `None` if the file does not exist.
///
/// # Errors
/// If it exists but cannot be read; names the path.
pub fn read_if_there(path: &Path) -> anyhow::Result<Option<Vec<u8>>> {
    read_if_there_on(&HostDisk, path)
}

/// As [`read_if_there`], on any disk.
///
/// # Errors
/// If it exists but cannot be read; names the path.
pub fn read_if_there_on(disk: &dyn Disk, path: &Path) -> anyhow::Result<Option<Vec<u8>>> {
    match disk.read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

/// As [`read_if_there`], for a file that this program did not write. It never reads much more than `bytes_max`,
/// even from a device or a growing file.
///
/// # Errors
/// If the file exists but cannot be read or is too large; names the path.
pub fn read_at_most(path: &Path, bytes_max: u64) -> anyhow::Result<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    match File::open(path).and_then(|file| file.take(bytes_max + 1).read_to_end(&mut bytes)) {
        Ok(length) if length as u64 > bytes_max => Err(fault(
            format!("{} is larger than the limit of {bytes_max} bytes", path.display()),
            "check that it is the intended file, and shorten or remove it",
        )),
        Ok(_) => Ok(Some(bytes)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

/// Removes `path`; succeeds if it does not exist.
///
/// # Errors
/// The operating system's error.
pub fn remove_if_there(path: &Path) -> std::io::Result<()> {
    HostDisk.remove(path)
}

/// Reserves `dir` for this process by locking the file `path` in it, until the result is dropped.
///
/// # Errors
/// If another process holds the lock, or the file cannot be created.
pub fn lock(disk: &dyn Disk, dir: &Path, path: &Path) -> anyhow::Result<Box<dyn FileLock>> {
    let held = disk
        .lock(path)
        .with_context(|| format!("cannot lock {}", path.display()))
        .hint("set --data-dir to a directory that this user can write to")?;
    held.ok_or_else(|| {
        fault(
            format!("the data directory {} is in use by another process", dir.display()),
            "stop the other agent, or give this one its own directory with --data-dir",
        )
    })
}

/// Creates a directory and its parents, accessible only to the owner.
///
/// # Errors
/// The error names the directory.
pub fn create_private_folder(path: &Path) -> anyhow::Result<()> {
    create_private_folder_on(&HostDisk, path)
}

/// As [`create_private_folder`], on any disk.
///
/// # Errors
/// The error names the directory.
pub fn create_private_folder_on(disk: &dyn Disk, path: &Path) -> anyhow::Result<()> {
    disk.create_folder(path).with_context(|| format!("cannot create the directory {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::{MODE_PRIVATE, read_at_most, read_if_there, write_atomic};

    #[test]
    fn a_write_replaces_the_whole_file_and_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.json");
        write_atomic(&path, b"old old old", MODE_PRIVATE).unwrap();
        write_atomic(&path, b"new", MODE_PRIVATE).unwrap();
        assert_eq!(read_if_there(&path).unwrap().unwrap(), b"new");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
        assert_eq!(read_if_there(&dir.path().join("none")).unwrap(), None);
    }

    #[test]
    fn a_failed_write_names_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let error = write_atomic(&dir.path().join("no/such/file"), b"", MODE_PRIVATE).unwrap_err();
        assert!(error.to_string().contains("no/such/file"), "{error}");
    }

    #[test]
    fn a_limited_read_rejects_larger_and_endless_files() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        assert_eq!(read_at_most(&path, 4).unwrap(), None);
        write_atomic(&path, b"1234", MODE_PRIVATE).unwrap();
        assert_eq!(read_at_most(&path, 4).unwrap().unwrap(), b"1234");
        for path in [path, "/dev/zero".into()] {
            let error = crate::hint::causes(&read_at_most(&path, 3).unwrap_err());
            assert_eq!(error, format!("{} is larger than the limit of 3 bytes", path.display()));
        }
    }
}
