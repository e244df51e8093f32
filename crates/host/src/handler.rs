//! Runs the commands that users configure: checks, watch handlers, template commands, and commands under a lock.
//!
//! Signals, timeouts and stops apply to all processes of a command, not only to the shell that has started them.

use std::ffi::OsStr;
use std::fmt;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::pin::pin;
use std::process::{ExitStatus, Output, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use rustix::thread::clear_ambient_capability_set;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};

use super::guard::Guard;
use super::process_tree::ProcessTree;
pub use super::shell::Signals;
use super::{runtime, shell};
use crate::bounded;

/// The shell, unless `SHELL` names another one.
const SHELL: &str = "/bin/sh";
/// Environment variables from systemd that are meant only for the agent, not for its children.
const OWN_VARIABLES: [&str; 3] = ["NOTIFY_SOCKET", "WATCHDOG_PID", "WATCHDOG_USEC"];
/// How long a command may take to exit after a termination signal (the same as in Consul).
pub const GRACE: Duration = Duration::from_secs(5);

/// A command line as configured by the user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Line {
    /// A shell script.
    Shell {
        /// The shell's path.
        shell: String,
        /// The script's source.
        script: String,
    },
    /// A program and its arguments.
    Program(Vec<String>),
}

impl Line {
    /// A script for `/bin/sh`.
    pub fn script(script: impl Into<String>) -> Self {
        Self::Shell { shell: SHELL.to_owned(), script: script.into() }
    }

    /// A script for the user's shell (`SHELL`). System users, whose shell is `nologin` or `false`, get
    /// `/bin/sh`.
    pub fn script_for(shell: Option<&OsStr>, script: impl Into<String>) -> Self {
        let runs_something =
            |shell: &&str| !shell.is_empty() && !shell.ends_with("/nologin") && !shell.ends_with("/false");
        let shell = shell.and_then(OsStr::to_str).filter(runs_something).unwrap_or(SHELL);
        Self::Shell { shell: shell.to_owned(), script: script.into() }
    }

    /// Builds the command, which inherits our `PATH`. A script that consists of plain words is started
    /// without a shell.
    pub fn command(&self) -> std::process::Command {
        self.command_with(std::env::var_os("PATH").as_deref(), Signals::default())
    }

    /// Whether a shell may remain running as the parent of the command's programs. `path` is the command's
    /// `PATH`.
    pub fn keeps_shell(&self, path: Option<&OsStr>) -> bool {
        matches!(self, Self::Shell { shell, script } if shell::stays(shell, script, path))
    }

    /// Builds a command that will have `path` as its `PATH`, and that may be sent `signals`.
    pub fn command_with(&self, path: Option<&OsStr>, signals: Signals<'_>) -> std::process::Command {
        match self {
            Self::Shell { shell, script } => shell::command(shell, script, path, signals),
            Self::Program(words) => {
                let mut command = std::process::Command::new(words.first().map_or("", String::as_str));
                command.args(words.iter().skip(1));
                command
            }
        }
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Shell { script, .. } => f.write_str(script),
            Self::Program(words) => f.write_str(&words.join(" ")),
        }
    }
}

/// A running command.
#[derive(Debug)]
pub struct Handler {
    child: Child,
    /// `None` once the command has finished. Processes that it leaves in the background on a normal exit keep
    /// running.
    tree: Mutex<Option<ProcessTree>>,
    /// Whether the command has been sent SIGTERM.
    is_terminating: AtomicBool,
    guard: Option<Guard>,
}

impl Handler {
    /// Starts a command in a process group of its own. Must be called inside the runtime.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn start(command: std::process::Command) -> std::io::Result<Self> {
        Self::spawn(command, ProcessTree::default(), true)
    }

    /// Starts a command in this process's process group, which it needs in order to read from the terminal.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn start_at_terminal(mut command: std::process::Command) -> std::io::Result<Self> {
        let tree = ProcessTree::marked(&mut command);
        Self::spawn(command, tree, false)
    }

    /// Starts a command that is stopped even if this process is killed. `guard` is a command that calls
    /// [`guard::run`](super::guard::run).
    ///
    /// # Errors
    /// The operating system's error.
    pub fn start_guarded(
        mut command: std::process::Command,
        guard: std::process::Command,
        at_terminal: bool,
    ) -> std::io::Result<Self> {
        let tree = ProcessTree::marked(&mut command);
        let mut guard = Guard::start(guard)?;
        // With the marker, the guard finds the command even if we are killed before we can send its PID.
        guard.watch(&tree)?;
        let mut handler = Self::spawn(command, tree, !at_terminal)?;
        if let Some(tree) = handler.tree.get_mut() {
            guard.watch(tree)?;
        }
        handler.guard = Some(guard);
        Ok(handler)
    }

    fn spawn(
        mut command: std::process::Command,
        mut tree: ProcessTree,
        has_group: bool,
    ) -> std::io::Result<Self> {
        if has_group {
            command.process_group(0);
        }
        let child = Command::from(command).kill_on_drop(true).spawn()?;
        if let Some(pid) = pid(&child) {
            tree.started(pid, has_group);
        }
        Ok(Self { child, tree: Mutex::new(Some(tree)), is_terminating: AtomicBool::new(false), guard: None })
    }

    /// Writes `input` to the command's stdin and waits for the command to exit. Unread input is discarded.
    ///
    /// # Errors
    /// The operating system's error.
    pub async fn finish(&mut self, input: &[u8]) -> std::io::Result<ExitStatus> {
        let stdin = self.child.stdin.take();
        let mut feeding = pin!(async {
            if let Some(mut stdin) = stdin {
                // A command that does not read its input has closed it.
                drop(stdin.write_all(input).await);
            }
        });
        let mut is_fed = false;
        loop {
            tokio::select! {
                // A background process of the command may keep stdin open forever.
                ended = self.wait() => return ended,
                () = &mut feeding, if !is_fed => is_fed = true,
            }
        }
    }

    /// Waits until the first process has exited. If that was caused by a signal, the other processes still belong to the
    /// command: [`Handler::end`] stops them, and dropping the handler kills them.
    ///
    /// # Errors
    /// The operating system's error.
    pub async fn wait(&mut self) -> std::io::Result<ExitStatus> {
        let status = self.child.wait().await?;
        if status.signal().is_none() && !*self.is_terminating.get_mut() {
            *self.tree.get_mut() = None;
        }
        Ok(status)
    }

    /// Sends a signal to all processes of the command; does nothing if the command has finished.
    pub fn signal(&self, signal: Signal) {
        self.is_terminating.fetch_or(signal == Signal::TERM, Ordering::Relaxed);
        if let Some(tree) = &mut *self.tree.lock() {
            tree.signal(signal, pid(&self.child));
        }
    }

    /// Sends a signal to the command's process group, which spares workers that a supervisor has moved to groups of their own.
    pub fn signal_group(&self, signal: Signal) {
        if let Some(tree) = &mut *self.tree.lock() {
            tree.signal_group(signal, pid(&self.child));
        }
    }

    /// Sends a signal to the first process only, so that a reload does not kill a server's workers.
    pub fn signal_program(&self, signal: Signal) {
        if let Some(Err(error)) = pid(&self.child).map(|pid| kill_process(pid, signal)) {
            tracing::debug!("the signal did not reach the command: {error}");
        }
    }

    /// Sends `signal` to all processes of the command, waits until they have exited, and kills them after `grace`.
    pub async fn end(&mut self, mut signal: Signal, grace: Duration) {
        if self.child.id().is_none() && *self.is_terminating.get_mut() {
            // The remaining processes are already shutting down, and many programs abort that at a second signal.
            signal = Signal::TERM;
        } else {
            self.signal(signal);
        }
        let Some(tree) = self.tree.get_mut() else { return };
        let exited = async {
            drop(self.child.wait().await);
            tree.exited(signal).await;
        };
        if tokio::time::timeout(grace, exited).await.is_err() {
            tracing::debug!("killing the command, which is still running after {grace:?}");
        }
        tree.kill_and_wait().await;
        // This fails if the first process has been reaped above.
        drop(self.child.kill().await);
        *self.tree.get_mut() = None;
    }
}

impl Drop for Handler {
    /// Kills all processes of a command that is abandoned, for example when the agent stops.
    fn drop(&mut self) {
        if let Some(tree) = self.tree.get_mut() {
            tree.kill();
        }
    }
}

/// `None` once the child has been reaped.
fn pid(child: &Child) -> Option<Pid> {
    Pid::from_raw(i32::try_from(child.id()?).ok()?)
}

/// Runs a command without input and collects its output. Dropping the future kills all processes of the command.
///
/// # Errors
/// The operating system's error, or if an output exceeds [`bounded::STREAM_BYTES_MAX`].
pub async fn output(mut command: std::process::Command) -> std::io::Result<Output> {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    // In our process group, Ctrl-C reaches it too.
    let mut handler = Handler::start_at_terminal(command)?;
    let (stdout, stderr) = (read_all(handler.child.stdout.take()), read_all(handler.child.stderr.take()));
    let (stdout, stderr) = tokio::try_join!(stdout, stderr)?;
    Ok(Output { status: handler.wait().await?, stdout, stderr })
}

async fn read_all(pipe: Option<impl AsyncRead + Unpin>) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        pipe.take(bounded::STREAM_BYTES_MAX + 1).read_to_end(&mut bytes).await?;
    }
    bounded::within(bytes, bounded::STREAM_BYTES_MAX)
}

/// Like [`Handler::start`], but the command does not inherit this process's capabilities. Capabilities are
/// per thread, so the command is started from another thread that drops them.
///
/// # Errors
/// The operating system's error.
pub async fn start_unprivileged(mut command: std::process::Command) -> std::io::Result<Handler> {
    for name in OWN_VARIABLES {
        command.env_remove(name);
    }
    let starting = runtime::spawn_blocking(move || {
        // Old kernels have no ambient set, in which case nothing is inherited.
        if let Err(error) = clear_ambient_capability_set() {
            tracing::debug!("no capabilities to drop for a command: {error}");
        }
        Handler::start(command)
    });
    starting.await.map_err(std::io::Error::other)?
}

/// Starts a detached command, which keeps running after this process exits. Must be called inside the runtime.
///
/// # Errors
/// The operating system's error.
pub fn leave_running(mut command: std::process::Command) -> std::io::Result<()> {
    command.process_group(0);
    Command::from(command).spawn().map(drop)
}

/// Prepares a command that gets its input from [`Handler::finish`].
pub fn with_input(mut command: std::process::Command) -> std::process::Command {
    command.stdin(Stdio::piped());
    command
}

/// Describes a failed exit status in Go's words, such as `exit status 3`; `None` on success.
pub fn failure(status: ExitStatus) -> Option<String> {
    if status.success() {
        return None;
    }
    let Some(signal) = status.signal() else {
        return Some(format!("exit status {}", status.code().unwrap_or_default()));
    };
    let name = match signal {
        1 => "hangup",
        2 => "interrupt",
        3 => "quit",
        6 => "aborted",
        9 => "killed",
        11 => "segmentation fault",
        13 => "broken pipe",
        15 => "terminated",
        other => return Some(format!("signal: signal {other}")),
    };
    Some(format!("signal: {name}"))
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::ExitStatus;
    use std::time::{Duration, Instant};

    use rustix::process::Signal;

    use super::{Handler, Line, failure, output, with_input};

    #[tokio::test]
    async fn command_reads_its_input_and_reports_its_exit_status() {
        for (line, want) in [
            (Line::script("read word; test \"$word\" = hello"), None),
            (Line::script("exit 3"), Some("exit status 3")),
            (Line::script("kill -9 $$"), Some("signal: killed")),
            (Line::Program(vec!["true".to_owned(), "; exit 1".to_owned()]), None),
            (Line::script_for(Some(OsStr::new("/usr/sbin/nologin")), "exit 4"), Some("exit status 4")),
        ] {
            let mut handler = Handler::start(with_input(line.command())).unwrap();
            let status = handler.finish(b"hello\n").await.unwrap();
            assert_eq!(failure(status).as_deref(), want, "{line:?}");
        }
        assert_eq!(failure(ExitStatus::from_raw(15)).unwrap(), "signal: terminated");
        assert!(Handler::start(Line::Program(vec!["/no/such/program".to_owned()]).command()).is_err());
    }

    #[tokio::test]
    async fn cancelling_a_command_kills_processes_outside_its_group() {
        for has_group in [true, false] {
            let directory = tempfile::tempdir().unwrap();
            let file = directory.path().join("pid");
            // `timeout` moves to a process group of its own.
            let script = format!("timeout 600 sh -c 'echo $$ > {}; exec sleep 600'; true", file.display());
            let command = Line::script(script).command();
            let running = async {
                if has_group {
                    Handler::start(command).unwrap().wait().await.unwrap();
                } else {
                    output(command).await.unwrap();
                }
            };
            let read_pid = || std::fs::read_to_string(&file).unwrap_or_default();
            tokio::select! {
                () = running => panic!("the command has exited by itself"),
                () = until(|| read_pid().ends_with('\n')) => {}
            }
            // The link cannot be read for a zombie either.
            until(|| std::fs::read_link(format!("/proc/{}/exe", read_pid().trim())).is_err()).await;
        }
    }

    async fn until(condition: impl Fn() -> bool) {
        let deadline = Instant::now() + Duration::from_mins(1);
        while !condition() {
            assert!(Instant::now() < deadline, "the condition was not met in time");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    #[tokio::test]
    async fn background_processes_are_killed_with_their_shell() {
        let dir = tempfile::tempdir().unwrap();
        let files = ["asked", "dropped"].map(|name| dir.path().join(name));
        let start = |file: &std::path::Path| {
            let script = format!("trap '' TERM; sleep 600 & echo $! > '{}'; wait", file.display());
            Handler::start(Line::script(script).command()).unwrap()
        };
        let read_pid = |file: &std::path::Path| std::fs::read_to_string(file).unwrap_or_default();
        let [mut handler, dropped] = [start(&files[0]), start(&files[1])];
        until(|| files.iter().all(|file| read_pid(file).ends_with('\n'))).await;
        drop(dropped);
        let ending = handler.end(Signal::TERM, Duration::from_millis(100));
        tokio::time::timeout(Duration::from_mins(1), ending).await.expect("SIGKILL follows the grace period");
        for file in &files {
            let link = format!("/proc/{}/exe", read_pid(file).trim());
            until(|| std::fs::read_link(&link).is_err()).await;
        }
    }
}
