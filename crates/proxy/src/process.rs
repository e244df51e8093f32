//! Manages one HAProxy process and its files. Each configuration gets its own process, which takes over the
//! sockets of the old one. The old process then finishes its in-flight requests and exits.

use std::collections::BTreeSet;
use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, bail};
use corediscover_host::files::{MODE_PUBLIC, remove_if_there, write_atomic};
use corediscover_host::program;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::process::{Child, ChildStdout, Command};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::masters::{self, Master};
use super::program::Program;
use crate::model::{COMMANDS_MAX, Command as Order, listeners, refusal, request};

/// Time allowed for HAProxy to read its configuration and start listening.
const START_WAIT: Duration = Duration::from_secs(30);
/// Interval between checks of whether HAProxy is listening.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Interval between checks of whether a process that is not our child has exited.
const MASTER_INTERVAL: Duration = Duration::from_millis(200);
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
    directory: PathBuf,
    number: u64,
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
        Self {
            directory: dir.to_owned(),
            number,
            config: file("cfg"),
            map: file("map"),
            socket: file("sock"),
            log: file("log"),
        }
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

    fn open_log(&self) -> anyhow::Result<File> {
        let log = File::options().append(true).create(true).open(&self.log);
        log.with_context(|| format!("cannot write {}", self.log.display()))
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
    /// HAProxy or Docker's client; `None` if an earlier proxy has started it.
    child: Option<Child>,
    /// `None` if `child` is the only way to reach it.
    master: Option<Master>,
    files: Files,
    /// The log file that receives HAProxy's output.
    log: File,
    /// The task that logs the requests.
    tasks: JoinSet<()>,
    /// The time at which its remaining connections are cut.
    pub(super) deadline: Option<Instant>,
}

/// The way to start a [`Process`].
#[derive(Clone, Copy)]
pub(super) struct Launch<'a> {
    pub(super) program: &'a Program,
    /// A wrapper command that makes HAProxy exit when this process does.
    pub(super) launcher: &'a [String],
    /// The process whose sockets are taken over.
    pub(super) old: Option<&'a Process>,
    /// Whether the configuration logs requests to the standard output.
    pub(super) logs_requests: bool,
}

impl Process {
    /// Starts HAProxy with files that have been checked, and waits until it is listening.
    ///
    /// # Errors
    /// If HAProxy fails to start, for example because an address is in use. The old process keeps running.
    pub(super) async fn start(files: Files, launch: Launch<'_>) -> anyhow::Result<Self> {
        let Launch { program, launcher, old, logs_requests } = launch;
        // File numbers restart with the proxy, so a SIGKILL can leave an old log here, with alerts that are
        // not about this process.
        remove_if_there(&files.log).with_context(|| format!("cannot remove {}", files.log.display()))?;
        let log = files.open_log()?;
        let words: Vec<&String> = launcher.iter().chain(&program.words).collect();
        let mut command = Command::new(words[0]);
        command.args(&words[1..]).args(["-W", "-db", "-f"]).arg(&files.config);
        if let Some(old) = old {
            command.arg("-x").arg(&old.files.socket);
        }
        let mut child = command
            .stdin(Stdio::null())
            // HAProxy would make our own output non-blocking if it shared it.
            .stdout(if logs_requests { Stdio::piped() } else { log.try_clone()?.into() })
            .stderr(log.try_clone()?)
            .kill_on_drop(true)
            // Keep Ctrl-C from reaching HAProxy, which should finish its requests before it exits.
            .process_group(0)
            .spawn()
            .with_context(|| format!("cannot start {}", program.words[0]))?;
        let mut tasks = JoinSet::new();
        if let Some(output) = child.stdout.take() {
            tasks.spawn(log_requests(output));
        }
        let mut process = Self { child: Some(child), master: None, files, log, tasks, deadline: None };
        let listens = process.listens().await;
        if program.is_container() {
            process.master = masters::find(&process.files.directory).remove(&process.files.number);
        }
        if listens.is_err() {
            process.end(Signal::TERM).await;
        }
        listens.map(|()| process)
    }

    /// Takes over a process that an earlier proxy has started.
    pub(super) fn adopt(files: Files, master: Master) -> anyhow::Result<Self> {
        let log = files.open_log()?;
        Ok(Self { child: None, master: Some(master), files, log, tasks: JoinSet::new(), deadline: None })
    }

    /// Leaves the process running for the next proxy.
    pub(super) fn release(mut self) {
        // Dropping the child would kill it.
        std::mem::forget(self.child.take());
        self.tasks.abort_all();
    }

    /// The addresses in the process's configuration.
    pub(super) fn listeners(&self) -> BTreeSet<SocketAddr> {
        listeners(&std::fs::read_to_string(&self.files.config).unwrap_or_default())
    }

    async fn listens(&mut self) -> anyhow::Result<()> {
        let deadline = Instant::now() + START_WAIT;
        loop {
            if let Some(child) = &mut self.child
                && let Some(status) = child.try_wait().context("cannot watch HAProxy")?
            {
                bail!("HAProxy exited ({status}): {}", self.messages());
            }
            if self.responds().await {
                return Ok(());
            }
            anyhow::ensure!(Instant::now() < deadline, "HAProxy is not listening after {START_WAIT:?}");
            sleep(POLL_INTERVAL).await;
        }
    }

    pub(super) async fn responds(&self) -> bool {
        self.send_command("show info").await.is_ok()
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
    pub(super) async fn wait(&mut self) {
        if let Some(child) = &mut self.child {
            // An error means that it is not our child any more.
            drop(child.wait().await);
        }
        while self.master.is_some_and(Master::is_alive) {
            sleep(MASTER_INTERVAL).await;
        }
    }

    /// Sends a signal. `USR1` makes HAProxy finish its in-flight requests before it exits.
    pub(super) fn signal(&self, signal: Signal) {
        if self.master.is_some_and(|master| master.signal(signal)) {
            return;
        }
        let id = self.child.as_ref().and_then(|child| Pid::from_raw(child.id()?.try_into().ok()?));
        if let Some(error) = id.and_then(|id| kill_process(id, signal).err()) {
            tracing::warn!("cannot send a signal to HAProxy: {error}");
        }
    }

    /// Whether the process has exited. If so, removes its files.
    pub(super) fn has_ended(&mut self) -> bool {
        let has_child = self.child.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)));
        let has_ended = !has_child && !self.master.is_some_and(Master::is_alive);
        if has_ended {
            self.files.remove();
        }
        has_ended
    }

    /// Stops the process and removes its files.
    pub(super) async fn end(&mut self, signal: Signal) {
        for (signal, patience) in [(signal, GRACE), (Signal::TERM, GRACE / 2), (Signal::KILL, GRACE / 4)] {
            self.signal(signal);
            if timeout(patience, self.wait()).await.is_ok() {
                break;
            }
        }
        self.files.remove();
    }
}

async fn log_requests(output: ChildStdout) {
    let mut lines = BufReader::new(output).split(b'\n');
    while let Ok(Some(line)) = lines.next_segment().await {
        // HAProxy writes its own notices there too.
        if line.starts_with(b"client=") {
            tracing::info!("request {}", String::from_utf8_lossy(&line));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Files, Launch, MODE_PUBLIC, Process, Program, write_atomic};
    use crate::model::Build;

    #[tokio::test]
    async fn ignores_alerts_left_over_from_a_killed_proxy() {
        let dir = tempfile::tempdir().unwrap();
        let files = Files::new(dir.path(), 1);
        write_atomic(&files.log, b"[ALERT] old\n", MODE_PUBLIC).unwrap();
        let script = "echo '[ALERT] new'; exit 1";
        let words = ["sh", "-c", script].map(str::to_owned).to_vec();
        let program = Program { words, is_root: false, is_transparent: false, build: Build::OLDEST };
        let started = Process::start(
            files,
            Launch { program: &program, launcher: &[], old: None, logs_requests: false },
        )
        .await;
        let error = started.err().unwrap().to_string();
        assert_eq!(error, "HAProxy exited (exit status: 1): [ALERT] new");
    }
}
