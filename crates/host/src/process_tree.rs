//! Finds and signals all processes of one command.
//!
//! A process group is not enough. A command that reads from the terminal has to stay in our own group, and programs such as
//! `timeout` move to a new one. So `/proc` is also searched for descendants, and for processes that have inherited the
//! command's marker variable. A process that has started its own session is a daemon, and is left alone.

use std::collections::HashSet;
use std::process::Command;
use std::time::Duration;

use rustix::process::{Pid, Signal, getpid, kill_process, kill_process_group};
use serde::{Deserialize, Serialize};

/// Identifies the processes of a command even after their parent has exited.
const MARKER_VARIABLE: &str = "COREDISCOVER_COMMAND_ID";
/// Interval of polling for exited processes. Linux has no notification for the exit of a whole process group.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// Maximum number of rounds of SIGKILL, which is repeated for processes that were forked in the meantime.
const KILL_ROUNDS: usize = 16;
/// How long killed processes may take to exit. A process that is blocked on a broken disk never exits.
const KILL_TIMEOUT: Duration = Duration::from_secs(2);

/// The processes of one command.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct ProcessTree {
    /// The command's own process group, if it has one.
    group: Option<i32>,
    /// The process that we started.
    first: Option<i32>,
    /// The value of the marker variable, if it has one.
    marker: Option<String>,
    /// The processes found so far. The start time distinguishes a process from a later one with the same PID.
    known: HashSet<(i32, u64)>,
}

impl ProcessTree {
    /// Sets the marker variable on a command that is about to be started.
    pub(super) fn marked(command: &mut Command) -> Self {
        let marker = uuid::Uuid::new_v4().to_string();
        command.env(MARKER_VARIABLE, &marker);
        Self { marker: Some(marker), ..Self::default() }
    }

    /// Records the command's first process.
    pub(super) fn started(&mut self, pid: Pid, has_group: bool) {
        let pid = pid.as_raw_nonzero().get();
        self.first = Some(pid);
        self.group = has_group.then_some(pid);
        self.known.extend(Process::read(pid).map(|process| process.id()));
    }

    /// Sends a signal to each process once. `first` is the first process, which is signalled even without `/proc`.
    pub(super) fn signal(&mut self, signal: Signal, first: Option<Pid>) {
        // The search comes first, because the signal may turn descendants into orphans.
        let running = self.running();
        self.send(&running, signal);
        let first = first.filter(|first| {
            let first = first.as_raw_nonzero().get();
            self.group.is_none() && running.iter().all(|process| process.pid != first)
        });
        if let Some(Err(error)) = first.map(|first| kill_process(first, signal)) {
            tracing::debug!("the signal did not reach the command: {error}");
        }
    }

    /// Sends a signal to the command's process group, or as [`ProcessTree::signal`] does if it has none.
    pub(super) fn signal_group(&mut self, signal: Signal, first: Option<Pid>) {
        if self.group.is_some() { self.send(&[], signal) } else { self.signal(signal, first) }
    }

    /// Sends a signal to each process except the first one.
    pub(super) fn signal_others(&mut self, signal: Signal) {
        let others = self.running().into_iter().filter(|process| Some(process.pid) != self.first);
        for pid in others.filter_map(|process| Pid::from_raw(process.pid)) {
            if let Err(error) = kill_process(pid, signal) {
                tracing::debug!("the signal did not reach a process of the command: {error}");
            }
        }
    }

    fn send(&self, processes: &[Process], signal: Signal) {
        let group = self.group.and_then(Pid::from_raw).map(|group| kill_process_group(group, signal));
        let outside = processes.iter().filter(|process| Some(process.group) != self.group);
        let outside = outside.filter_map(|process| Pid::from_raw(process.pid));
        for error in outside.map(|pid| kill_process(pid, signal)).chain(group).filter_map(Result::err) {
            tracing::debug!("the signal did not reach a process of the command: {error}");
        }
    }

    /// Sends SIGKILL to all processes.
    pub(super) fn kill(&mut self) {
        let mut killed = HashSet::new();
        for _ in 0..KILL_ROUNDS {
            let mut running = self.running();
            running.retain(|process| killed.insert(process.id()));
            self.send(&running, Signal::KILL);
            if running.is_empty() {
                return;
            }
        }
    }

    /// Sends SIGKILL to all processes, and waits until they have exited.
    pub(super) async fn kill_and_wait(&mut self) {
        self.kill();
        if tokio::time::timeout(KILL_TIMEOUT, self.exited(Signal::KILL)).await.is_err() {
            tracing::warn!("a process of the command is still running after SIGKILL");
        }
    }

    /// Completes when all processes that were sent `signal` have exited. Shells start background jobs with SIGINT and
    /// SIGQUIT ignored, so such jobs are not waited for after these two signals.
    pub(super) async fn exited(&mut self, signal: Signal) {
        let mask = if [Signal::INT, Signal::QUIT].contains(&signal) { 1 << (signal.as_raw() - 1) } else { 0 };
        while self.running().iter().any(|process| process.ignored_signals & mask == 0) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn running(&mut self) -> Vec<Process> {
        let (mut found, mut others): (Vec<_>, Vec<_>) = session().into_iter().partition(|process| {
            Some(process.group) == self.group || self.known.contains(&process.id()) || self.is_marked(process)
        });
        let mut next = 0;
        while let Some(parent) = found.get(next).map(|process| process.pid) {
            found.extend(others.extract_if(.., |process| process.parent == parent));
            next += 1;
        }
        self.known.extend(found.iter().map(Process::id));
        found
    }

    fn is_marked(&self, process: &Process) -> bool {
        let Some(marker) = &self.marker else { return false };
        let wanted = format!("{MARKER_VARIABLE}={marker}");
        let environment = std::fs::read(format!("/proc/{}/environ", process.pid)).unwrap_or_default();
        environment.split(|byte| *byte == 0).any(|variable| variable == wanted.as_bytes())
    }
}

/// The other running processes of our session. Empty if `/proc` is missing or belongs to another PID namespace.
fn session() -> Vec<Process> {
    let pid = getpid().as_raw_nonzero().get();
    let is_ours = std::fs::read_link("/proc/self").is_ok_and(|link| link.as_os_str() == &*pid.to_string());
    let Some(own) = Process::read(pid).filter(|_| is_ours) else { return Vec::new() };
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let all = entries.filter_map(|entry| Process::read(entry.file_name().to_str()?.parse().ok()?));
    all.filter(|process| process.session == own.session && process.pid != pid && !process.has_exited)
        .collect()
}

/// The fields of `/proc/PID/stat` that are needed here.
#[derive(Debug, PartialEq, Eq)]
struct Process {
    pid: i32,
    parent: i32,
    group: i32,
    session: i32,
    start_time: u64,
    ignored_signals: u64,
    /// Orphans stay zombies forever in a container whose first process does not reap them.
    has_exited: bool,
}

impl Process {
    fn read(pid: i32) -> Option<Self> {
        Self::parse(pid, &String::from_utf8_lossy(&std::fs::read(format!("/proc/{pid}/stat")).ok()?))
    }

    fn parse(pid: i32, stat: &str) -> Option<Self> {
        // The second field is the program's name, which may contain spaces and parentheses.
        let fields: Vec<&str> = stat.rsplit_once(") ")?.1.split(' ').collect();
        // Numbered as in proc(5).
        let field = |number: usize| fields.get(number - 3).copied();
        Some(Self {
            pid,
            parent: field(4)?.parse().ok()?,
            group: field(5)?.parse().ok()?,
            session: field(6)?.parse().ok()?,
            start_time: field(22)?.parse().ok()?,
            ignored_signals: field(33)?.parse().ok()?,
            // A process whose main thread has exited is shown as a zombie while its other threads run.
            has_exited: matches!(field(3)?, "Z" | "X") && matches!(field(20)?, "0" | "1"),
        })
    }

    fn id(&self) -> (i32, u64) {
        (self.pid, self.start_time)
    }
}

#[cfg(test)]
mod tests {
    use super::Process;

    #[test]
    fn parses_the_stat_line_of_a_program_with_parentheses_in_its_name() {
        let stat = "9 (a) b) Z 8 7 6 0 -1 0 0 0 0 0 0 0 0 0 20 0 1 0 555 0 0 0 0 0 0 0 0 0 0 6 0 0";
        let wanted = Process {
            pid: 9,
            parent: 8,
            group: 7,
            session: 6,
            start_time: 555,
            ignored_signals: 6,
            has_exited: true,
        };
        assert_eq!(Process::parse(9, stat), Some(wanted));
    }
}
