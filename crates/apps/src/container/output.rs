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
    let mut lines = docker.logs(container, Some(options));
    while let Some(Ok(chunk)) = lines.next().await {
        let mut parts = chunk.as_ref().splitn(2, |byte| *byte == b' ');
        let time = parts.next().and_then(|time| str::from_utf8(time).ok()?.parse::<Timestamp>().ok());
        if time.is_some_and(|time| since < time && time < until) {
            write(&chunk, parts.next().unwrap_or_default());
        }
    }
}
