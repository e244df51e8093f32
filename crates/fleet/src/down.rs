//! The per-machine part of `fleet down`, which runs `corediscover uninstall` on the machine.

use corediscover_host::hint::fault;

use super::Machine;
use super::queries::with_variable;
use super::up::{BINARY_MODE, NEW_BINARY_PATH};
use crate::model::formation::architecture_of;
use crate::model::release::{is_newer, is_unsupported};

impl Machine {
    /// Whether the machine has a working binary of a supported release, which can uninstall itself.
    ///
    /// # Errors
    /// If the connection is lost.
    pub fn can_uninstall(&self) -> anyhow::Result<bool> {
        Ok(self.version_of(self.program())?.is_some_and(|version| !is_unsupported(&version)))
    }

    /// Uninstalls corediscover and returns the command's output. Uploads and runs `program` if the machine has
    /// no usable binary.
    ///
    /// # Errors
    /// If the machine cannot leave its cluster, or a step fails.
    pub fn uninstall(&self, program: &[u8], flags: &[&str]) -> anyhow::Result<String> {
        let version = self.version_of(self.program())?.filter(|version| !is_unsupported(version));
        let own = version.is_some().then(|| self.program());
        if own.is_none() {
            if architecture_of(program) != Some(self.survey.architecture.as_str()) {
                return Err(fault(
                    format!(
                        "the machine has no usable binary, and the local binary does not run on {}",
                        self.survey.architecture
                    ),
                    "pass a binary for that architecture with --binary",
                ));
            }
            self.put_file(NEW_BINARY_PATH, program, BINARY_MODE)?;
        }
        let mut words = [&[own.unwrap_or(NEW_BINARY_PATH), "uninstall"], flags].concat();
        // The workstation has saved the snapshot. Release 0.5 lacks the flag, and saves none.
        if flags.contains(&"--purge") && version.is_none_or(|version| !is_newer("0.6", &version)) {
            words.push("--no-snapshot");
        }
        let agent = self.agent_variable();
        let (words, input) = self.connection.with_token(&with_variable(agent.as_deref(), &words));
        let output = self.run_as_root(&words, &input);
        if own.is_none() {
            self.run_as_root(&["rm", "-f", "--", NEW_BINARY_PATH], &[])?
                .expect_success("removing the uploaded binary")?;
        }
        let output = output?;
        if output.code != 0 {
            let stderr = output.errors();
            let (error, advice) = refusal(&stderr);
            return Err(fault(error, advice));
        }
        Ok(output.text() + &output.errors())
    }
}

/// Extracts the error and the hint from the output of `uninstall`, skipping any notes before them.
pub(super) fn refusal(stderr: &str) -> (&str, &str) {
    let starts = |line: &str| line.starts_with("error: ") || line.starts_with("Error ");
    let notes: usize = stderr.split_inclusive('\n').take_while(|line| !starts(line)).map(str::len).sum();
    let stderr = stderr.get(notes..).filter(|error| !error.is_empty()).unwrap_or(stderr).trim();
    let (error, advice) = stderr.split_once("\nhint: ").unwrap_or((stderr, "run the same command again"));
    (error.strip_prefix("error: ").unwrap_or(error), advice)
}

#[cfg(test)]
mod tests {
    use super::refusal;

    #[test]
    fn extracts_error_and_hint_after_notes() {
        for (stderr, error, advice) in [
            ("error: no\n -> why\nhint: do it\n", "no\n -> why", "do it"),
            ("a note\nanother\nError leaving: no\nhint: do it\n", "Error leaving: no", "do it"),
            ("sudo: no\n", "sudo: no", "run the same command again"),
        ] {
            assert_eq!(refusal(stderr), (error, advice));
        }
    }
}
