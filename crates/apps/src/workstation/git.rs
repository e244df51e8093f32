//! Reads the state of the project's git checkout. Without git, or outside a checkout, nothing is tracked.

use std::ffi::OsStr;
use std::path::Path;
use std::process::{Command, Stdio};

fn git<A: AsRef<OsStr>>(directory: &Path, arguments: &[A]) -> Option<String> {
    let mut command = Command::new("git");
    // A checkout's configuration can name a program as its file system monitor.
    command
        .args(["--literal-pathspecs", "--no-optional-locks", "-c", "core.fsmonitor=false"])
        .args(arguments);
    let output = command.current_dir(directory).stdin(Stdio::null()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// The tracked files in a directory and in its submodules, relative to the directory.
pub(super) fn tracked_files(directory: &Path) -> Vec<String> {
    let output = git(directory, &["ls-files", "-z", "--recurse-submodules"]).unwrap_or_default();
    output.split_terminator('\0').map(str::to_owned).collect()
}

pub(super) fn is_tracked(file: &Path) -> bool {
    let (Some(directory), Some(name)) = (file.parent(), file.file_name()) else { return false };
    git(directory, &["ls-files".as_ref(), "--".as_ref(), name]).is_some_and(|output| !output.is_empty())
}

/// The abbreviated id of the current commit. As in `git describe`, `-dirty` follows if a tracked file differs from it.
pub fn commit(directory: &Path) -> Option<String> {
    let id = git(directory, &["rev-parse", "--short=12", "HEAD"])?;
    let changes = git(directory, &["status", "--porcelain", "--untracked-files=no"])?;
    Some(format!("{}{}", id.trim(), if changes.is_empty() { "" } else { "-dirty" }))
}
