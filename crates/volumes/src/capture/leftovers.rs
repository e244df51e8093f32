//! Ends the processes of a dump command that was given up.
//!
//! Docker has no way to end an exec, and its processes outlive the client. They would keep their locks and connections, and
//! each retry would add more. They are recognised by a variable that they inherit.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use corediscover_host::{program, runtime};
use rustix::process::{Pid, Signal, kill_process};

const DOCKER_TIMEOUT: Duration = Duration::from_mins(1);
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// These signals go only to the processes without children. An orphan would be adopted by the container's first process,
/// and PostgreSQL restarts all of its connections if a signal ends any of its children.
const GENTLE_ROUNDS: [Signal; 5] = [Signal::TERM, Signal::TERM, Signal::TERM, Signal::KILL, Signal::KILL];

/// The assignment `NAME=VALUE` that marks the processes of one run.
pub(super) struct Marker(String);

struct Process {
    id: Pid,
    parent: Option<Pid>,
    is_marked: bool,
}

impl Marker {
    pub(super) fn new() -> Self {
        Self(format!("COREDISCOVER_DUMP={:016x}", rand::random::<u64>()))
    }

    pub(super) fn docker_option(&self) -> String {
        format!("--env={}", self.0)
    }

    pub(super) fn end_processes(&self, container: &str) -> anyhow::Result<()> {
        let arguments = ["container", "inspect", "--format={{.Id}}", "--", container];
        let id = runtime::block_on_this_thread(program::run("docker", &arguments, DOCKER_TIMEOUT))?;
        ensure!(!id.trim().is_empty(), "Docker has not printed the container's id");
        self.end_among(&|process| {
            fs::read_to_string(process.join("cgroup")).is_ok_and(|cgroups| cgroups.contains(id.trim()))
        })
    }

    /// `is_candidate` receives the directory of a process in /proc.
    fn end_among(&self, is_candidate: &dyn Fn(&Path) -> bool) -> anyhow::Result<()> {
        // A signal fails only if its process has already exited.
        for signal in GENTLE_ROUNDS {
            let processes = self.find(is_candidate)?;
            if processes.is_empty() {
                return Ok(());
            }
            let has_children = |one: &Process| processes.iter().any(|other| other.parent == Some(one.id));
            for process in processes.iter().filter(|one| !has_children(one)) {
                kill_process(process.id, signal).unwrap_or_default();
            }
            std::thread::sleep(ROUND_INTERVAL);
        }
        for process in self.find(is_candidate)? {
            kill_process(process.id, Signal::KILL).unwrap_or_default();
        }
        Ok(())
    }

    /// The marked processes and their descendants. The environment of a process cannot be read while it starts a program.
    fn find(&self, is_candidate: &dyn Fn(&Path) -> bool) -> anyhow::Result<Vec<Process>> {
        let running = |entry: fs::DirEntry| {
            let id = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
            let directory = Some(entry.path()).filter(|directory| is_candidate(directory))?;
            let status = fs::read_to_string(directory.join("status")).ok()?;
            let field = |name| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
            if field("State:")?.starts_with('Z') {
                return None;
            }
            let variables = fs::read(directory.join("environ")).unwrap_or_default();
            Some(Process {
                id,
                parent: field("PPid:")?.parse().ok().and_then(Pid::from_raw),
                is_marked: variables.split(|byte| *byte == 0).any(|variable| variable == self.0.as_bytes()),
            })
        };
        let all = fs::read_dir("/proc").context("cannot list the processes")?.flatten().filter_map(running);
        let (mut unvisited, mut others): (Vec<_>, Vec<_>) = all.partition(|process| process.is_marked);
        let mut found = Vec::new();
        while let Some(process) = unvisited.pop() {
            unvisited.extend(others.extract_if(.., |other| other.parent == Some(process.id)));
            found.push(process);
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::process::{Command, Stdio};

    use super::Marker;

    #[test]
    fn marked_processes_end_before_their_parents_and_others_keep_running() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().canonicalize().unwrap();
        let start = |Marker(assignment): &Marker, script: &str| {
            let mut command = Command::new("env");
            command.args([assignment, "sh", "-c", script]).current_dir(&path).stdout(Stdio::piped());
            let mut child = command.spawn().unwrap();
            child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
            child
        };
        let marker = Marker::new();
        let mut dump = start(&marker, "env -u COREDISCOVER_DUMP sh -c 'echo; exec sleep 600'; exit 7");
        let mut other = start(&Marker::new(), "echo; exec sleep 600");
        marker.end_among(&|process| process.join("cwd").read_link().is_ok_and(|cwd| cwd == path)).unwrap();
        let (status, is_running) = (dump.wait().unwrap(), other.try_wait().unwrap().is_none());
        other.kill().unwrap();
        other.wait().unwrap();
        assert_eq!((status.code(), is_running), (Some(7), true));
    }
}
