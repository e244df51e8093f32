//! Freezes containers for a limited time.
//!
//! A transient unit does the freezing, and systemd thaws the containers when that unit ends. It ends after the time limit at the
//! latest, so the containers also continue if this process is killed or hangs. The unit gets no descriptor of this process,
//! because SELinux's policy keeps D-Bus from passing pipes.

use std::fs::{self, File};
use std::io::Write as _;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use corediscover_catalog::volume_backups::UNIT;
use parking_lot::{Mutex, MutexGuard};

use super::content::Overrun;
use crate::model::cgroup::Cgroup;

/// A container can write to the data of two sets, and the end of one freeze would also end the other.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
const POLL_INTERVAL: Duration = Duration::from_micros(500);

pub(super) struct Freeze {
    /// All cgroups that must stay frozen.
    cgroups: Vec<Cgroup>,
    /// Those that this freeze thaws. A container that the operator has paused stays paused.
    own: Vec<Cgroup>,
    _unit: Option<Unit>,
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
        let unit = if own.is_empty() { None } else { Some(Unit::start(&own, limit)?) };
        let freeze = Self { cgroups, own, _unit: unit, begin: Instant::now(), limit, _exclusive: exclusive };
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

    /// Returns the length of the pause so far. It fails if the containers have been thawed.
    pub(super) fn confirm(&self) -> anyhow::Result<Duration> {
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
    }
}

struct Unit {
    name: String,
    /// `systemd-run`, which exits once the unit has started.
    starter: Child,
}

impl Unit {
    /// Returns once the unit has asked the kernel to freeze the cgroups. All cgroups of a machine have the same version.
    fn start(cgroups: &[Cgroup], limit: Duration) -> anyhow::Result<Self> {
        let version = cgroups[0].version;
        let file = |cgroup: &Cgroup| cgroup.directory.join(version.control_file()).display().to_string();
        let files: Vec<String> = cgroups.iter().map(file).collect();
        // systemd turns `$$` into `$`. Unlike an argument, a variable needs no escaping for systemd.
        let write = |value: &str| format!("/bin/sh -c 'echo {value} | tee $$FILES > /dev/null'");
        let name = format!("corediscover-freeze-{:08x}", rand::random::<u32>());
        let starter = Command::new("systemd-run")
            .args(["--quiet", "--collect", "--description=corediscover: freeze for a backup"])
            .arg(format!("--unit={name}"))
            .arg(format!("--setenv=FILES={}", files.join(" ")))
            .arg(format!("--property=RuntimeMaxSec={}ms", limit.as_millis()))
            .arg(format!("--property=ExecStartPre={}", write(version.frozen())))
            .arg(format!("--property=ExecStopPost={}", write(version.thawed())))
            .args(["/bin/sh", "-c", "exec sleep infinity"])
            .stdin(Stdio::null())
            .spawn()
            .context("cannot run systemd-run")?;
        let mut unit = Self { name, starter };
        // Waiting for systemd-run alone would make the pause longer.
        while fs::read_to_string(&files[0]).is_ok_and(|state| state.trim() == version.thawed()) {
            match unit.starter.try_wait().context("cannot wait for systemd-run")? {
                Some(status) if status.success() => break,
                Some(_) => bail!(
                    "cannot freeze the containers; `journalctl -u {} -u {UNIT}` shows the cause",
                    unit.name
                ),
                None => std::thread::sleep(POLL_INTERVAL),
            }
        }
        Ok(unit)
    }
}

impl Drop for Unit {
    /// The end of this unit must not thaw the next freeze. The command fails if the unit has already ended.
    fn drop(&mut self) {
        drop(self.starter.wait());
        drop(Command::new("systemctl").args(["stop", &self.name]).stderr(Stdio::null()).status());
    }
}
