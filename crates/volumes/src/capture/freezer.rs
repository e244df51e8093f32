//! Freezes containers for a limited time.
//!
//! A transient unit does the freezing, and systemd thaws the containers when that unit ends. It ends when its standard input
//! is closed, or after the time limit, so the containers also continue if this process is killed or hangs.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use parking_lot::{Mutex, MutexGuard};

use super::content::Overrun;
use crate::model::cgroup::Cgroup;

/// A container can write to the data of two sets, and the end of one freeze would also end the other.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
const POLL_INTERVAL: Duration = Duration::from_micros(500);
/// The message of the unit fits into this buffer.
const ERROR_BYTES_MAX: u64 = 2000;

pub(super) struct Freeze {
    /// All cgroups that must stay frozen.
    cgroups: Vec<Cgroup>,
    /// Those that this freeze thaws. A container that the operator has paused stays paused.
    own: Vec<Cgroup>,
    unit: Option<Child>,
    begin: Instant,
    limit: Duration,
    _exclusive: MutexGuard<'static, ()>,
}

fn is_frozen(cgroup: &Cgroup) -> anyhow::Result<bool> {
    let path = cgroup.directory.join(cgroup.version.state_file());
    let state = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(cgroup.version.is_frozen(&state))
}

impl Freeze {
    /// Returns when no process of the containers runs any more.
    pub(super) fn begin(cgroups: Vec<Cgroup>, limit: Duration) -> anyhow::Result<Self> {
        let exclusive = ONE_AT_A_TIME.lock();
        let own: Vec<Cgroup> =
            cgroups.iter().filter(|cgroup| !is_frozen(cgroup).unwrap_or(false)).cloned().collect();
        let unit = if own.is_empty() { None } else { Some(start_unit(&own, limit)?) };
        let freeze = Self { cgroups, own, unit, begin: Instant::now(), limit, _exclusive: exclusive };
        while !freeze.is_complete()? {
            if Instant::now() >= freeze.deadline() {
                bail!(Overrun);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(freeze)
    }

    /// Without a frozen container, nobody waits for the copy.
    pub(super) fn deadline(&self) -> Instant {
        self.begin + if self.own.is_empty() { Duration::from_hours(24) } else { self.limit }
    }

    fn is_complete(&self) -> anyhow::Result<bool> {
        self.cgroups.iter().try_fold(true, |all, cgroup| Ok(all && is_frozen(cgroup)?))
    }

    /// Thaws the containers, and returns the length of the pause. It fails if they have been thawed earlier.
    pub(super) fn end(self) -> anyhow::Result<Duration> {
        if !self.is_complete()? {
            bail!(Overrun);
        }
        Ok(if self.own.is_empty() { Duration::ZERO } else { self.begin.elapsed() })
    }
}

impl Drop for Freeze {
    fn drop(&mut self) {
        // This is only quicker than systemd, which does the same, so errors can be ignored.
        for Cgroup { version, directory } in &self.own {
            let file = File::options().write(true).open(directory.join(version.control_file()));
            drop(file.and_then(|mut file| file.write_all(version.thawed().as_bytes())));
        }
        // Waiting closes the unit's input.
        drop(self.unit.as_mut().map(Child::wait));
    }
}

/// Returns once the unit has asked the kernel to freeze the cgroups. All cgroups of a machine have the same version.
fn start_unit(cgroups: &[Cgroup], limit: Duration) -> anyhow::Result<Child> {
    let version = cgroups[0].version;
    let file = |cgroup: &Cgroup| cgroup.directory.join(version.control_file()).display().to_string();
    let files: Vec<String> = cgroups.iter().map(file).collect();
    // systemd turns `$$` into `$`. Unlike an argument, a variable needs no escaping for systemd.
    let write = |value: &str| format!("echo {value} | tee $$FILES > /dev/null");
    let begin = Instant::now();
    let mut unit = Command::new("systemd-run")
        .args(["--quiet", "--pipe", "--wait", "--collect", "--description=corediscover: freeze for a backup"])
        .arg(format!("--unit=corediscover-freeze-{:08x}", rand::random::<u32>()))
        .arg(format!("--setenv=FILES={}", files.join(" ")))
        .arg(format!("--property=RuntimeMaxSec={}ms", limit.as_millis()))
        .arg(format!("--property=ExecStopPost=/bin/sh -c '{}'", write(version.thawed())))
        .args(["/bin/sh", "-c", &format!("{} && echo && exec cat", write(version.frozen()))])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .context("cannot run systemd-run")?;
    if unit.stdout.as_mut().is_some_and(|output| output.read_exact(&mut [0]).is_ok()) {
        return Ok(unit);
    }
    let mut message = String::new();
    drop(unit.stderr.take().map(|errors| errors.take(ERROR_BYTES_MAX).read_to_string(&mut message)));
    unit.wait().context("cannot wait for systemd-run")?;
    if message.trim().is_empty() && begin.elapsed() >= limit {
        bail!(Overrun);
    }
    bail!("cannot freeze the containers: {}", message.trim())
}
