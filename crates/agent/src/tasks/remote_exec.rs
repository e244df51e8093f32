//! Runs `corediscover exec` jobs on machines whose configuration allows it (`disable_remote_exec`).
//!
//! A command runs as the agent's user, without the agent's capabilities. It is terminated when its session
//! ends, because no client is waiting for it then.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use corediscover_agent_core::acl::{Denied, TokenKind};
use corediscover_agent_core::handle::{AgentHandle, ProposeError, ReadMode, ServerRead};
use corediscover_catalog::acl::{Access, Resource, SecurityMode};
use corediscover_catalog::remote_exec::{Announcement, Job, PREFIX};
use corediscover_catalog::state::{Command, Condition, KvQuery, KvRows, KvWrite, Reply, ServerQuery};
use corediscover_host::files::{remove_if_there, write_atomic};
use corediscover_host::handler::{self, Handler, Line};
use corediscover_host::tasks::Spawner;
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

/// Capacity of the queue of jobs to start. Operators normally submit one at a time.
const WAITING_MAX: usize = 64;
/// Maximum bytes of output in one KV entry, as in Consul.
const PART_BYTES: usize = 4096;
/// A partial chunk is flushed after this much idle time, as in Consul.
const PART_PAUSE: Duration = Duration::from_millis(500);
/// Minimum heartbeat interval, whatever the job requests, because each heartbeat is a Raft log entry.
const SILENCE_MIN: Duration = Duration::from_millis(100);
/// How long output is read after the command exits. A background process may keep the pipe open forever.
const REST_MAX: Duration = Duration::from_secs(5);
/// Delay before retrying a failed write.
const RETRY: Duration = Duration::from_millis(500);
/// Exit code of a command that could not be started, as in Consul.
const EXIT_NOT_STARTED: i32 = 255;
/// Exit code of a command that was killed by a signal, as in Go.
const EXIT_SIGNAL: i32 = -1;
/// File mode of a script: only the agent's user may read and run it.
const MODE_SCRIPT: u32 = 0o700;

/// The channel for submitting announced jobs.
pub(super) type Jobs = mpsc::Sender<Announcement>;

/// Starts the task that runs announced jobs.
pub(super) fn start(agent: &AgentHandle, spawner: &Spawner) -> Jobs {
    let (jobs, announced) = mpsc::channel(WAITING_MAX);
    spawner.start("remote exec", run(agent.clone(), announced, spawner.clone()));
    jobs
}

async fn run(
    agent: AgentHandle,
    mut announced: mpsc::Receiver<Announcement>,
    spawner: Spawner,
) -> anyhow::Result<()> {
    let stop = spawner.stop_token();
    loop {
        let job = tokio::select! {
            biased;
            () = stop.cancelled() => return Ok(()),
            Some(job) = announced.recv() => job,
        };
        let agent = agent.clone();
        spawner.start_short("remote command", async move {
            if let Err(error) = (LocalJob { agent: &agent, announced: &job }).execute().await {
                tracing::warn!("aborted an `exec` job: {error:#}");
            }
        });
    }
}

/// One job on this node.
struct LocalJob<'a> {
    agent: &'a AgentHandle,
    announced: &'a Announcement,
}

impl LocalJob<'_> {
    async fn execute(&self) -> anyhow::Result<()> {
        let name = &self.agent.identity.node_name;
        self.check().await?;
        let job = self.job().await?;
        self.write(self.announced.acknowledgement(name), Bytes::new()).await?;
        tracing::info!(session = self.announced.session, "running an `exec` job");
        let code = match Running::start(&job).await {
            Ok(running) => self.follow(running, job.silence().max(SILENCE_MIN)).await?,
            Err(error) => {
                let text = format!("{error:#}\n");
                self.write(self.announced.output(name, 0), text).await?;
                EXIT_NOT_STARTED
            }
        };
        self.write(self.announced.exit_code(name), code.to_string()).await
    }

    /// Checks that the agent's own token may write the results, as in Consul. Otherwise an event could make
    /// the agent write arbitrary KV entries.
    async fn check(&self) -> Result<(), Denied> {
        self.agent.acl.await_cluster_policy().await?;
        // Only the default prefix is trusted. Otherwise the permission to write any KV entry would suffice for a job.
        if self.agent.acl.security_mode() == SecurityMode::On && self.announced.prefix == PREFIX {
            return Ok(());
        }
        let own = self.agent.acl.own(TokenKind::Agent).await?;
        own.check(Resource::KeyPrefix(&self.announced.folder()), Access::Write)
    }

    async fn job(&self) -> anyhow::Result<Job> {
        let query = ServerQuery::Keys(KvQuery::Get { key: self.announced.job() });
        let read = ServerRead::new(query, ReadMode::Default);
        let (response, _) = self.agent.consensus.read(read).await?;
        let KvRows::Entries(found) = response.rows.into_keys() else { bail!("cannot read the job") };
        let job = found.first().context("the job was withdrawn")?;
        serde_json::from_slice(&job.value).context("cannot parse the job")
    }

    /// Forwards the command's output until it exits, and returns its exit code.
    async fn follow(&self, mut running: Running, silence: Duration) -> anyhow::Result<i32> {
        let mut number = 0;
        let status = loop {
            tokio::select! {
                biased;
                part = running.output.next(silence) => self.pass_on(part?, &mut number).await?,
                status = running.handler.wait() => break status?,
            }
        };
        let rest = async {
            while let Some(part) = running.output.rest().await? {
                self.pass_on(part, &mut number).await?;
            }
            anyhow::Ok(())
        };
        if let Ok(passed_on) = timeout(REST_MAX, rest).await {
            passed_on?;
        }
        Ok(status.code().unwrap_or(EXIT_SIGNAL))
    }

    async fn pass_on(&self, part: Vec<u8>, number: &mut u32) -> anyhow::Result<()> {
        let key = self.announced.output(&self.agent.identity.node_name, *number);
        *number += 1;
        self.write(key, part).await
    }

    /// Writes a KV entry locked by the job's session. Waits for a leader; fails if the session has ended.
    async fn write(&self, key: String, value: impl Into<Bytes>) -> anyhow::Result<()> {
        let condition = Condition::Acquire(self.announced.session.clone());
        let write = KvWrite { key, value: value.into(), flags: 0, condition };
        loop {
            match self.agent.consensus.propose(Command::KvWrite(write.clone())).await {
                Ok(Reply::Bool(false)) => bail!("{} belongs to another session", write.key),
                Ok(_) => return Ok(()),
                Err(ProposeError::Rejected(error)) => return Err(error.into()),
                Err(error) => {
                    tracing::debug!("retrying the write of an `exec` result: {error}");
                    sleep(RETRY).await;
                }
            }
        }
    }
}

/// A running command.
struct Running {
    handler: Handler,
    output: Output,
    /// The script file is removed on drop.
    _script: Option<ScriptFile>,
}

impl Running {
    async fn start(job: &Job) -> anyhow::Result<Self> {
        let (line, script) = if job.script.is_empty() {
            (line(job), None)
        } else {
            let script = ScriptFile::write(&job.script)?;
            (script.line(), Some(script))
        };
        let (reader, writer) = std::io::pipe().context("cannot create a pipe")?;
        let again = writer.try_clone().context("cannot create a pipe")?;
        let mut command = line.command();
        command.stdin(Stdio::null()).stdout(writer).stderr(again);
        let program = command.get_program().to_string_lossy().into_owned();
        let started = handler::start_unprivileged(command).await;
        let handler = started.with_context(|| format!("cannot start {program}"))?;
        let output = Output::new(pipe::Receiver::from_owned_fd(reader.into())?);
        Ok(Self { handler, output, _script: script })
    }
}

fn line(job: &Job) -> Line {
    match &job.args {
        Some(words) if !words.is_empty() => Line::Program(words.clone()),
        _ => Line::script_for(std::env::var_os("SHELL").as_deref(), job.command.clone()),
    }
}

/// A script written to disk, so that its shebang line can select the interpreter.
struct ScriptFile(PathBuf);

impl ScriptFile {
    fn write(script: &[u8]) -> anyhow::Result<Self> {
        // A random name prevents another user from creating the file first.
        let path = std::env::temp_dir().join(format!("corediscover-exec-{}", uuid::Uuid::new_v4()));
        write_atomic(&path, script, MODE_SCRIPT)?;
        Ok(Self(path))
    }

    /// Runs the script through a shell, which also handles files without a shebang line.
    fn line(&self) -> Line {
        let path = self.0.display().to_string();
        Line::Program(["/bin/sh", "-c", "\"$0\"", &path].map(str::to_owned).to_vec())
    }
}

impl Drop for ScriptFile {
    fn drop(&mut self) {
        if let Err(error) = remove_if_there(&self.0) {
            tracing::debug!("cannot remove {}: {error}", self.0.display());
        }
    }
}

/// A command's combined stdout and stderr, read in chunks.
struct Output {
    pipe: pipe::Receiver,
    part: Vec<u8>,
    is_open: bool,
}

impl Output {
    fn new(pipe: pipe::Receiver) -> Self {
        Self { pipe, part: Vec::with_capacity(PART_BYTES), is_open: true }
    }

    /// Returns the next chunk, or an empty chunk after `silence` without output. Cancel safe.
    async fn next(&mut self, silence: Duration) -> std::io::Result<Vec<u8>> {
        while self.is_open && self.part.len() < PART_BYTES {
            let pause = if self.part.is_empty() { silence } else { PART_PAUSE };
            match timeout(pause, self.pipe.read_buf(&mut self.part)).await {
                Ok(read) => self.is_open = read? > 0,
                Err(_) => return Ok(self.take()),
            }
        }
        if self.part.is_empty() {
            sleep(silence).await;
        }
        Ok(self.take())
    }

    /// Returns the next chunk of the output that remains after the command has exited.
    async fn rest(&mut self) -> std::io::Result<Option<Vec<u8>>> {
        if !self.is_open && self.part.is_empty() {
            return Ok(None);
        }
        let part = self.next(PART_PAUSE).await?;
        Ok((!part.is_empty()).then_some(part))
    }

    fn take(&mut self) -> Vec<u8> {
        std::mem::replace(&mut self.part, Vec::with_capacity(PART_BYTES))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use corediscover_catalog::remote_exec::Job;

    use super::{PART_BYTES, Running};

    /// Runs a job and returns its output and exit code.
    async fn run(job: Job) -> (String, Option<i32>) {
        let mut running = Running::start(&job).await.unwrap();
        let status = running.handler.wait().await.unwrap();
        let mut written = Vec::new();
        while let Some(part) = running.output.rest().await.unwrap() {
            assert!(part.len() <= PART_BYTES);
            written.extend(part);
        }
        (String::from_utf8(written).unwrap(), status.code())
    }

    #[tokio::test]
    async fn captures_output_and_exit_code_of_commands_programs_and_scripts() {
        let command = |text: &str| Job { command: text.to_owned(), ..Job::default() };
        assert_eq!(run(command("echo out; echo error >&2; exit 3")).await, ("out\nerror\n".into(), Some(3)));
        let args = ["printf", "%s", "a b;c"].map(str::to_owned).to_vec();
        assert_eq!(run(Job { args: Some(args), ..Job::default() }).await, ("a b;c".into(), Some(0)));
        for script in ["#!/bin/cat\nread by cat\n", "echo \"read by cat\"\n"] {
            let (written, code) = run(Job { script: script.into(), ..Job::default() }).await;
            assert!(written.ends_with("read by cat\n") && code == Some(0), "{written}");
        }
        let (written, _) = run(command("head -c 9000 /dev/zero | tr '\\0' x")).await;
        assert_eq!(written.len(), 9000);
        let absent = Job { args: Some(vec!["/no/such/program".to_owned()]), ..Job::default() };
        let error = Running::start(&absent).await.err().unwrap();
        assert!(format!("{error:#}").contains("/no/such/program"), "{error:#}");
    }

    #[tokio::test]
    async fn background_process_does_not_delay_the_result() {
        let directory = tempfile::tempdir().unwrap();
        // The background job keeps the output open until the test removes the directory.
        let background = "while test -d \"$0\"; do sleep 0.1; done";
        let command = format!("echo done; sh -c '{background}' '{}' &", directory.path().display());
        let running = run(Job { command, ..Job::default() });
        let result = tokio::time::timeout(Duration::from_mins(1), running).await;
        assert_eq!(result.expect("the background job is not awaited"), ("done\n".into(), Some(0)));
    }
}
