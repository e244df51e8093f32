//! Child processes that are killed when the run ends, and their CPU and memory usage.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};

/// Length of a tick in /proc/PID/stat: `USER_HZ` is 100 on every Linux.
pub(crate) const TICK: Duration = Duration::from_millis(10);

/// A process that is killed and reaped when dropped.
pub(crate) struct Running {
    child: Child,
    log: PathBuf,
}

impl Running {
    /// Starts `command` with an environment that only has PATH; stdout and stderr go to `log`.
    pub(crate) fn start(command: &mut Command, log: &Path) -> Result<Self> {
        let file = File::create(log).with_context(|| format!("cannot create {}", log.display()))?;
        let program = command.get_program().to_string_lossy().into_owned();
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file);
        let child = command.spawn().with_context(|| format!("cannot start {program}"))?;
        Ok(Self { child, log: log.to_owned() })
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Kills the process without waiting for it to exit.
    pub(crate) fn kill(&mut self) {
        // Only fails if the process has already exited.
        drop(self.child.kill());
    }

    /// The last lines of the process's output.
    pub(crate) fn captured_output(&self) -> String {
        super::place::tail(&self.log)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.kill();
        // Only fails if the process was already reaped.
        drop(self.child.wait());
    }
}

/// The binary under test. By default it is in the same directory as the benchmark binary.
pub(crate) fn corediscover() -> Result<PathBuf> {
    let program = match std::env::var_os("COREDISCOVER_PROGRAM") {
        Some(program) => program.into(),
        None => std::env::current_exe()?.with_file_name("corediscover"),
    };
    if !program.is_file() {
        bail!("{} is missing; build it: make release", program.display());
    }
    Ok(program)
}

/// The ids of a process and all its descendants.
pub(crate) fn family(id: u32) -> Result<Vec<u32>> {
    let mut ids = vec![id];
    let mut next = 0;
    while let Some(id) = ids.get(next).copied() {
        next += 1;
        // Each thread has its own children.
        for thread in fs::read_dir(format!("/proc/{id}/task")).context("a process has exited")? {
            // A thread may exit between listing and reading.
            let Ok(children) = fs::read_to_string(thread?.path().join("children")) else { continue };
            for child in children.split_whitespace() {
                ids.push(child.parse()?);
            }
        }
    }
    Ok(ids)
}

/// CPU time of these processes, user and system.
pub(crate) fn cpu(ids: &[u32]) -> Result<Duration> {
    stat_times(ids, 11)
}

/// CPU time of the children that these processes have reaped.
pub(crate) fn reaped_cpu(ids: &[u32]) -> Result<Duration> {
    stat_times(ids, 13)
}

/// Sums a user time and the following system time in /proc/PID/stat. `field` counts from the state.
fn stat_times(ids: &[u32], field: usize) -> Result<Duration> {
    let mut ticks = 0;
    for id in ids {
        let stat = fs::read_to_string(format!("/proc/{id}/stat")).context("a process has exited")?;
        let fields = stat.rsplit_once(") ").context("unexpected format of /proc/PID/stat")?.1;
        let mut times = fields.split(' ').skip(field).take(2).map(str::parse::<u32>);
        while let Some(Ok(time)) = times.next() {
            ticks += time;
        }
    }
    Ok(TICK * ticks)
}

/// CPU time of the current threads; precise enough for an almost idle process.
pub(crate) fn fine_cpu(id: u32) -> Result<Duration> {
    Ok(thread_cpu(id)?.values().sum())
}

/// CPU time of each thread, keyed by its directory in /proc. The sum decreases when a thread exits.
pub(crate) fn thread_cpu(id: u32) -> Result<BTreeMap<PathBuf, Duration>> {
    let mut threads = BTreeMap::new();
    for thread in fs::read_dir(format!("/proc/{id}/task")).context("a process has exited")? {
        let dir = thread?.path();
        // An idle thread may exit between listing and reading.
        let Ok(text) = fs::read_to_string(dir.join("schedstat")) else { continue };
        let time = text.split(' ').next().context("schedstat is empty")?.parse::<u64>()?;
        threads.insert(dir, Duration::from_nanos(time));
    }
    Ok(threads)
}

/// Whether a thread of the process is running or waiting for a core.
pub(crate) fn is_running(id: u32) -> bool {
    let threads = fs::read_dir(format!("/proc/{id}/task")).into_iter().flatten().flatten();
    let mut stats = threads.filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok());
    stats.any(|stat| stat.contains(") R "))
}

/// The highest resident memory since the process started, in MiB.
pub(crate) fn peak_resident(id: u32) -> Result<f64> {
    memory(&format!("/proc/{id}/status"), "VmHWM:")
}

/// Resident memory in MiB.
pub(crate) fn resident(id: u32) -> Result<f64> {
    memory(&format!("/proc/{id}/status"), "VmRSS:")
}

/// Resident memory without the pages of the binary and other files, in MiB.
pub(crate) fn anonymous_memory(id: u32) -> Result<f64> {
    memory(&format!("/proc/{id}/status"), "RssAnon:")
}

/// Proportional set size (PSS) in MiB. Shared pages are divided among the processes that use them, so the
/// values can be summed.
pub(crate) fn part_of_memory(id: u32) -> Result<f64> {
    memory(&format!("/proc/{id}/smaps_rollup"), "Pss:")
}

/// Available memory of the machine, in MiB.
pub(crate) fn memory_left() -> Result<f64> {
    memory("/proc/meminfo", "MemAvailable:")
}

fn memory(file: &str, name: &str) -> Result<f64> {
    let text =
        fs::read_to_string(file).with_context(|| format!("cannot read {file}: did the process exit?"))?;
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    let line = line.with_context(|| format!("no {name} in {file}"))?;
    let kibibytes: f64 = line.trim().trim_end_matches(" kB").parse()?;
    Ok(kibibytes / 1024.0)
}
