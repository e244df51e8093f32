//! One HAProxy process with its files. Each configuration has a process of its own: the new one takes over the sockets of the old
//! one, which answers its open requests and ends.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail};
use corediscover_host::files::{MODE_PUBLIC, remove_if_there, write_atomic};
use corediscover_host::program;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep, timeout};

use super::program::Program;
use crate::model::{COMMANDS_MAX, Command as Order, refusal, request};

/// Longest time in which HAProxy reads its configuration and listens.
const START_WAIT: Duration = Duration::from_secs(30);
/// Pause between two looks whether it does.
const LOOK_INTERVAL: Duration = Duration::from_millis(10);
/// Longest time of an answer to commands.
const ANSWER_WAIT: Duration = Duration::from_secs(5);
/// How long open requests may take when the proxy stops. All of it has to end before `tasks::STOP_DEADLINE`.
const GRACE: Duration = Duration::from_secs(4);
/// How HAProxy marks what kept it from starting.
const ALERT: &str = "[ALERT]";

/// The files of a process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Files {
    /// The configuration.
    pub(super) config: PathBuf,
    /// The map with the URLs.
    pub(super) map: PathBuf,
    /// The socket for commands.
    pub(super) socket: PathBuf,
    /// What it says.
    log: PathBuf,
}

impl Files {
    /// The files with this number in `folder`.
    pub(super) fn new(folder: &Path, number: u64) -> Self {
        let file = |end: &str| folder.join(format!("{number}.{end}"));
        Self { config: file("cfg"), map: file("map"), socket: file("sock"), log: file("log") }
    }

    /// Writes the configuration and lets HAProxy check it.
    ///
    /// # Errors
    /// What HAProxy says about it.
    pub(super) async fn check(&self, config: &str, map: &str, program: &Program) -> anyhow::Result<()> {
        write_atomic(&self.map, map.as_bytes(), MODE_PUBLIC)?;
        write_atomic(&self.config, config.as_bytes(), MODE_PUBLIC)?;
        let path = self.config.display().to_string();
        let mut words: Vec<&str> = program.words.iter().map(String::as_str).collect();
        words.extend(["-c", "-f", &path]);
        let Err(error) = program::run(words[0], &words[1..], START_WAIT).await else { return Ok(()) };
        self.remove();
        let said = format!("{error:#}");
        let alerts: Vec<&str> = said.lines().filter(|line| line.contains(ALERT)).collect();
        if alerts.is_empty() {
            return Err(error);
        }
        bail!("HAProxy refuses its configuration: {}", alerts.join("; "))
    }

    fn remove(&self) {
        for path in [&self.config, &self.map, &self.socket, &self.log] {
            if let Err(error) = remove_if_there(path) {
                tracing::debug!("cannot remove {}: {error}", path.display());
            }
        }
    }
}

/// A process that listens.
pub(super) struct Process {
    child: Child,
    files: Files,
    /// What it says.
    log: File,
}

impl Process {
    /// Starts HAProxy with files that were checked, and waits until it listens. It takes over the sockets of `old`. `launcher` is a
    /// command that makes it end with us.
    ///
    /// # Errors
    /// What HAProxy says, such as that an address is in use. The old process goes on.
    pub(super) async fn start(
        files: Files,
        program: &Program,
        launcher: &[String],
        old: Option<&Self>,
    ) -> anyhow::Result<Self> {
        // After a SIGKILL there is one from before, because numbers begin anew. Its alerts are not about this process.
        let log = remove_if_there(&files.log)
            .and_then(|()| File::options().append(true).create(true).open(&files.log));
        let log = log.with_context(|| format!("cannot write {}", files.log.display()))?;
        let copies = (log.try_clone()?, log.try_clone()?);
        let words: Vec<&String> = launcher.iter().chain(&program.words).collect();
        let mut command = Command::new(words[0]);
        command.args(&words[1..]).args(["-W", "-db", "-f"]).arg(&files.config);
        if let Some(old) = old {
            command.arg("-x").arg(&old.files.socket);
        }
        let child = command
            .stdin(Stdio::null())
            .stdout(copies.0)
            .stderr(copies.1)
            .kill_on_drop(true)
            // Ctrl-C is for us: HAProxy ends after its last answer.
            .process_group(0)
            .spawn()
            .with_context(|| format!("cannot start {}", program.words[0]))?;
        let mut process = Self { child, files, log };
        let listens = process.listens().await;
        if listens.is_err() {
            process.end(Signal::TERM).await;
        }
        listens.map(|()| process)
    }

    async fn listens(&mut self) -> anyhow::Result<()> {
        let deadline = Instant::now() + START_WAIT;
        loop {
            if let Some(status) = self.child.try_wait().context("cannot watch HAProxy")? {
                bail!("HAProxy ended ({status}): {}", self.said());
            }
            if self.ask("show info").await.is_ok() {
                return Ok(());
            }
            anyhow::ensure!(Instant::now() < deadline, "HAProxy does not listen after {START_WAIT:?}");
            sleep(LOOK_INTERVAL).await;
        }
    }

    /// Gives it commands.
    ///
    /// # Errors
    /// If it does not answer, or a command had no effect.
    pub(super) async fn order(&self, orders: &[Order]) -> anyhow::Result<()> {
        let map = self.files.map.display().to_string();
        for some in orders.chunks(COMMANDS_MAX) {
            let answer = self.ask(&request(some, &map)).await?;
            if let Some(refusal) = refusal(some, &answer) {
                bail!("HAProxy does not follow: {refusal}");
            }
        }
        // It says something about every change, and only its last words are of interest.
        self.log.set_len(0).context("cannot empty HAProxy's log")
    }

    /// Its last words.
    pub(super) fn said(&self) -> String {
        let said = std::fs::read_to_string(&self.files.log).unwrap_or_default();
        let alerts: Vec<&str> = said.lines().filter(|line| line.contains(ALERT)).collect();
        if alerts.is_empty() { said.trim().replace('\n', "; ") } else { alerts.join("; ") }
    }

    async fn ask(&self, text: &str) -> anyhow::Result<String> {
        let exchange = async {
            let mut stream = UnixStream::connect(&self.files.socket).await?;
            stream.write_all(format!("{text}\n").as_bytes()).await?;
            let mut answer = String::new();
            stream.read_to_string(&mut answer).await?;
            anyhow::Ok(answer)
        };
        timeout(ANSWER_WAIT, exchange)
            .await
            .context("HAProxy does not answer in time")?
            .context("HAProxy does not answer")
    }

    /// Waits for its end.
    ///
    /// # Errors
    /// The operating system's error.
    pub(super) async fn wait(&mut self) -> std::io::Result<ExitStatus> {
        self.child.wait().await
    }

    /// Sends it a signal: `USR1` lets it answer its open requests first.
    pub(super) fn signal(&self, signal: Signal) {
        let id = self.child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
        if let Some(error) = id.and_then(|id| kill_process(id, signal).err()) {
            tracing::warn!("the signal did not reach HAProxy: {error}");
        }
    }

    /// Whether it has ended. Its files are removed then.
    pub(super) fn has_ended(&mut self) -> bool {
        let has_ended = !matches!(self.child.try_wait(), Ok(None));
        if has_ended {
            self.files.remove();
        }
        has_ended
    }

    /// Ends it, and removes its files.
    pub(super) async fn end(&mut self, signal: Signal) {
        self.signal(signal);
        if timeout(GRACE, self.child.wait()).await.is_err() {
            self.signal(Signal::TERM);
            if timeout(GRACE / 2, self.child.wait()).await.is_err() {
                drop(self.child.kill().await);
            }
        }
        self.files.remove();
    }
}

#[cfg(test)]
mod tests {
    use super::{Files, MODE_PUBLIC, Process, Program, write_atomic};

    #[tokio::test]
    async fn alerts_from_before_a_sigkill_are_not_told_again() {
        let folder = tempfile::tempdir().unwrap();
        let files = Files::new(folder.path(), 1);
        write_atomic(&files.log, b"[ALERT] old\n", MODE_PUBLIC).unwrap();
        let script = "echo '[ALERT] new'; exit 1";
        let words = ["sh", "-c", script].map(str::to_owned).to_vec();
        let started = Process::start(files, &Program { words, is_root: false }, &[], None).await;
        let error = started.err().unwrap().to_string();
        assert_eq!(error, "HAProxy ended (exit status: 1): [ALERT] new");
    }
}
