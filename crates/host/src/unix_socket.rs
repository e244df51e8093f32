//! Controls access to a Unix socket through the owner and mode of its file.

use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::Path;

use anyhow::Context as _;

use super::accounts;
use crate::hint::WithHint as _;

/// The owner and mode of a socket file. Fields that are `None` keep the system's default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rights {
    /// Permissions, as with `chmod`.
    pub mode: Option<u32>,
    /// The user, by name or number.
    pub user: Option<String>,
    /// The group, by name or number.
    pub group: Option<String>,
}

impl Rights {
    /// Applies the owner and mode to the file.
    ///
    /// # Errors
    /// If a name does not exist, or this process may not change the owner.
    pub fn give(&self, path: &Path) -> anyhow::Result<()> {
        let user = self.user.as_deref().map(accounts::user).transpose()?;
        let group = self.group.as_deref().map(accounts::group).transpose()?;
        if user.is_some() || group.is_some() {
            chown(path, user, group)
                .with_context(|| format!("cannot change the owner of {}", path.display()))
                .hint("only root can change a file's owner, and the group must be one that the agent belongs to")?;
        }
        if let Some(mode) = self.mode {
            std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode))
                .with_context(|| format!("cannot change the permissions of {}", path.display()))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
    use std::os::unix::net::UnixListener;

    use super::Rights;
    use crate::hint::causes;

    #[test]
    fn applies_socket_permissions_and_reports_an_unknown_user() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        let _listener = UnixListener::bind(&path).unwrap();
        let own = std::fs::metadata(&path).unwrap();
        let own = (Some(own.uid().to_string()), Some(own.gid().to_string()));
        Rights { mode: Some(0o660), user: own.0, group: own.1 }.give(&path).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o660);
        let unknown = Rights { user: Some("no-such-user".to_owned()), ..Rights::default() };
        assert_eq!(causes(&unknown.give(&path).unwrap_err()), "there is no user no-such-user");
    }
}
