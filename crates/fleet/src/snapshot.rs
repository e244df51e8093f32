//! Saves and restores snapshots through a machine's agent.

use corediscover_ssh::Stream;

use super::Machine;
use super::queries::with_variable;

const FIND_LOGS: &str = include_str!("scripts/find-raft-logs.sh");
const PRINT_SNAPSHOT: &str = include_str!("scripts/print-snapshot.sh");

const READ_SNAPSHOT: &str = include_str!("scripts/read-snapshot.sh");

/// The start of the line that `snapshot save` prints if the agent refuses the token. The binary on the machine may be of any
/// release, and its exit status is 1 for every failure. The wording is Consul's, so it cannot change.
const REFUSED: &str = "Error saving snapshot: Unexpected response code: 403 ";

/// `snapshot save` has failed on a machine.
#[derive(Debug, thiserror::Error)]
#[error("`snapshot save` exited with status {code}: {message}")]
pub(crate) struct SaveError {
    code: i32,
    message: String,
}

impl SaveError {
    fn new(code: i32, errors: &str) -> Self {
        // Drop the remote hint, which refers to flags that `fleet` does not have.
        Self { code, message: errors.split("\nhint: ").next().unwrap_or_default().trim().to_owned() }
    }

    /// Whether the agent responded with status 403.
    pub(crate) fn is_forbidden(&self) -> bool {
        self.message.lines().any(|line| line.starts_with(REFUSED))
    }
}

impl Machine {
    /// Whether the machine's disk has the Raft log of a current or former server.
    ///
    /// # Errors
    /// If the data directory cannot be searched.
    pub fn has_raft_log(&self) -> anyhow::Result<bool> {
        let found = self.connection.look(&self.words_as_root(&["sh", "-c", FIND_LOGS]))?;
        Ok(!found.expect_success("searching the data directory")?.trim().is_empty())
    }

    /// Replaces the cluster's state with a snapshot.
    pub(crate) fn restore(&self, snapshot: &[u8]) -> anyhow::Result<()> {
        let agent = self.agent_variable();
        let restore = ["sh", "-c", READ_SNAPSHOT, "sh", self.program(), "snapshot", "restore"];
        let (words, token) = self.connection.with_token(&with_variable(agent.as_deref(), &restore));
        let output = self.connection.run_within(
            &self.words_as_root(&words),
            &[&token[..], snapshot].concat(),
            None,
        )?;
        output.expect_success("`snapshot restore`").map(drop)
    }

    /// Takes a snapshot through the machine's agent, and returns the content of the file.
    ///
    /// # Errors
    /// The error of `snapshot save` on the machine, or a lost connection.
    pub fn snapshot(&self) -> anyhow::Result<Vec<u8>> {
        let agent = self.agent_variable();
        let save = ["sh", "-c", PRINT_SNAPSHOT, "sh", self.program(), "snapshot", "save"];
        let (words, input) = self.connection.with_token(&with_variable(agent.as_deref(), &save));
        // `Connection::run` has a limit on output that a large snapshot would exceed.
        let (mut snapshot, mut errors) = (Vec::new(), Vec::new());
        let code = self.connection.run_streaming(
            &self.words_as_root(&words),
            &input,
            None,
            &mut |stream, bytes| {
                let kept = if stream == Stream::Stdout { &mut snapshot } else { &mut errors };
                kept.extend_from_slice(bytes);
                Ok(())
            },
        )?;
        if code != 0 {
            return Err(SaveError::new(code, &String::from_utf8_lossy(&errors)).into());
        }
        Ok(snapshot)
    }
}

#[cfg(test)]
mod tests {
    use super::SaveError;

    #[test]
    fn only_status_403_from_the_agent_is_a_refused_token() {
        let is_forbidden = |errors| SaveError::new(1, errors).is_forbidden();
        assert!(is_forbidden(
            "sudo: unable to resolve host a\nError saving snapshot: Unexpected response code: 403 (Permission denied)\nhint: a"
        ));
        for errors in [
            "mktemp: failed to create directory via template '/tmp/tmp.XXXXXXXXXX': Permission denied",
            "Error writing snapshot file\n -> /tmp/tmp.403/snapshot: Permission denied (os error 13)",
            "Error saving snapshot: Unexpected response code: 500 (Permission denied (os error 13))",
        ] {
            assert!(!is_forbidden(errors), "{errors}");
        }
    }
}
