//! Reads the ACL token from a file or an environment variable. Unlike command lines, both are hidden from
//! other users.

use std::path::{Path, PathBuf};

use anyhow::Context as _;

use crate::client::read_token_file;
use crate::model::acl::Secret;

/// Returns the token from `file`, or else `text`, or else an empty token. As in Consul, the file takes
/// precedence.
pub(super) fn read(file: Option<&Path>, text: Option<&str>) -> anyhow::Result<Secret> {
    // Unit files unset a variable by setting it to the empty string.
    let Some(path) = file.filter(|path| !path.as_os_str().is_empty()) else {
        return Ok(text.unwrap_or_default().into());
    };
    read_token_file(path).context("cannot use the ACL token file")
}

/// Like [`read`], with `CONSUL_HTTP_TOKEN` as the fallback.
pub(super) fn of_file(file: Option<&Path>) -> anyhow::Result<Secret> {
    read(file, std::env::var("CONSUL_HTTP_TOKEN").ok().as_deref())
}

/// The token file of commands without token flags.
pub(super) fn file_of_environment() -> Option<PathBuf> {
    std::env::var_os("CONSUL_HTTP_TOKEN_FILE").map(PathBuf::from)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::read;

    #[test]
    #[allow(clippy::disallowed_methods, reason = "a test file does not need an atomic write")]
    fn token_file_takes_precedence_and_must_be_one_line() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("token");
        std::fs::write(&file, "a\n").unwrap();
        assert_eq!(read(Some(&file), Some("b")).unwrap(), "a".into());
        assert_eq!(read(Some(Path::new("")), Some("b")).unwrap(), "b".into());
        assert_eq!(read(None, None).unwrap(), "".into());
        std::fs::write(&file, "b1946ac9\nmore").unwrap();
        let error = format!("{:#}", read(Some(&file), None).unwrap_err());
        assert!(error.contains("more than one line") && !error.contains("b1946ac9"), "{error}");
    }
}
