//! Manages one HAProxy process and its files. Each configuration gets its own process, which takes over the
//! sockets of the old one. The old process then finishes its in-flight requests and exits.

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

/// Time allowed for HAProxy to read its configuration and start listening.
const START_WAIT: Duration = Duration::from_secs(30);
/// Interval between checks of whether HAProxy is listening.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Timeout for runtime commands.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Grace period for in-flight requests when the proxy stops. The whole shutdown must fit within
/// `tasks::STOP_DEADLINE`.
const GRACE: Duration = Duration::from_secs(4);
/// The marker of HAProxy's fatal startup errors.
const ALERT: &str = "[ALERT]";

/// The files that belong to one HAProxy process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Files {
    pub(super) config: PathBuf,
    /// The URL map.
    pub(super) map: PathBuf,
    /// The admin socket.
    pub(super) socket: PathBuf,
    /// HAProxy's output.
    log: PathBuf,
}

impl Files {
    /// Returns the paths in `dir` for the configuration with this number.
    pub(super) fn new(dir: &Path, number: u64) -> Self {
        let file = |end: &str| dir.join(format!("{number}.{end}"));
        Self { config: file("cfg"), map: file("map"), socket: file("sock"), log: file("log") }
    }

    /// Writes the configuration and lets HAProxy check it.
    ///
    /// # Errors
    /// If HAProxy rejects the configuration. The error includes its alerts.
    pub(super) async fn check(&self, config: &str, map: &str, program: &Program) -> anyhow::Result<()> {
        write_atomic(&self.map, map.as_bytes(), MODE_PUBLIC)?;
        write_atomic(&self.config, config.as_bytes(), MODE_PUBLIC)?;
        let path = self.config.display().to_string();
        let mut words: Vec<&str> = program.words.iter().map(String::as_str).collect();
        words.extend(["-c", "-f", &path]);
        let Err(error) = program::run(words[0], &words[1..], START_WAIT).await else { return Ok(()) };
        self.remove();
        let messages = format!("{error:#}");
        let alerts: Vec<&str> = messages.lines().filter(|line| line.contains(ALERT)).collect();
        if alerts.is_empty() {
            return Err(error);
        }
        bail!("HAProxy rejected its configuration: {}", alerts.join("; "))
    }

    fn remove(&self) {
        for path in [&self.config, &self.map, &self.socket, &self.log] {
            if let Err(error) = remove_if_there(path) {
                tracing::debug!("cannot remove {}: {error}", path.display());
            }
        }
    }
}

/// A running HAProxy process.
pub(super) struct Process {
    child: Child,
    files: Files,
    /// The log file that receives HAProxy's output.
    log: File,
}

impl Process {
    /// Starts HAProxy with files that have been checked, and waits until it is listening. It takes over the
    /// sockets of `old`. `launcher` is a wrapper command that makes it exit when this process does.
    ///
    /// # Errors
    /// If HAProxy fails to start, for example because an address is in use. The old process keeps running.
    pub(super) async fn start(
        files: Files,
        program: &Program,
        launcher: &[String],
        old: Option<&Self>,
    ) -> anyhow::Result<Self> {
        // File numbers restart with the proxy, so a SIGKILL can leave an old log here, with alerts that are
        // not about this process.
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
            // Keep Ctrl-C from reaching HAProxy, which should finish its requests before it exits.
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
                bail!("HAProxy exited ({status}): {}", self.messages());
            }
            if self.send_command("show info").await.is_ok() {
                return Ok(());
            }
            anyhow::ensure!(Instant::now() < deadline, "HAProxy is not listening after {START_WAIT:?}");
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Sends runtime commands.
    ///
    /// # Errors
    /// If HAProxy does not respond, or a command had no effect.
    pub(super) async fn order(&self, orders: &[Order]) -> anyhow::Result<()> {
        let map = self.files.map.display().to_string();
        for some in orders.chunks(COMMANDS_MAX) {
            let response = self.send_command(&request(some, &map)).await?;
            if let Some(refusal) = refusal(some, &response) {
                bail!("HAProxy did not apply a command: {refusal}");
            }
        }
        // HAProxy logs every change, but only its output just before it exits is of interest.
        self.log.set_len(0).context("cannot empty HAProxy's log")
    }

    /// Returns the alerts in HAProxy's log, or the whole log if there are none.
    pub(super) fn messages(&self) -> String {
        let messages = std::fs::read_to_string(&self.files.log).unwrap_or_default();
        let alerts: Vec<&str> = messages.lines().filter(|line| line.contains(ALERT)).collect();
        if alerts.is_empty() { messages.trim().replace('\n', "; ") } else { alerts.join("; ") }
    }

    pub(super) async fn send_command(&self, text: &str) -> anyhow::Result<String> {
        let exchange = async {
            let mut stream = UnixStream::connect(&self.files.socket).await?;
            stream.write_all(format!("{text}\n").as_bytes()).await?;
            let mut response = String::new();
            stream.read_to_string(&mut response).await?;
            anyhow::Ok(response)
        };
        timeout(RESPONSE_TIMEOUT, exchange)
            .await
            .context("HAProxy did not respond in time")?
            .context("HAProxy does not respond")
    }

    /// Waits for the process to exit.
    ///
    /// # Errors
    /// The operating system's error.
    pub(super) async fn wait(&mut self) -> std::io::Result<ExitStatus> {
        self.child.wait().await
    }

    /// Sends a signal. `USR1` makes HAProxy finish its in-flight requests before it exits.
    pub(super) fn signal(&self, signal: Signal) {
        let id = self.child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
        if let Some(error) = id.and_then(|id| kill_process(id, signal).err()) {
            tracing::warn!("cannot send a signal to HAProxy: {error}");
        }
    }

    /// Whether the process has exited. If so, removes its files.
    pub(super) fn has_ended(&mut self) -> bool {
        let has_ended = !matches!(self.child.try_wait(), Ok(None));
        if has_ended {
            self.files.remove();
        }
        has_ended
    }

    /// Stops the process and removes its files.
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
    use crate::model::Build;

    #[tokio::test]
    async fn ignores_alerts_left_over_from_a_killed_proxy() {
        let dir = tempfile::tempdir().unwrap();
        let files = Files::new(dir.path(), 1);
        write_atomic(&files.log, b"[ALERT] old\n", MODE_PUBLIC).unwrap();
        let script = "echo '[ALERT] new'; exit 1";
        let words = ["sh", "-c", script].map(str::to_owned).to_vec();
        let program = Program { words, is_root: false, build: Build::OLDEST };
        let started = Process::start(files, &program, &[], None).await;
        let error = started.err().unwrap().to_string();
        assert_eq!(error, "HAProxy exited (exit status: 1): [ALERT] new");
    }
}
