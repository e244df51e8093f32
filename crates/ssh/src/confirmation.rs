//! Distinguishes a command that has succeeded from one whose session was closed before it ended.
//!
//! sshd's `ChannelTimeout` closes a session without sending an exit status, and the library ssh2 then reports the status 0.
//! So a shell runs the command, and writes a marker to stderr if it succeeds. The marker is removed from the output.

use corediscover_base::shell::command_line;

const MARKER: &[u8] = b"~corediscover~succeeded~";
/// The marker is written in pieces, so that a list of processes does not contain it.
const CONFIRM: &str = r#"printf "~%s~%s~" corediscover succeeded >&2"#;

/// The command line that runs a program, and confirms its success.
pub(super) fn of_program(words: &[&str]) -> String {
    let script = format!(r#""$@" && {CONFIRM}"#);
    format!("exec {}", command_line(&[&["/bin/sh", "-c", &script, "sh"], words].concat()))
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

/// Finds the marker in a command's stderr. A background process may still write after it.
#[derive(Default)]
pub(super) struct Confirmation {
    /// The end of the output so far, if it may be the beginning of the marker.
    held: Vec<u8>,
    has_arrived: bool,
}

impl Confirmation {
    /// Takes the next part of stderr, and returns the bytes that belong to the command.
    pub(super) fn filter(&mut self, chunk: &[u8]) -> Vec<u8> {
        let mut output = [&self.release(), chunk].concat();
        if self.has_arrived {
            return output;
        }
        if let Some(start) = output.windows(MARKER.len()).position(|window| window == MARKER) {
            output.drain(start..start + MARKER.len());
            self.has_arrived = true;
        } else if let Some(length) = (1..MARKER.len()).rfind(|length| output.ends_with(&MARKER[..*length])) {
            self.held = output.split_off(output.len() - length);
        }
        output
    }

    /// Returns the bytes that were held back. It must be called at the end of the output.
    pub(super) fn release(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.held)
    }

    pub(super) fn has_arrived(&self) -> bool {
        self.has_arrived
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::{Confirmation, of_line, of_program};

    #[derive(Debug, PartialEq)]
    struct Filtered {
        text: String,
        is_confirmed: bool,
    }

    fn filter(stderr: &[u8], chunk_bytes: usize) -> Filtered {
        let mut confirmation = Confirmation::default();
        let mut text: Vec<u8> =
            stderr.chunks(chunk_bytes).flat_map(|chunk| confirmation.filter(chunk)).collect();
        text.extend(confirmation.release());
        Filtered { text: String::from_utf8(text).unwrap(), is_confirmed: confirmation.has_arrived() }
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
}
