//! Copies files to a machine.

use anyhow::Context as _;
use corediscover_host::hint::WithHint as _;
use ring::digest;

use super::Machine;

const PUT_SCRIPT: &str = include_str!("scripts/put-file.sh");

/// SHA-512 in hexadecimal digits, as sha512sum(1) prints it.
fn sha512(bytes: &[u8]) -> String {
    digest::digest(&digest::SHA512, bytes).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

impl Machine {
    /// Writes a file on the machine as root, atomically. `mode` has chmod(1)'s format.
    ///
    /// # Errors
    /// If the file cannot be written. The error includes the path.
    pub fn put_file(&self, path: &str, bytes: &[u8], mode: &str) -> anyhow::Result<()> {
        let words = ["sh", "-c", PUT_SCRIPT, "sh", path, mode, &sha512(bytes)];
        self.run_as_root(&words, bytes)?
            .expect_success("the copy")
            .with_context(|| format!("cannot write {path}"))
            .hint("check that the file system is writable and not full")?;
        Ok(())
    }

    /// Writes a file unless an identical one exists. Returns whether it was written.
    ///
    /// # Errors
    /// As [`Machine::put_file`].
    pub fn put_file_if_other(&self, path: &str, bytes: &[u8], mode: &str) -> anyhow::Result<bool> {
        if self.has_file(path, bytes)? {
            return Ok(false);
        }
        self.put_file(path, bytes, mode)?;
        Ok(true)
    }

    /// Whether the file exists with exactly this content.
    ///
    /// # Errors
    /// If the connection is lost.
    pub fn has_file(&self, path: &str, bytes: &[u8]) -> anyhow::Result<bool> {
        let there = self.run_as_root(&["sha512sum", "--", path], &[])?;
        let mut words = there.stdout.split(u8::is_ascii_whitespace);
        // If the name has a backslash, sha512sum also puts one before the digest.
        let is_equal = words
            .next()
            .is_some_and(|digest| digest.strip_prefix(b"\\").unwrap_or(digest) == sha512(bytes).as_bytes());
        Ok(is_equal && there.code == 0)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::path::Path;
    use std::process::{Command, Stdio};

    use super::{PUT_SCRIPT, sha512};

    /// Runs the script locally; returns whether it succeeded.
    fn put(path: &Path, sent: &[u8], meant: &[u8]) -> bool {
        let mut command = Command::new("sh");
        command
            .args(["-c", &format!("umask 077\n{PUT_SCRIPT}"), "sh"])
            .arg(path)
            .args(["0640", &sha512(meant)]);
        let mut child = command.stdin(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(sent).unwrap();
        child.wait().unwrap().success()
    }

    #[test]
    fn an_incomplete_copy_is_discarded() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a directory/it's a file");
        assert!(put(&path, b"old", b"old"));
        assert!(!put(&path, b"ne", b"new"));
        assert_eq!(std::fs::read(&path).unwrap(), b"old");
        assert!(put(&path, b"new", b"new"));
        assert_eq!(std::fs::read(&path).unwrap(), b"new");
        let mode = std::os::unix::fs::PermissionsExt::mode(&std::fs::metadata(&path).unwrap().permissions());
        assert_eq!((mode & 0o7777, std::fs::read_dir(path.parent().unwrap()).unwrap().count()), (0o640, 1));
        // The directory must be readable by others, whatever the user's umask.
        let dir = std::fs::metadata(path.parent().unwrap()).unwrap().permissions();
        assert_eq!(std::os::unix::fs::PermissionsExt::mode(&dir) & 0o7777, 0o755);
    }
}
