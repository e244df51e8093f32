//! The result of a program that has run on a machine, and its limits.

use std::time::Duration;

use anyhow::bail;
use corediscover_host::hint::fault;

/// Maximum size of a command's output. Units and journals are much smaller.
pub(super) const OUTPUT_BYTES_MAX: usize = 64 << 20;

pub(super) fn check_output_size(bytes: usize) -> anyhow::Result<()> {
    anyhow::ensure!(bytes <= OUTPUT_BYTES_MAX, "the command's output exceeds {OUTPUT_BYTES_MAX} bytes");
    Ok(())
}

pub(super) fn timed_out(limit: Duration) -> anyhow::Error {
    fault(
        format!("the login succeeded, but the machine did not respond within {limit:?}"),
        "the machine may be busy or have a broken disk; use --timeout 1m to wait longer",
    )
}

/// The output and exit code of a program.
pub struct Answer {
    /// Standard output.
    pub stdout: Vec<u8>,
    /// Standard error.
    pub stderr: Vec<u8>,
    /// The exit code.
    pub code: i32,
}

impl Answer {
    /// Standard output as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }

    /// Standard error as text.
    pub fn errors(&self) -> String {
        String::from_utf8_lossy(&self.stderr).into_owned()
    }

    /// Returns the output if the program succeeded. `what` describes it in the error.
    ///
    /// # Errors
    /// If the program failed; includes its output.
    pub fn expect_success(&self, what: &str) -> anyhow::Result<String> {
        if self.code == 0 {
            return Ok(self.text());
        }
        let message = self.errors();
        let message = if message.trim().is_empty() { self.text() } else { message };
        bail!("{what} failed with code {}: {}", self.code, message.trim());
    }

    /// Whether the command failed because the agent rejected its token, or the lack of one.
    pub fn is_denied(&self) -> bool {
        let errors = self.errors();
        let is_forbidden = errors.contains("403")
            && (errors.contains("Permission denied") || errors.contains("ACL not found"));
        // `status` also fails if ACLs hide all members, which causes no 403.
        self.code != 0 && (is_forbidden || errors.contains("a token is needed"))
    }
}
