//! Atomically replaces destination files, applying the configured owner and permissions.

use std::fs::{File, Permissions};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::Path;

use anyhow::{Context as _, ensure};
use corediscover_host::accounts;
use corediscover_host::files::MODE_PUBLIC;
use corediscover_host::hint::advise;
use rustix::fs::{AtFlags, OFlags, renameat, unlinkat};
use rustix::io::Errno;

use super::location::Location;

/// Mask for the permission bits of a file mode.
const PERMISSIONS: u32 = 0o7777;
/// The suffix appended to a file's name for its backup.
const BACKUP_ENDING: &str = ".bak";

/// Options for writing a destination file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileSettings {
    /// The permissions. If `None`, those of the existing file are kept.
    pub mode: Option<u32>,
    /// The owner's name or UID. If `None`, the owner of the existing file is kept.
    pub user: Option<String>,
    /// The group's name or GID. If `None`, the group of the existing file is kept.
    pub group: Option<String>,
    /// Whether to keep the previous version as `NAME.bak`.
    pub backup: bool,
    /// Whether to create missing parent directories.
    pub create_folders: bool,
}

impl Default for FileSettings {
    fn default() -> Self {
        Self { mode: None, user: None, group: None, backup: false, create_folders: true }
    }
}

impl FileSettings {
    /// Resolves the configured user and group, if any, to a UID and a GID.
    fn owner(&self) -> anyhow::Result<(Option<u32>, Option<u32>)> {
        let user = self.user.as_deref().map(accounts::user).transpose()?;
        Ok((user, self.group.as_deref().map(accounts::group).transpose()?))
    }
}

/// The current state of a destination path.
#[derive(Debug)]
pub(super) enum DestinationState {
    Nothing,
    File {
        file: File,
        text: Vec<u8>,
        mode: u32,
        owner: (u32, u32),
    },
    /// A device or a pipe, such as `/dev/stdout`. It is written to, not replaced.
    Stream,
}

impl DestinationState {
    pub(super) fn at(location: &Location) -> anyhow::Result<Self> {
        Self::read(location).with_context(|| format!("cannot read {}", location.path.display()))
    }

    fn read(location: &Location) -> anyhow::Result<Self> {
        let found = match location.open(OFlags::PATH) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::Nothing),
            entry => entry?.metadata()?,
        };
        if location.is_descriptor || !found.is_file() {
            return Ok(Self::Stream);
        }
        let mut file = location.open(OFlags::RDONLY | OFlags::NONBLOCK)?;
        let found = file.metadata()?;
        ensure!(found.is_file(), "another process has just replaced the file");
        let mut text = Vec::new();
        file.read_to_end(&mut text)?;
        Ok(Self::File { file, text, mode: found.mode() & PERMISSIONS, owner: (found.uid(), found.gid()) })
    }

    /// The file's content; empty if there is no regular file.
    pub(super) fn text(&self) -> &[u8] {
        match self {
            Self::File { text, .. } => text,
            Self::Nothing | Self::Stream => &[],
        }
    }

    /// Whether this is a regular file with the content `wanted`.
    pub(super) fn is(&self, wanted: &[u8]) -> bool {
        matches!(self, Self::File { text, .. } if text == wanted)
    }

    /// Applies the configured owner and permissions to a file whose content is unchanged.
    pub(super) fn adjust(&self, settings: &FileSettings) -> anyhow::Result<()> {
        let Self::File { file, mode, owner, .. } = self else { return Ok(()) };
        let (user, group) = settings.owner()?;
        let has_new_owner = (user.unwrap_or(owner.0), group.unwrap_or(owner.1)) != *owner;
        if has_new_owner {
            fchown(file, user, group)?;
        }
        let wanted = settings.mode.unwrap_or(*mode);
        if has_new_owner || wanted != *mode {
            // Set the mode after chown, which clears the setuid and setgid bits.
            file.set_permissions(Permissions::from_mode(wanted))?;
        }
        Ok(())
    }

    /// Saves the current content as a backup next to the file, replacing any earlier backup.
    pub(super) fn keep(&self, location: &Location) -> anyhow::Result<()> {
        let Self::File { text, mode, .. } = self else {
            tracing::warn!("{} does not exist yet, so there is nothing to back up", location.path.display());
            return Ok(());
        };
        let mut name = location.name.clone();
        name.push(BACKUP_ENDING);
        let settings = FileSettings { mode: Some(*mode), ..FileSettings::default() };
        Draft::write(&location.sibling(name)?, &Self::Nothing, text, &settings)?.publish()
    }
}

/// Resolves the path of a file that is about to be written, and creates its parent directories if `settings` allow it.
pub(super) fn locate(path: &Path, settings: &FileSettings) -> anyhow::Result<Location> {
    let location = Location::find(path, settings.create_folders);
    let location = location.with_context(|| format!("cannot write {}", path.display()))?;
    location.with_context(|| format!("parent directory is missing: {}", directory_of(path).display()))
}

/// Writes to a device or a pipe.
pub(super) fn write_to_stream(location: &Location, text: &[u8]) -> anyhow::Result<()> {
    let write = || {
        let mut stream = location.open(OFlags::WRONLY | OFlags::APPEND)?;
        ensure!(
            location.is_descriptor || !stream.metadata()?.is_file(),
            "another process has just replaced the file"
        );
        Ok(stream.write_all(text)?)
    };
    write().with_context(|| format!("cannot write to {}", location.path.display()))
}

/// A new version of a file, written to a temporary file in the same directory. It is removed on drop unless
/// it was published.
#[derive(Debug)]
pub(super) struct Draft<'a> {
    destination: &'a Location,
    temporary: Location,
}

impl<'a> Draft<'a> {
    /// Writes the temporary file. `present` is the current state of `destination`.
    pub(super) fn write(
        destination: &'a Location,
        present: &DestinationState,
        text: &[u8],
        settings: &FileSettings,
    ) -> anyhow::Result<Self> {
        // Keep the extension for programs that depend on it. The leading dot hides the file from programs
        // that read the whole directory.
        let name = format!(".{}.{}", std::process::id(), destination.name.to_string_lossy());
        let temporary = destination.sibling(name.into())?;
        let draft = Self { destination, temporary };
        draft.fill(present, text, settings).map_err(|error| draft.failed(error))?;
        Ok(draft)
    }

    /// The path of the temporary file.
    pub(super) fn path(&self) -> &Path {
        &self.temporary.path
    }

    /// Renames the temporary file to the destination.
    pub(super) fn publish(self) -> anyhow::Result<()> {
        let Location { directory, name, .. } = self.destination;
        renameat(directory, &self.temporary.name, directory, name)
            .map_err(io::Error::from)
            .and_then(|()| self.destination.sync_directory())
            .map_err(|error| self.failed(error.into()))
    }

    fn fill(&self, present: &DestinationState, text: &[u8], settings: &FileSettings) -> anyhow::Result<()> {
        // An existing entry with this name is never opened, because it could be another user's link.
        self.remove()?;
        let mut file = self.temporary.open(OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL)?;
        file.write_all(text)?;
        let (user, group) = settings.owner()?;
        let before = match present {
            DestinationState::File { mode, owner, .. } => Some((*mode, *owner)),
            DestinationState::Nothing | DestinationState::Stream => None,
        };
        if user.is_some() || group.is_some() {
            fchown(&file, user, group).context("cannot change the file's owner")?;
        }
        if let Some((_, (old_user, old_group))) = before {
            // If only the user is configured, keep the old group, and vice versa.
            let kept = (user.is_none().then_some(old_user), group.is_none().then_some(old_group));
            if let Err(error) = fchown(&file, kept.0, kept.1) {
                tracing::debug!("cannot preserve the owner of {}: {error}", self.destination.path.display());
            }
        }
        // Set the mode after chown, which clears the setuid and setgid bits.
        let mode = settings.mode.or(before.map(|(mode, _)| mode)).unwrap_or(MODE_PUBLIC);
        file.set_permissions(Permissions::from_mode(mode))?;
        Ok(file.sync_all()?)
    }

    fn remove(&self) -> io::Result<()> {
        match unlinkat(&self.temporary.directory, &self.temporary.name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    fn failed(&self, error: anyhow::Error) -> anyhow::Error {
        let kind = error.downcast_ref::<std::io::Error>().map(std::io::Error::kind);
        let error = error.context(format!("cannot write {}", self.destination.path.display()));
        match kind {
            Some(ErrorKind::PermissionDenied) => {
                let dir = directory_of(&self.destination.path).display();
                advise(error, format!("give this user write access to {dir}"))
            }
            Some(ErrorKind::ResourceBusy) => {
                advise(error, "a bind-mounted file cannot be replaced: mount its directory instead")
            }
            _ => error,
        }
    }
}

impl Drop for Draft<'_> {
    fn drop(&mut self) {
        // After `publish`, the temporary file is already gone.
        if let Err(error) = self.remove() {
            tracing::warn!("cannot remove {}: {error}", self.path().display());
        }
    }
}

fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
    use std::path::Path;

    use super::{DestinationState, Draft, FileSettings, locate};

    fn state(path: &Path) -> DestinationState {
        DestinationState::at(&locate(path, &FileSettings::default()).unwrap()).unwrap()
    }

    fn replace(path: &Path, text: &[u8], settings: &FileSettings) -> anyhow::Result<()> {
        let location = locate(path, settings)?;
        let present = DestinationState::at(&location)?;
        if settings.backup {
            present.keep(&location)?;
        }
        Draft::write(&location, &present, text, settings)?.publish()
    }

    fn mode(path: &Path) -> u32 {
        std::fs::metadata(path).unwrap().permissions().mode() & 0o7777
    }

    #[test]
    fn keeps_existing_permissions_unless_a_mode_is_configured() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("new/directory/a.conf");
        replace(&path, b"one", &FileSettings::default()).unwrap();
        assert_eq!((std::fs::read(&path).unwrap(), mode(&path)), (b"one".to_vec(), 0o644));
        let wanted = FileSettings { mode: Some(0o600), backup: true, ..FileSettings::default() };
        replace(&path, b"two", &wanted).unwrap();
        replace(&path, b"three", &FileSettings::default()).unwrap();
        assert_eq!((std::fs::read(&path).unwrap(), mode(&path)), (b"three".to_vec(), 0o600));
        let backup = path.with_extension("conf.bak");
        assert_eq!((std::fs::read(&backup).unwrap(), mode(&backup)), (b"one".to_vec(), 0o644));
        assert_eq!(
            std::fs::read_dir(path.parent().unwrap()).unwrap().count(),
            2,
            "no temporary file remains"
        );
    }

    #[test]
    fn writes_through_a_symlink_and_removes_unpublished_drafts() {
        let root = tempfile::tempdir().unwrap();
        let (real, link) = (root.path().join("real"), root.path().join("link"));
        replace(&real, b"old", &FileSettings::default()).unwrap();
        symlink(&real, &link).unwrap();
        let (location, present) = (locate(&link, &FileSettings::default()).unwrap(), state(&link));
        assert!(present.is(b"old"));
        drop(Draft::write(&location, &present, b"new", &FileSettings::default()).unwrap());
        assert_eq!(std::fs::read(&real).unwrap(), b"old");
        replace(&link, b"new", &FileSettings::default()).unwrap();
        assert!(std::fs::symlink_metadata(&link).unwrap().is_symlink());
        assert_eq!(std::fs::read(&real).unwrap(), b"new");
        assert_eq!(std::fs::read_dir(root.path()).unwrap().count(), 2, "no temporary file remains");
    }

    #[test]
    fn setting_only_the_group_keeps_the_owner() {
        // Only root can change a file's owner, so other users test with their own ids.
        let (me, mine) = (rustix::process::geteuid(), rustix::process::getegid().as_raw());
        let (user, [old, new, last]) =
            if me.is_root() { (1234, [1234, 5678, 4321]) } else { (me.as_raw(), [mine; 3]) };
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("file");
        replace(&path, b"one", &FileSettings::default()).unwrap();
        chown(&path, Some(user), Some(old)).unwrap();
        let group = |group: u32| FileSettings { group: Some(group.to_string()), ..FileSettings::default() };
        let owner = || std::fs::metadata(&path).map(|found| (found.uid(), found.gid())).unwrap();
        replace(&path, b"two", &group(new)).unwrap();
        assert_eq!(owner(), (user, new));
        state(&path).adjust(&group(last)).unwrap();
        assert_eq!(owner(), (user, last));
    }

    #[test]
    fn errors_explain_why_a_file_cannot_be_written() {
        let root = tempfile::tempdir().unwrap();
        let settings = FileSettings { create_folders: false, ..FileSettings::default() };
        let error = replace(&root.path().join("none/file"), b"", &settings).unwrap_err();
        assert!(error.to_string().starts_with("parent directory is missing: "), "{error}");
        let error = replace(root.path(), b"", &settings).unwrap_err();
        assert!(format!("{error:#}").contains("is a directory"), "{error:#}");
        assert!(matches!(state(Path::new("/dev/null")), DestinationState::Stream));
        let settings = FileSettings { user: Some("nobody-here".to_owned()), ..FileSettings::default() };
        let error = format!("{:#}", replace(&root.path().join("file"), b"", &settings).unwrap_err());
        assert!(error.contains("cannot write ") && error.contains("there is no user nobody-here"), "{error}");
    }
}
