//! Docker checks: run a command in a container through the Docker API. The exit code determines the status.

use std::time::Duration;

use bollard::Docker;
use bollard::errors::Error;
use bollard::exec::{CreateExecOptions, StartExecOptions, StartExecResults};
use corediscover_catalog::health::{Tail, exit_status, timed_out};
use corediscover_catalog::state::Status;
use corediscover_host::docker_client;
use futures_util::StreamExt as _;
use tokio::sync::OnceCell;

use super::CheckResult;

const DEFAULT_HOST: &str = "unix:///var/run/docker.sock";
const REQUEST_TIMEOUT_SECONDS: u64 = 120;
/// Interval for polling whether a command has exited. Docker reports the exit shortly after the last output.
const END_PAUSE: Duration = Duration::from_millis(20);

/// The connection to the local Docker daemon, opened by the first check.
#[derive(Default)]
pub(super) struct Engine {
    docker: OnceCell<Docker>,
}

impl Engine {
    /// Runs a command in a container. `left` holds the exec ID of the previous run if that run has not exited
    /// yet. Docker cannot kill an exec, so the next run starts only after the previous one exits.
    pub(super) async fn probe(
        &self,
        container: &str,
        args: &[String],
        timeout: Duration,
        output_max: usize,
        left: &mut Option<String>,
    ) -> CheckResult {
        match tokio::time::timeout(timeout, self.run(container, args, output_max, left)).await {
            Ok(Ok((code, output))) => (exit_status(code), output.into_captured()),
            Ok(Err(text)) => (Status::Critical, text),
            Err(_) => (Status::Critical, timed_out(timeout, "")),
        }
    }

    async fn run(
        &self,
        container: &str,
        args: &[String],
        output_max: usize,
        left: &mut Option<String>,
    ) -> Result<(Option<i64>, Tail), String> {
        let docker = self.docker.get_or_try_init(open).await?;
        if let Some(before) = left.as_deref() {
            ended(docker, before).await.map_err(|error| inspect_failure(container, &error))?;
            *left = None;
        }
        let options = CreateExecOptions {
            attach_stdout: Some(true),
            attach_stderr: Some(true),
            cmd: Some(args.to_vec()),
            ..CreateExecOptions::default()
        };
        let created = docker.create_exec(container, options).await;
        let command = created.map_err(|error| create_failure(container, &error))?.id;
        let command = left.insert(command);
        let started = docker.start_exec(command, None::<StartExecOptions>).await;
        let started =
            started.map_err(|error| format!("start exec failed for container {container}: {error}"))?;
        let mut tail = Tail::new(output_max);
        if let StartExecResults::Attached { mut output, .. } = started {
            while let Some(Ok(part)) = output.next().await {
                tail.push(&part.into_bytes());
            }
        }
        let code = ended(docker, command).await.map_err(|error| inspect_failure(container, &error))?;
        *left = None;
        Ok((code, tail))
    }
}

/// Connects to the Docker daemon at `DOCKER_HOST`, or at the default socket.
async fn open() -> Result<Docker, String> {
    let host = std::env::var("DOCKER_HOST").unwrap_or_else(|_| DEFAULT_HOST.to_owned());
    connect(&host).await.map_err(|error| connect_failure(&host, error))
}

async fn connect(host: &str) -> Result<Docker, Error> {
    docker_client::connect(host, REQUEST_TIMEOUT_SECONDS).await
}

/// Reports the root cause, because bollard's own message only names a layer of its HTTP library.
fn connect_failure(host: &str, error: Error) -> String {
    let error = anyhow::Error::from(error);
    let cause = error.root_cause();
    match host.strip_prefix("unix://") {
        Some(socket) => format!(
            "cannot connect to Docker at {socket}: {cause}\n\
             hint: Docker must be running, and the agent's unit needs `SupplementaryGroups=docker`"
        ),
        None => format!("cannot connect to Docker at DOCKER_HOST: {cause}"),
    }
}

/// Waits for a command to exit and returns its exit code, or `None` if the container has been removed.
async fn ended(docker: &Docker, command: &str) -> Result<Option<i64>, Error> {
    loop {
        match docker.inspect_exec(command).await {
            Ok(found) if found.running == Some(true) => tokio::time::sleep(END_PAUSE).await,
            Ok(found) => return Ok(found.exit_code),
            Err(Error::DockerResponseServerError { status_code: 404, .. }) => return Ok(None),
            Err(error) => return Err(error),
        }
    }
}

fn create_failure(container: &str, error: &Error) -> String {
    match error {
        Error::DockerResponseServerError { status_code: 404, .. } => {
            format!("create exec failed for unknown container {container}")
        }
        Error::DockerResponseServerError { status_code: 409, .. } => {
            format!("create exec failed since container {container} is paused or stopped")
        }
        error => format!("create exec failed for container {container}: {error}"),
    }
}

fn inspect_failure(container: &str, error: &Error) -> String {
    format!("inspect exec failed for container {container}: {error}")
}

#[cfg(test)]
mod tests {
    use super::{connect, connect_failure};

    #[tokio::test]
    async fn a_failed_connection_names_the_cause_and_the_group() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (suffix, cause) in [("", "(os error "), (".missing", "Socket not found")] {
            let host = format!("unix://{}{suffix}", file.path().display());
            let output = connect_failure(&host, connect(&host).await.unwrap_err());
            assert!(output.contains(cause) && output.contains("SupplementaryGroups=docker"), "{output}");
        }
    }
}
