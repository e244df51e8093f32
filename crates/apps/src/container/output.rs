//! Copies a container's output to this process's own, which systemd connects to the journal.

use std::io::Write as _;

use bollard::Docker;
use bollard::container::{AttachContainerResults, LogOutput};
use bollard::query_parameters::{AttachContainerOptions, LogsOptions};
use futures_util::StreamExt as _;
use jiff::Timestamp;

pub(super) struct Attachment(AttachContainerResults);

impl Attachment {
    pub(super) async fn open(docker: &Docker, container: &str) -> anyhow::Result<Self> {
        let options =
            AttachContainerOptions { stream: true, stdout: true, stderr: true, ..Default::default() };
        Ok(Self(docker.attach_container(container, Some(options)).await?))
    }

    /// Returns when the container has exited, or when the connection is lost.
    pub(super) async fn copy(mut self) {
        while let Some(Ok(chunk)) = self.0.output.next().await {
            write(&chunk, chunk.as_ref());
        }
    }
}

/// A failing journal must not stop the container, so errors are ignored.
fn write(chunk: &LogOutput, bytes: &[u8]) {
    drop(match chunk {
        LogOutput::StdErr { .. } => std::io::stderr().write_all(bytes),
        _ => std::io::stdout().write_all(bytes).and_then(|()| std::io::stdout().flush()),
    });
}

/// Copies the lines that Docker has stored while nothing was attached.
pub(super) async fn catch_up(docker: &Docker, container: &str, since: Timestamp, until: Timestamp) {
    let options = LogsOptions {
        stdout: true,
        stderr: true,
        timestamps: true,
        since: since.as_second().try_into().unwrap_or(i32::MAX),
        ..LogsOptions::default()
    };
    let mut chunks = docker.logs(container, Some(options));
    let copy = |chunk: &LogOutput, line: &[u8]| {
        let mut parts = line.splitn(2, |byte| *byte == b' ');
        let time = parts.next().and_then(|time| str::from_utf8(time).ok()?.parse::<Timestamp>().ok());
        if time.is_some_and(|time| since < time && time < until) {
            write(chunk, parts.next().unwrap_or_default());
        }
    };
    let mut terminal = TerminalLines::default();
    while let Some(Ok(chunk)) = chunks.next().await {
        match &chunk {
            LogOutput::Console { message } => terminal.push(message, |line| copy(&chunk, line)),
            _ => copy(&chunk, chunk.as_ref()),
        }
    }
    let rest = LogOutput::Console { message: terminal.unfinished.into() };
    copy(&rest, rest.as_ref());
}

/// Splits the log of a container with a terminal. It has no frames, so a chunk can begin and end anywhere in a line.
#[derive(Default)]
struct TerminalLines {
    unfinished: Vec<u8>,
}

impl TerminalLines {
    fn push(&mut self, chunk: &[u8], mut on_line: impl FnMut(&[u8])) {
        for piece in chunk.split_inclusive(|byte| *byte == b'\n') {
            self.unfinished.extend_from_slice(piece);
            if piece.ends_with(b"\n") {
                on_line(&self.unfinished);
                self.unfinished.clear();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::TerminalLines;

    #[test]
    fn log_of_a_terminal_is_split_into_lines_wherever_its_chunks_end() {
        let log = b"1 one\r\n2 two\r\n3 prompt";
        for length in 1..=log.len() {
            let (mut terminal, mut lines) = (TerminalLines::default(), Vec::new());
            for chunk in log.chunks(length) {
                terminal.push(chunk, |line| lines.push(line.to_vec()));
            }
            assert_eq!(lines, [b"1 one\r\n", b"2 two\r\n"]);
            assert_eq!(terminal.unfinished, b"3 prompt");
        }
    }
}
