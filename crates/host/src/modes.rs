//! Reads the permissions of the executables that the systemd units run and of the files that the agent stores.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use corediscover_base::host_facts::{Entry, Purpose};

/// Maximum number of files checked in a data directory. A Raft log has a few dozen.
const FILES_MAX: usize = 10_000;

/// Whether every user may read this file and enter all directories above it.
///
/// # Errors
/// If the mode of the file or a directory cannot be read.
pub fn is_world_readable(path: &Path) -> anyhow::Result<bool> {
    for part in std::fs::canonicalize(path)?.ancestors() {
        let found = std::fs::metadata(part)?;
        let needed = if found.is_dir() { 0o001 } else { 0o004 };
        if found.permissions().mode() & needed == 0 {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The files checked so far.
#[derive(Debug, Default)]
pub struct Modes {
    seen: BTreeSet<PathBuf>,
    /// Files and directories with their permissions.
    pub entries: Vec<Entry>,
    /// Paths that could not be checked, with the reasons.
    pub unread: Vec<String>,
}

impl Modes {
    /// Checks a file and its parent directories. For a symbolic link, the link's parents and its target are
    /// checked. Missing files are skipped.
    pub fn file(&mut self, path: &Path, purpose: Purpose) {
        for part in path.ancestors() {
            self.inspect(part, purpose);
        }
        match std::fs::canonicalize(path) {
            Ok(real) if real != path => real.ancestors().for_each(|part| self.inspect(part, purpose)),
            Err(error) if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                self.unread.push(format!("{}: {error}", path.display()));
            }
            _ => {}
        }
    }

    /// Like [`Modes::file`], but also checks everything in the directory.
    pub fn tree(&mut self, path: &Path, purpose: Purpose) {
        self.file(path, purpose);
        let mut dirs = vec![path.to_owned()];
        while let Some(dir) = dirs.pop() {
            let entries = match std::fs::read_dir(&dir) {
                Ok(entries) => entries,
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                Err(error) => {
                    self.unread.push(format!("{}: {error}", dir.display()));
                    continue;
                }
            };
            for entry in entries.flatten() {
                if self.seen.len() >= FILES_MAX {
                    self.unread.push(format!("{} has more than {FILES_MAX} files", path.display()));
                    return;
                }
                let path = entry.path();
                if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                    dirs.push(path.clone());
                }
                self.inspect(&path, purpose);
            }
        }
    }

    fn inspect(&mut self, path: &Path, purpose: Purpose) {
        if path.as_os_str().is_empty() || !self.seen.insert(path.to_owned()) {
            return;
        }
        match std::fs::symlink_metadata(path) {
            // The mode of a link has no meaning; its target is checked separately.
            Ok(found) if found.is_symlink() => {}
            Ok(found) => self.entries.push(Entry {
                path: path.display().to_string(),
                purpose,
                mode: found.permissions().mode(),
                folder: found.is_dir(),
            }),
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {}
            Err(error) => self.unread.push(format!("{}: {error}", path.display())),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use corediscover_base::host_facts::Purpose;

    use super::Modes;
    use crate::files::{MODE_PUBLIC, write_atomic};

    #[test]
    fn files_directories_and_link_targets_are_checked_once() {
        let root = tempfile::tempdir().unwrap();
        let real = root.path().join("real");
        std::fs::create_dir_all(real.join("deep")).unwrap();
        write_atomic(&real.join("deep/file"), b"", MODE_PUBLIC).unwrap();
        std::fs::set_permissions(&real, std::fs::Permissions::from_mode(0o777)).unwrap();
        symlink(real.join("deep"), root.path().join("link")).unwrap();
        let mut modes = Modes::default();
        modes.file(&root.path().join("link/file"), Purpose::Runs);
        modes.file(&root.path().join("link/file"), Purpose::Runs);
        modes.tree(&real, Purpose::State);
        modes.file(&root.path().join("none"), Purpose::Unit);
        let mode = |name: &str| {
            let name = real.join(name).display().to_string();
            let found: Vec<u32> = modes
                .entries
                .iter()
                .filter(|entry| entry.path == name)
                .map(|entry| entry.mode & 0o777)
                .collect();
            found
        };
        assert_eq!(mode("deep/file"), [0o644]);
        assert_eq!(real.display().to_string(), format!("{}/real", root.path().display()));
        assert!(
            modes
                .entries
                .iter()
                .any(|entry| entry.path == real.display().to_string() && entry.mode & 0o002 != 0)
        );
        assert!(modes.unread.is_empty(), "{:?}", modes.unread);
    }
}
