//! Changes a directory to which containers can write, without following their symbolic links.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use nix::libc::{O_DIRECTORY, O_NOFOLLOW, O_NONBLOCK};

/// An open directory. A container cannot redirect its paths by replacing one of its ancestors with a link.
pub(super) struct PinnedDirectory(File);

impl PinnedDirectory {
    /// The operator may have replaced the directory itself with a link to another disk.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        OpenOptions::new().read(true).custom_flags(O_DIRECTORY).open(path).map(Self)
    }

    /// Opens a directory below this one. No component may be a link.
    pub(super) fn descend(&self, relative: &Path) -> io::Result<Self> {
        let step = |parent: Self, name: &std::ffi::OsStr| {
            OpenOptions::new()
                .read(true)
                .custom_flags(O_DIRECTORY | O_NOFOLLOW)
                .open(parent.path(name))
                .map(Self)
        };
        relative.iter().try_fold(Self(self.0.try_clone()?), step)
    }

    /// The path of an entry, for calls that do not follow the last component.
    pub(super) fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        Path::new(&format!("/proc/self/fd/{}", self.0.as_raw_fd())).join(name)
    }

    /// Opens a regular file for reading.
    pub(super) fn read(&self, name: impl AsRef<Path>) -> io::Result<File> {
        // Opening a FIFO would block.
        let file =
            OpenOptions::new().read(true).custom_flags(O_NOFOLLOW | O_NONBLOCK).open(self.path(name))?;
        if file.metadata()?.is_file() { Ok(file) } else { Err(io::Error::other("it is not a regular file")) }
    }

    pub(super) fn file(&self) -> &File {
        &self.0
    }
}
