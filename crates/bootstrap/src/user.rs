//! Credentials for an etcd with authentication enabled, and explanations of its authentication errors.

use std::fmt;
use std::path::Path;

use anyhow::Result;
use corediscover_base::url::unescape;
use corediscover_host::files::read_text;
use corediscover_host::hint::fault;

/// The credentials of an etcd user.
#[derive(Clone, PartialEq, Eq)]
pub struct User {
    pub name: String,
    pub password: String,
}

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("User").field("name", &self.name).finish_non_exhaustive()
    }
}

impl User {
    /// Reads a file with `USER:PASSWORD` in its first line.
    ///
    /// # Errors
    /// If the file cannot be read or is malformed. The content is never part of the error.
    pub fn read(path: &Path) -> Result<Self> {
        let text = read_text(path)?;
        let found = text.lines().next().and_then(|line| line.trim().split_once(':'));
        let Some((name, password)) = found.filter(|(name, _)| !name.is_empty()) else {
            return Err(fault(
                format!("{} does not begin with USER:PASSWORD", path.display()),
                "put the etcd user name, a colon and the password on the file's first line",
            ));
        };
        Ok(Self { name: name.to_owned(), password: password.to_owned() })
    }

    /// Parses the userinfo of a URL (the part before `@`), which is percent-encoded. `None` if it is malformed.
    pub fn of_url(text: &str) -> Option<Self> {
        let (name, password) = text.split_once(':')?;
        let (name, password) = (unescape(name)?.into_owned(), unescape(password)?.into_owned());
        (!name.is_empty()).then_some(Self { name, password })
    }
}

/// Converts an etcd error message about authentication or permissions into an error with a hint; `None` for
/// other messages.
pub(super) fn explained(message: &str, user: Option<&User>, prefix: &str) -> Option<anyhow::Error> {
    let denied = message.contains("permission denied");
    let Some(user) = user else {
        // Some etcd versions accept an anonymous connection and then deny every request.
        return (denied || message.contains("user name is empty")).then(|| {
            fault(
                "etcd has authentication enabled, but no user was specified",
                "write USER:PASSWORD into a file that only root can read, and add --etcd-user-file FILE",
            )
        });
    };
    let name = &user.name;
    if message.contains("authentication failed") || message.contains("invalid user ID or password") {
        return Some(fault(
            format!("etcd rejected the credentials of the user {name}"),
            format!("`etcdctl user passwd {name}` sets a new password"),
        ));
    }
    denied.then(|| {
        fault(
            format!("etcd user {name} may not read and write below {prefix}"),
            format!(
                "run `etcdctl role grant-permission ROLE --prefix=true readwrite {prefix}/` for one of the user's roles"
            ),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::{User, explained};

    fn user(name: &str, password: &str) -> User {
        User { name: name.to_owned(), password: password.to_owned() }
    }

    #[test]
    fn a_user_is_read_from_a_file_and_from_a_url() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("etcd-user");
        for (bytes, wanted) in [
            (&b"root:a:b c"[..], Some(user("root", "a:b c"))),
            (b"\xef\xbb\xbfroot:x\r\n\r\n", Some(user("root", "x"))),
            (b"r\0:\0x\0\n\0", Some(user("r", "x"))),
            (b"secret", None),
            (b":secret", None),
            (b"", None),
        ] {
            corediscover_host::files::write_atomic(&path, bytes, 0o600).unwrap();
            let read = User::read(&path);
            if let Err(error) = &read {
                assert!(!corediscover_host::hint::report(error).contains("secret"), "{error:?}");
            }
            assert_eq!(read.ok(), wanted);
        }
        assert_eq!(User::of_url("a%40b:c%3Ad"), Some(user("a@b", "c:d")));
        for wrong in ["a", ":b", "a:%4", "a:%+1", "a:%zz", "a:%ff"] {
            assert_eq!(User::of_url(wrong), None, "{wrong}");
        }
        assert!(!format!("{:?}", user("a", "secret")).contains("secret"));
    }

    #[test]
    fn authentication_errors_name_the_cause() {
        let known = user("cd", "x");
        for (message, user, wanted) in [
            ("etcdserver: user name is empty", None, Some("authentication enabled")),
            ("etcdserver: permission denied", None, Some("authentication enabled")),
            ("etcdserver: permission denied", Some(&known), Some("cd may not read and write below /p")),
            (
                "etcdserver: authentication failed, invalid user ID or password",
                Some(&known),
                Some("the user cd"),
            ),
            ("etcdserver: mvcc: database space exceeded", Some(&known), None),
        ] {
            let found = explained(message, user, "/p").map(|error| corediscover_host::hint::report(&error));
            assert_eq!(found.is_some(), wanted.is_some(), "{message}");
            assert!(found.unwrap_or_default().contains(wanted.unwrap_or_default()), "{message}");
        }
    }
}
