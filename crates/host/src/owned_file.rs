//! Reads small files from a directory that a less privileged user controls, without following that user's links or
//! blocking on a pipe.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{Mode, OFlags, open, openat};

/// Maximum size of a file, which contains one UUID or one UID.
const FILE_BYTES_MAX: u64 = 64;

/// Follows a symlink, because systemd creates one for the data directory of a `DynamicUser`.
pub(crate) fn open_directory(path: &Path) -> io::Result<File> {
    Ok(open(path, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?.into())
}

pub(crate) fn open_in(directory: &File, name: &str) -> io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(openat(directory, name, flags, Mode::empty())?.into())
}

/// Returns the content and the owner of a small file that the directory's owner has written.
pub(crate) fn read_owned(directory: &File, name: &str) -> io::Result<(String, u32)> {
    let file = open_in(directory, name)?;
    let metadata = file.metadata()?;
    // A hard link to another user's file has that user as its owner.
    if !metadata.is_file() || metadata.uid() != directory.metadata()?.uid() {
        return Err(io::Error::other("it is not a regular file of the directory's owner"));
    }
    if metadata.len() > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it is larger than {FILE_BYTES_MAX} bytes")));
    }
    Ok((io::read_to_string(file.take(FILE_BYTES_MAX))?, metadata.uid()))
}
