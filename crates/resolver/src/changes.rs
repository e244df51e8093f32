//! Applies changes to files, and collects messages about them and the restarts that they require.

use std::fs::{Metadata, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_host::files::{MODE_PUBLIC, read_if_there, remove_if_there, sync_folder, write_atomic};
use corediscover_host::hint::WithHint as _;

use super::system::{self, Reread};
use crate::model::{DELEGATE, UNSETTLED};

/// Mode of world-readable directories.
const MODE_PUBLIC_DIRECTORY: u32 = 0o755;

/// The changes made so far. The resolver is reloaded once, after all changes.
#[derive(Debug)]
pub(super) struct Changes {
    made: Vec<String>,
    notes: Vec<String>,
    wait: bool,
}

impl Default for Changes {
    fn default() -> Self {
        Self { made: Vec::new(), notes: Vec::new(), wait: true }
    }
}

impl Changes {
    pub(super) fn without_waiting() -> Self {
        Self { wait: false, ..Self::default() }
    }

    pub(super) fn made(&mut self, what: impl Into<String>) {
        self.made.push(what.into());
    }

    pub(super) fn note(&mut self, what: impl Into<String>) {
        self.notes.push(what.into());
    }

    /// Writes one of the resolver's configuration files, or removes it if `text` is `None`.
    pub(super) fn file(&mut self, path: &str, text: Option<&str>) -> anyhow::Result<()> {
        if !differs(Path::new(path), text)? {
            return Ok(());
        }
        let needed = if path == DELEGATE { Reread::Reload } else { Reread::Restart };
        // Record this first, so that after an interruption the next run still makes the resolver read the file.
        if unsettled()? < Some(needed) {
            set(UNSETTLED, Some(needed.word()))?;
        }
        set(path, text)?;
        self.made(if text.is_some() { format!("wrote {path}") } else { format!("removed {path}") });
        Ok(())
    }

    /// Reloads or restarts the resolver if one of its files was changed, by this run or by an interrupted
    /// earlier one.
    pub(super) fn settle(&mut self) -> anyhow::Result<()> {
        let Some(how) = unsettled()? else { return Ok(()) };
        system::read_again(how, self.wait)?;
        set(UNSETTLED, None)?;
        self.made(match how {
            Reread::Reload => "reloaded the resolver",
            Reread::Restart => "restarted the resolver",
        });
        Ok(())
    }

    /// The changes made, and notes for the user.
    pub(super) fn into_parts(self) -> (Vec<String>, Vec<String>) {
        (self.made, self.notes)
    }
}

/// The pending reload or restart, if the resolver has not yet read its changed files.
fn unsettled() -> anyhow::Result<Option<Reread>> {
    let word = read_if_there(Path::new(UNSETTLED))?;
    Ok(word
        .map(|word| if word == Reread::Reload.word().as_bytes() { Reread::Reload } else { Reread::Restart }))
}

/// Creates a directory that the resolver, which does not run as root, can read. Ignores the umask.
fn make_public(dir: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(dir)?;
    std::fs::set_permissions(dir, Permissions::from_mode(MODE_PUBLIC_DIRECTORY))
}

/// Whether the file's content differs from `text`.
fn differs(path: &Path, text: Option<&str>) -> anyhow::Result<bool> {
    Ok(read_if_there(path)?.as_deref() != text.map(str::as_bytes))
}

/// Writes or removes a file, and returns whether that was necessary. A directory that becomes empty is
/// removed too, since we may have created it.
pub(super) fn set(path: &str, text: Option<&str>) -> anyhow::Result<bool> {
    let path = Path::new(path);
    if !differs(path, text)? {
        return Ok(false);
    }
    let dir = path.parent().unwrap_or(Path::new("/"));
    if let Some(text) = text {
        if !dir.exists() {
            make_public(dir)
                .with_context(|| format!("cannot create the directory {}", dir.display()))
                .hint("in a systemd unit, add it to ReadWritePaths=")?;
        }
        match std::fs::canonicalize(path) {
            // An existing file keeps its location, owner and mode, which an operator may have chosen.
            Ok(place) => replace(&place, text)?,
            Err(_) => write_as(path, text, MODE_PUBLIC)?,
        }
    } else {
        remove_if_there(path).with_context(|| format!("cannot remove {}", path.display()))?;
        // Fails if the directory contains other files, which is fine.
        drop(std::fs::remove_dir(dir));
    }
    Ok(true)
}

/// Writes a file with this mode regardless of the umask.
fn write_as(path: &Path, text: &str, mode: u32) -> anyhow::Result<()> {
    write_atomic(path, text.as_bytes(), mode)?;
    std::fs::set_permissions(path, Permissions::from_mode(mode))
        .with_context(|| format!("cannot set the permissions of {}", path.display()))
}

/// Replaces the content of an existing file and keeps its owner, group and mode.
fn replace(path: &Path, text: &str) -> anyhow::Result<()> {
    let found =
        std::fs::metadata(path).with_context(|| format!("cannot read the metadata of {}", path.display()))?;
    let mode = found.permissions().mode() & 0o777;
    if is_ours(&found) {
        return write_as(path, text, mode);
    }
    let beside = beside(path);
    let written = write_as(&beside, text, mode).and_then(|()| {
        chown(&beside, Some(found.uid()), Some(found.gid()))
            .with_context(|| format!("cannot preserve the owner of {}", path.display()))
            .hint("systemd units may lack this permission: run the command once as root, or make root the owner of the file")?;
        std::fs::rename(&beside, path).with_context(|| format!("cannot write {}", path.display()))?;
        sync_folder(path.parent().unwrap_or(Path::new("/")))
            .with_context(|| format!("cannot write {}", path.display()))
    });
    if written.is_err() {
        remove_if_there(&beside).with_context(|| format!("cannot remove {}", beside.display()))?;
    }
    written
}

/// Whether the file has the owner and group that this process's new files get.
fn is_ours(found: &Metadata) -> bool {
    (found.uid(), found.gid()) == (rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw())
}

/// A temporary name in the same directory that no program reads.
fn beside(path: &Path) -> PathBuf {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    path.with_file_name(format!(".{name}.corediscover"))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};

    use corediscover_host::files::{MODE_PUBLIC, write_atomic};

    use super::set;

    #[test]
    fn a_changed_file_keeps_its_location_owner_and_mode() {
        let dir = tempfile::tempdir().unwrap();
        let (real, link) = (dir.path().join("real.json"), dir.path().join("etc/daemon.json"));
        std::fs::create_dir(dir.path().join("etc")).unwrap();
        write_atomic(&real, b"{}\n", MODE_PUBLIC).unwrap();
        std::fs::set_permissions(&real, std::fs::Permissions::from_mode(0o640)).unwrap();
        // Only root can change a file's owner; mode and link are tested for all users.
        let is_root = rustix::process::geteuid().is_root();
        if is_root {
            chown(&real, Some(1234), Some(2345)).unwrap();
        }
        symlink("../real.json", &link).unwrap();
        assert!(set(link.to_str().unwrap(), Some("{ }\n")).unwrap());
        assert!(std::fs::symlink_metadata(&link).unwrap().is_symlink(), "the link must remain a link");
        let found = std::fs::metadata(&real).unwrap();
        assert_eq!(
            (std::fs::read(&real).unwrap(), found.permissions().mode() & 0o777),
            (b"{ }\n".to_vec(), 0o640)
        );
        if is_root {
            assert_eq!((found.uid(), found.gid()), (1234, 2345));
        }
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 2, "no temporary file may remain");
    }
}
