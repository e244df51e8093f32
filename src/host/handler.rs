//! Runs the commands that people give: handlers of watches, and what runs under a lock.
//!
//! Each command has a process group of its own, so that signals also reach what a shell has started.

use std::ffi::OsStr;
use std::fmt;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::pin::pin;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use rustix::thread::clear_ambient_capability_set;
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command};

use super::runtime;

/// The shell, unless `SHELL` names another one.
const SHELL: &str = "/bin/sh";
/// Variables by which systemd talks to an agent alone.
const OWN_VARIABLES: [&str; 3] = ["NOTIFY_SOCKET", "WATCHDOG_PID", "WATCHDOG_USEC"];
/// How long a command may take to end after it was asked to (Consul's).
pub const GRACE: Duration = Duration::from_secs(5);

/// A command as people write it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Line {
    /// A text for a shell.
    Shell {
        /// The shell's path.
        shell: String,
        /// Its text.
        script: String,
    },
    /// A program and its arguments.
    Program(Vec<String>),
}

impl Line {
    /// A text for `/bin/sh`.
    pub fn script(script: impl Into<String>) -> Self {
        Self::Shell { shell: SHELL.to_owned(), script: script.into() }
    }

    /// A text for the user's shell (`SHELL`). System users have one that runs nothing; they get `/bin/sh`.
    pub fn script_for(shell: Option<&OsStr>, script: impl Into<String>) -> Self {
        let runs_something =
            |shell: &&str| !shell.is_empty() && !shell.ends_with("/nologin") && !shell.ends_with("/false");
        let shell = shell.and_then(OsStr::to_str).filter(runs_something).unwrap_or(SHELL);
        Self::Shell { shell: shell.to_owned(), script: script.into() }
    }

    /// The command, which is not started yet.
    pub fn command(&self) -> std::process::Command {
        match self {
            Self::Shell { shell, script } => {
                let mut command = std::process::Command::new(shell);
                command.args(["-c", script]);
                command
            }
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
    /// Absent once it has ended.
    pid: Option<Pid>,
    has_group: bool,
}

impl Handler {
    /// Starts a command in a process group of its own. Must be called inside the runtime.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn start(mut command: std::process::Command) -> std::io::Result<Self> {
        command.process_group(0);
        Self::spawn(command, true)
    }

    /// Starts a command in the group of this process: only there may it read from the terminal. Signals reach the command
    /// alone.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn start_at_terminal(command: std::process::Command) -> std::io::Result<Self> {
        Self::spawn(command, false)
    }

    fn spawn(command: std::process::Command, has_group: bool) -> std::io::Result<Self> {
        let child = Command::from(command).kill_on_drop(true).spawn()?;
        let pid = child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
        Ok(Self { child, pid, has_group })
    }

    /// Gives it its input, and waits for its end. What it does not read is dropped.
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
        let ended = loop {
            tokio::select! {
                // Something that it left in the background may keep the input open for ever.
                ended = self.child.wait() => break ended,
                () = &mut feeding, if !is_fed => is_fed = true,
            }
        };
        self.pid = None;
        ended
    }

    /// Waits for its end.
    ///
    /// # Errors
    /// The operating system's error.
    pub async fn wait(&mut self) -> std::io::Result<ExitStatus> {
        let ended = self.child.wait().await;
        self.pid = None;
        ended
    }

    /// Sends it a signal; does nothing if it has ended.
    pub fn signal(&self, signal: Signal) {
        if let Some(pid) = self.pid {
            self.send(pid, signal);
        }
    }

    fn send(&self, pid: Pid, signal: Signal) {
        let sent = if self.has_group { kill_process_group(pid, signal) } else { kill_process(pid, signal) };
        if let Err(error) = sent {
            tracing::debug!("the signal did not reach the command: {error}");
        }
    }

    /// Asks it to end, and after a pause kills it with all that it has started.
    pub async fn end(&mut self, signal: Signal, grace: Duration) {
        let Some(pid) = self.pid else { return };
        self.send(pid, signal);
        let asked = tokio::time::timeout(grace, self.child.wait()).await;
        // The group may have members that outlive its first one.
        if asked.is_err() || self.has_group {
            self.send(pid, Signal::KILL);
        }
        if asked.is_err()
            && let Err(error) = self.child.wait().await
        {
            tracing::debug!("the command's end was not seen: {error}");
        }
        self.pid = None;
    }
}

impl Drop for Handler {
    /// When nobody waits for it any more, such as when the agent stops, all that it has started ends too.
    fn drop(&mut self) {
        if self.has_group {
            self.signal(Signal::KILL);
        }
    }
}

/// Starts a command as [`Handler::start`] does, without the capabilities of this process. They are those of the thread that
/// starts it, hence the other thread.
///
/// # Errors
/// The operating system's error.
pub async fn start_unprivileged(mut command: std::process::Command) -> std::io::Result<Handler> {
    for name in OWN_VARIABLES {
        command.env_remove(name);
    }
    let starting = runtime::spawn_blocking(move || {
        // Old kernels have no such set, and then nothing is inherited.
        if let Err(error) = clear_ambient_capability_set() {
            tracing::debug!("no capabilities to drop for a command: {error}");
        }
        Handler::start(command)
    });
    starting.await.map_err(std::io::Error::other)?
}

/// Starts a command for which nobody waits. It goes on when this process ends. Must be called inside the runtime.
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

/// How a command failed, as Go says it: `exit status 3`; `None` if it did not.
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

    use super::{Handler, Line, failure, with_input};

    #[tokio::test]
    async fn a_command_reads_its_input_and_tells_how_it_ended() {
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
    async fn what_a_shell_has_started_ends_with_it() {
        let folder = tempfile::tempdir().unwrap();
        let marks = ["asked", "dropped"].map(|name| folder.path().join(name));
        let start = |mark: &std::path::Path| {
            let script = format!("trap '' TERM; (sleep 1; echo late > '{}') & wait", mark.display());
            Handler::start(Line::script(script).command()).unwrap()
        };
        let [mut handler, dropped] = [start(&marks[0]), start(&marks[1])];
        drop(dropped);
        let begin = Instant::now();
        handler.end(Signal::TERM, Duration::from_millis(100)).await;
        assert!(begin.elapsed() < Duration::from_millis(900));
        tokio::time::sleep(Duration::from_millis(1300)).await;
        assert!(!marks.iter().any(|mark| mark.exists()), "the part in the background goes on");
    }
}
