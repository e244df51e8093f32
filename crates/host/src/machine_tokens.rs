//! Reads machine tokens from the agent's data directory, and keeps copies of them for the units.
//!
//! The reader is usually root, and the unprivileged agent controls the directory. A compromised agent must not be able
//! to make root read another file, block, or run out of memory.

use std::fs::{OpenOptions, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::Path;

use anyhow::Context as _;
use corediscover_base::machine_token::MachineToken;
use corediscover_base::secret::Secret;

use crate::agent_user;
use crate::files::{MODE_PRIVATE, MODE_PUBLIC, remove_if_there};
use crate::owned_file::{open_directory, open_in, read_owned};

/// The mode of a copy that a group may read.
const MODE_GROUP: u32 = 0o640;

/// A machine token, and the only user whose listener may receive it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Credential {
    pub secret: Secret,
    pub agent_uid: u32,
}

/// Reads a token from the data directory; `None` if the agent has not written it.
///
/// # Errors
/// If the file cannot be read, or is not a regular file of the directory's owner with one UUID.
pub fn read(data_dir: &Path, token: MachineToken) -> io::Result<Option<Credential>> {
    match read_checked(data_dir, token) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn read_checked(data_dir: &Path, token: MachineToken) -> io::Result<Credential> {
    let directory = open_in(&open_directory(data_dir)?, MachineToken::DIRECTORY)?;
    let (content, owner) = read_owned(&directory, token.name())?;
    if uuid::Uuid::try_parse(content.trim()).is_err() {
        return Err(io::Error::other("its content is not the secret of a token"));
    }
    Ok(Credential { secret: content.trim().into(), agent_uid: agent_user::find(data_dir, owner)? })
}

/// Reads a copy that [`write_copy`] has made; `None` if it is missing or this user may not read it.
pub fn read_copy(directory: &Path, token: MachineToken) -> Option<Credential> {
    let read = |name: &str| std::fs::read_to_string(directory.join(name)).ok();
    Some(Credential {
        secret: read(token.name())?.trim().into(),
        agent_uid: read(agent_user::FILE)?.trim().parse().ok()?,
    })
}

/// Updates the copy of a token, which only this user and `group` may read. Returns whether it has changed.
///
/// # Errors
/// If a file cannot be written.
pub fn write_copy(
    directory: &Path,
    token: MachineToken,
    credential: &Credential,
    group: Option<u32>,
) -> anyhow::Result<bool> {
    let update = |name: &str, content: &str, mode, group| {
        let path = directory.join(name);
        replace_if_different(&path, content, mode, group)
            .with_context(|| format!("cannot write {}", path.display()))
    };
    update(agent_user::FILE, &credential.agent_uid.to_string(), MODE_PUBLIC, None)?;
    let mode = if group.is_some() { MODE_GROUP } else { MODE_PRIVATE };
    update(token.name(), credential.secret.expose(), mode, group)
}

fn replace_if_different(path: &Path, content: &str, mode: u32, group: Option<u32>) -> io::Result<bool> {
    let has_access = std::fs::metadata(path)
        .is_ok_and(|file| file.mode() & 0o777 == mode && group.is_none_or(|group| file.gid() == group));
    if has_access && std::fs::read(path)? == content.as_bytes() {
        return Ok(false);
    }
    let temporary = path.with_extension("new");
    remove_if_there(&temporary)?;
    let mut file = OpenOptions::new().write(true).create_new(true).mode(MODE_PRIVATE).open(&temporary)?;
    file.write_all(content.as_bytes())?;
    fchown(&file, None, group)?;
    file.set_permissions(Permissions::from_mode(mode))?;
    std::fs::rename(&temporary, path)?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use corediscover_base::machine_token::MachineToken::{Proxy, Reboot, Root, Template};
    use rustix::fs::{CWD, Mode, mkfifoat};

    use super::read;
    use crate::files::{MODE_PRIVATE, write_atomic};

    const SECRET: &str = "11111111-1111-4111-8111-111111111111";

    #[test]
    fn only_a_regular_file_with_one_secret_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        assert_eq!(read(&data, Root).unwrap(), None);
        std::fs::create_dir_all(dir.path().join("private/tokens")).unwrap();
        symlink("private", &data).unwrap();
        write_atomic(&Root.path(&data), SECRET.as_bytes(), MODE_PRIVATE).unwrap();
        assert_eq!(read(&data, Root).unwrap().unwrap().secret, SECRET.into());

        symlink("root", Proxy.path(&data)).unwrap();
        assert!(read(&data, Proxy).is_err(), "a symlink to a file");
        symlink("private/tokens", dir.path().join("tokens")).unwrap();
        assert!(read(dir.path(), Root).is_err(), "a symlink to a directory");
        mkfifoat(CWD, Reboot.path(&data), Mode::RUSR).unwrap();
        assert!(read(&data, Reboot).is_err(), "a FIFO");
        for content in [String::new(), "password".to_owned(), format!("{SECRET:100}more")] {
            write_atomic(&Template.path(&data), content.as_bytes(), MODE_PRIVATE).unwrap();
            assert!(read(&data, Template).is_err(), "{content}");
        }
    }
}
