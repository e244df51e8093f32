//! Runs what `corediscover exec` asks for, on machines whose own configuration allows it (`disable_remote_exec`).
//!
//! A command runs as the agent's user, without the agent's capabilities. It is ended when its session is: nobody waits for it
//! then.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use corediscover_host::files::{remove_if_there, write_atomic};
use corediscover_host::handler::{self, Handler, Line};
use corediscover_host::tasks::Spawner;
use corediscover_model::acl::{Access, Resource};
use corediscover_model::catalog::{Command, Condition, KvQuery, KvRows, KvWrite, Reply, ServerQuery};
use corediscover_model::remote_exec::{Announcement, Job};
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use crate::acl::{Denied, TokenKind};
use crate::handle::{AgentHandle, ProposeError, ReadMode, ServerRead};

/// Jobs that wait to be started. People ask for one at a time.
const WAITING_MAX: usize = 64;
/// Most bytes of output in one key (Consul's).
const PART_BYTES: usize = 4096;
/// A smaller part is passed on after such a pause (Consul's).
const PART_PAUSE: Duration = Duration::from_millis(500);
/// Shortest time between two signs of life, whatever a job asks for: each is an entry of the log.
const SILENCE_MIN: Duration = Duration::from_millis(100);
/// How long output is read after the command's end: something in the background may go on with it for ever.
const REST_MAX: Duration = Duration::from_secs(5);
/// Pause before an answer is written again.
const RETRY: Duration = Duration::from_millis(500);
/// Exit code of a command that could not be started (Consul's).
const EXIT_NOT_STARTED: i32 = 255;
/// Exit code of a command that a signal ended (Go's).
const EXIT_SIGNAL: i32 = -1;
/// Only the agent's user may read and run a script.
const MODE_SCRIPT: u32 = 0o700;

/// Takes the announcements of jobs.
pub(super) type Jobs = mpsc::Sender<Announcement>;

/// From now on, announced jobs are run.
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
            if let Err(error) = (Node { agent: &agent, announced: &job }).carry_out().await {
                tracing::warn!("a command that `exec` asked for was given up: {error:#}");
            }
        });
    }
}

/// This node and a job for it.
struct Node<'a> {
    agent: &'a AgentHandle,
    announced: &'a Announcement,
}

impl Node<'_> {
    async fn carry_out(&self) -> anyhow::Result<()> {
        let name = &self.agent.identity.node_name;
        self.check().await?;
        let job = self.job().await?;
        self.write(self.announced.acknowledgement(name), Bytes::new()).await?;
        tracing::info!(session = self.announced.session, "running a command that `exec` asks for");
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

    /// As in Consul, the agent's own token has to allow the answers: else an event could have the agent write any keys.
    async fn check(&self) -> Result<(), Denied> {
        self.agent.acl.await_cluster_policy().await?;
        let own = self.agent.acl.own(TokenKind::Agent).await?;
        own.check(Resource::KeyPrefix(&self.announced.folder()), Access::Write)
    }

    async fn job(&self) -> anyhow::Result<Job> {
        let query = ServerQuery::Keys(KvQuery::Get { key: self.announced.job() });
        let read = ServerRead::new(query, ReadMode::Default);
        let (answer, _) = self.agent.consensus.read(read).await?;
        let KvRows::Entries(found) = answer.rows.into_keys() else { bail!("the job was not read") };
        let job = found.first().context("the job was taken back")?;
        serde_json::from_slice(&job.value).context("the job is not understood")
    }

    /// Passes on what the command writes until it has ended; returns its exit code.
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

    /// Writes a key of the job's session. Waits for a leader; fails if the session has ended.
    async fn write(&self, key: String, value: impl Into<Bytes>) -> anyhow::Result<()> {
        let condition = Condition::Acquire(self.announced.session.clone());
        let write = KvWrite { key, value: value.into(), flags: 0, condition };
        loop {
            match self.agent.consensus.propose(Command::KvWrite(write.clone())).await {
                Ok(Reply::Bool(false)) => bail!("{} belongs to another session", write.key),
                Ok(_) => return Ok(()),
                Err(ProposeError::Rejected(error)) => return Err(error.into()),
                Err(error) => {
                    tracing::debug!("an answer to `exec` is written again: {error}");
                    sleep(RETRY).await;
                }
            }
        }
    }
}

/// A command that runs.
struct Running {
    handler: Handler,
    output: Output,
    /// Removed with it.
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
        let (reader, writer) = std::io::pipe().context("cannot make a pipe")?;
        let again = writer.try_clone().context("cannot make a pipe")?;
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

/// A script on the disk, where its first line can name the program that reads it.
struct ScriptFile(PathBuf);

impl ScriptFile {
    fn write(script: &[u8]) -> anyhow::Result<Self> {
        // Nobody can guess the name and be there first.
        let path = std::env::temp_dir().join(format!("corediscover-exec-{}", uuid::Uuid::new_v4()));
        write_atomic(&path, script, MODE_SCRIPT)?;
        Ok(Self(path))
    }

    /// Through a shell, which also runs files whose first line names no program.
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

/// What a command writes to its output and its errors, in parts.
struct Output {
    pipe: pipe::Receiver,
    part: Vec<u8>,
    is_open: bool,
}

impl Output {
    fn new(pipe: pipe::Receiver) -> Self {
        Self { pipe, part: Vec::with_capacity(PART_BYTES), is_open: true }
    }

    /// The next part; an empty one after so much silence. A call that is dropped loses nothing.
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

    /// What is left after the command's end, part by part.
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

    use corediscover_model::remote_exec::Job;

    use super::{PART_BYTES, Running};

    /// Everything that a job writes, and its exit code.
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
    async fn commands_programs_and_scripts_run_with_their_output_and_exit_code() {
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
    async fn what_goes_on_in_the_background_does_not_hold_up_the_answer() {
        let directory = tempfile::tempdir().unwrap();
        // The background job keeps the output open until the test removes the directory.
        let background = "while test -d \"$0\"; do sleep 0.1; done";
        let command = format!("echo done; sh -c '{background}' '{}' &", directory.path().display());
        let running = run(Job { command, ..Job::default() });
        let result = tokio::time::timeout(Duration::from_mins(1), running).await;
        assert_eq!(result.expect("the background job is not awaited"), ("done\n".into(), Some(0)));
    }
}
