//! Distinguishes a command that has succeeded from one whose session was closed before it ended.
//!
//! sshd's `ChannelTimeout` closes a session without sending an exit status, and the library ssh2 then reports the status 0.
//! So a shell runs the command, and writes a marker to stderr if it succeeds. The marker is removed from the output.

use corediscover_base::shell::command_line;
use corediscover_host::hint::WithHint as _;

use super::channel::Lost;

const MARKER: &[u8] = b"~corediscover~succeeded~";
/// The marker is written in pieces, so that a list of processes does not contain it.
const CONFIRM: &str = r#"printf "~%s~%s~" corediscover succeeded >&2"#;
/// On a terminal, the marker begins with the escape character, because holding back a `~` would delay the echo of that key.
const TERMINAL_MARKER: &[u8] = b"\x1b~corediscover~succeeded~";
const TERMINAL_CONFIRM: &str = "printf \"\x1b~%s~%s~\" corediscover succeeded >&2";
const CLOSED_ADVICE: &str = "sshd has closed the session, and the command may still be running. If `ChannelTimeout` is set in the \
                             machine's sshd_config, raise it";

/// The command line that runs a program, and confirms its success.
pub(super) fn of_program(words: &[&str]) -> String {
    with_arguments(&format!(r#""$@" && {CONFIRM}"#), words)
}

/// Like [`of_program`], for a session with a terminal. The terminal's keys also signal the confirming shell, which must
/// outlive a program that handles those signals.
pub(super) fn of_program_in_terminal(words: &[&str]) -> String {
    with_arguments(&format!(r#"trap : INT QUIT; "$@" && {TERMINAL_CONFIRM}"#), words)
}

fn with_arguments(script: &str, words: &[&str]) -> String {
    format!("exec {}", command_line(&[&["/bin/sh", "-c", script, "sh"], words].concat()))
}

/// The command line that runs `line` in the user's shell, and confirms its success. The line is passed in the
/// environment, because a `pkill -f` in it would otherwise match the confirming shell.
pub(super) fn of_line(line: &str) -> String {
    let variable = format!("COREDISCOVER_LINE={line}");
    let script = format!(
        r#"set -- "$COREDISCOVER_LINE"; unset COREDISCOVER_LINE; "${{SHELL:-sh}}" -c "$1" && {CONFIRM}"#
    );
    format!("exec {}", command_line(&["/usr/bin/env", &variable, "/bin/sh", "-c", &script]))
}

/// Finds the marker in a command's output. A background process may still write after it.
pub(super) struct Confirmation {
    marker: &'static [u8],
    /// The end of the output so far, if it may be the beginning of the marker.
    held: Vec<u8>,
    has_arrived: bool,
}

impl Confirmation {
    pub(super) fn on_stderr() -> Self {
        Self { marker: MARKER, held: Vec::new(), has_arrived: false }
    }

    pub(super) fn on_terminal() -> Self {
        Self { marker: TERMINAL_MARKER, ..Self::on_stderr() }
    }

    /// Takes the next part of the output, and returns the bytes that belong to the command.
    pub(super) fn filter(&mut self, chunk: &[u8]) -> Vec<u8> {
        let mut output = [&self.release(), chunk].concat();
        if self.has_arrived {
            return output;
        }
        let marker = self.marker;
        if let Some(start) = output.windows(marker.len()).position(|window| window == marker) {
            output.drain(start..start + marker.len());
            self.has_arrived = true;
        } else if let Some(length) = (1..marker.len()).rfind(|length| output.ends_with(&marker[..*length])) {
            self.held = output.split_off(output.len() - length);
        }
        output
    }

    /// Returns the bytes that were held back. It must be called at the end of the output.
    pub(super) fn release(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.held)
    }

    /// Returns the exit code that ssh2 has reported, unless it is a success that the shell has not confirmed.
    pub(super) fn check(&self, code: i32) -> anyhow::Result<i32> {
        if code == 0 && !self.has_arrived { Err(Lost).hint(CLOSED_ADVICE) } else { Ok(code) }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::CommandExt as _;
    use std::process::Command;

    use super::{Confirmation, of_line, of_program, of_program_in_terminal};

    #[derive(Debug, PartialEq)]
    struct Filtered {
        text: String,
        is_confirmed: bool,
    }

    fn filter(stderr: &[u8], chunk_bytes: usize) -> Filtered {
        let mut confirmation = Confirmation::on_stderr();
        let mut text: Vec<u8> =
            stderr.chunks(chunk_bytes).flat_map(|chunk| confirmation.filter(chunk)).collect();
        text.extend(confirmation.release());
        Filtered { text: String::from_utf8(text).unwrap(), is_confirmed: confirmation.check(0).is_ok() }
    }

    #[test]
    fn only_the_marker_is_removed_however_the_output_is_split() {
        for chunk_bytes in 1..50 {
            let filtered = filter(b"a~core~~corediscover~succeeded~late~", chunk_bytes);
            assert_eq!(filtered, Filtered { text: "a~core~late~".to_owned(), is_confirmed: true });
            let filtered = filter(b"cut~corediscover~", chunk_bytes);
            assert_eq!(filtered, Filtered { text: "cut~corediscover~".to_owned(), is_confirmed: false });
        }
    }

    #[test]
    fn command_keeps_its_output_and_status_and_only_success_is_confirmed() {
        for status in [0, 7] {
            let script = format!("printf 'it%ss\\n' \\' >&2\nexit {status}");
            for line in [of_program(&["sh", "-c", &script]), of_line(&script)] {
                let output = Command::new("sh").args(["-c", &line]).env("SHELL", "/bin/sh").output().unwrap();
                assert_eq!(output.status.code(), Some(status), "{line}");
                let expected = Filtered { text: "it's\n".to_owned(), is_confirmed: status == 0 };
                assert_eq!(filter(&output.stderr, 100), expected, "{line}");
            }
        }
    }

    #[test]
    fn terminal_confirms_a_command_that_handles_an_interrupt_and_never_delays_a_tilde() {
        // Like Ctrl-C, this signals the whole process group.
        let line = of_program_in_terminal(&["sh", "-c", "trap 'printf handled >&2' INT; kill -INT 0"]);
        let mut shell = Command::new("env");
        shell.args(["--default-signal=INT", "sh", "-c", &line]).process_group(0);
        let output = shell.output().unwrap();
        let mut confirmation = Confirmation::on_terminal();
        assert_eq!(confirmation.filter(b"cd ~"), b"cd ~");
        assert_eq!(confirmation.filter(&output.stderr), b"handled");
        assert_eq!(confirmation.check(output.status.code().unwrap()).unwrap(), 0);
    }
}
