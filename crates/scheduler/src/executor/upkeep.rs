//! Does the slow work around containers and their data in the background, because a disk or an engine can hang.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use corediscover_catalog::schedule::HEARTBEAT_INTERVAL;
use corediscover_catalog::schedule::rows::SignedUnit;
use corediscover_host::files::{MODE_PUBLIC, read_if_there, write_atomic};
use corediscover_host::program::{self, own_binary};
use corediscover_host::runtime::spawn_blocking;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::{ErrorLog, unit_files};
use crate::model::guard::GuardedStores;
use crate::{guard, run_files};

const INTERVAL: Duration = Duration::from_secs(10);
/// A machine that was declared dead gets its pinned units back shortly after its first plan, which lacks them.
const PINNED_CONTAINER_DELAY: Duration = Duration::from_mins(1);
const REMOVAL_TIMEOUT: Duration = Duration::from_mins(10);
const NEEDRESTART_FILE: &str = "/etc/needrestart/conf.d/corediscover.conf";
const NEEDRESTART: &str = "# Written by corediscover. A restart of these units would interrupt applications, as one of Docker would.
$nrconf{override_rc}{qr(^app\\.[^.]+\\..+@)} = 0;
$nrconf{override_rc}{qr(^corediscover-(network|proxy|wireguard))} = 0;
";

/// A unit that is installed or assigned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LocalUnit {
    pub(super) file: Arc<SignedUnit>,
    pub(super) is_active: bool,
    /// A change of this state may come with new data.
    pub(super) is_ready: bool,
}

/// By unit name.
pub(super) type LocalUnits = BTreeMap<String, LocalUnit>;

type Recording = Pin<Box<dyn Future<Output = anyhow::Result<BTreeSet<String>>> + Send>>;

#[derive(Default)]
struct Upkeep {
    /// The time from which each container has had no unit.
    orphans: BTreeMap<String, Instant>,
    /// The active units whose data has been recorded since they started.
    recorded: BTreeSet<String>,
    /// A recording that has not ended, because a file system hangs. Its result is the next value of `recorded`.
    recording: Option<Recording>,
    is_holder_removed: bool,
    data_errors: ErrorLog,
    holder_errors: ErrorLog,
    removal_errors: ErrorLog,
    needrestart_errors: ErrorLog,
}

/// `units` is `None` until the machine has a plan. After a reboot, all containers would otherwise look abandoned.
pub(super) async fn run(mut units: watch::Receiver<Option<LocalUnits>>) -> ! {
    let mut upkeep = Upkeep::default();
    loop {
        upkeep.needrestart_errors.check("cannot configure needrestart", configure_needrestart());
        let current = units.borrow_and_update().clone();
        if let Some(current) = current {
            upkeep.record_data(current.clone()).await;
            upkeep.hold_volumes(current).await;
            let removed = upkeep.remove_orphans(&units).await;
            upkeep.removal_errors.check("cannot remove an unused container", removed);
        }
        sleep(HEARTBEAT_INTERVAL).await;
        drop(timeout(INTERVAL, units.changed()).await);
    }
}

impl Upkeep {
    /// Returns after [`INTERVAL`] at the latest, so that one hung file system does not leave all volumes unprotected.
    async fn record_data(&mut self, mut units: LocalUnits) {
        units.retain(|_, unit| unit.is_active);
        let earlier = std::mem::take(&mut self.recorded);
        let work = move || record_data(&units, &earlier).map(|()| units.into_keys().collect());
        let mut recording =
            self.recording.take().unwrap_or_else(|| Box::pin(async { spawn_blocking(work).await? }));
        let result = timeout(INTERVAL, &mut recording).await.unwrap_or_else(|_| {
            self.recording = Some(recording);
            Err(anyhow!("a file system or the container engine does not respond"))
        });
        self.recorded =
            self.data_errors.check("cannot record the data of a unit", result).unwrap_or_default();
    }

    async fn hold_volumes(&mut self, units: LocalUnits) {
        let is_idle = self.is_holder_removed;
        let hold = move || {
            let is_installed = |unit: &str| units.contains_key(unit);
            let records = guard::read_records()?;
            let has_volumes = !records.held_volumes(is_installed).is_empty();
            // A machine that has never held a volume may not have Docker.
            if has_volumes || !(is_idle || records.held_volumes(|_| true).is_empty()) {
                guard::hold_volumes(is_installed)?;
            }
            Ok(has_volumes)
        };
        let held = spawn_blocking(hold).await.unwrap_or_else(|error| Err(error.into()));
        let has_volumes = self.holder_errors.check("cannot protect volumes from `docker system prune`", held);
        self.is_holder_removed = has_volumes == Some(false);
    }

    async fn remove_orphans(&mut self, units: &watch::Receiver<Option<LocalUnits>>) -> anyhow::Result<()> {
        let is_local = |name: &str| units.borrow().as_ref().is_none_or(|units| units.contains_key(name));
        let mut names = run_files::units_with_containers();
        names.retain(|name| !is_local(name));
        self.orphans.retain(|name, _| names.contains(name));
        let mut result = Ok(());
        for name in names {
            let since = *self.orphans.entry(name.clone()).or_insert_with(Instant::now);
            let is_pinned = run_files::read_container_record(&name)
                .is_ok_and(|found| found.is_some_and(|one| one.is_pinned));
            // The unit may have returned during an earlier removal.
            if !is_local(&name) && (!is_pinned || since.elapsed() >= PINNED_CONTAINER_DELAY) {
                result = result.and(remove_container(&name).await);
            }
        }
        result
    }
}

/// Records the data that a unit's own command has created, or that a unit had before the guard existed.
///
/// A record may still name another unit, or none after a move, so each unit is recorded at least once.
fn record_data(units: &LocalUnits, recorded: &BTreeSet<String>) -> anyhow::Result<()> {
    let (records, mut result) = (guard::read_records()?, Ok(()));
    for (name, unit) in units {
        let stores = GuardedStores::of(name, &unit.file.text);
        if !recorded.contains(name) || !records.is_recorded(&stores) {
            result = result.and(guard::record(name, &stores));
        }
    }
    result
}

pub(super) async fn remove_container(unit: &str) -> anyhow::Result<()> {
    program::run(&own_binary(), &["app", "remove-container", unit], REMOVAL_TIMEOUT).await.map(drop)
}

/// needrestart restarts every unit whose binary or libraries were replaced, and Ubuntu runs it after each upgrade.
fn configure_needrestart() -> anyhow::Result<()> {
    let path = Path::new(NEEDRESTART_FILE);
    if !path.parent().is_some_and(Path::is_dir)
        || read_if_there(path)?.as_deref() == Some(NEEDRESTART.as_bytes())
    {
        return Ok(());
    }
    write_atomic(path, NEEDRESTART.as_bytes(), MODE_PUBLIC)
}

pub(super) fn remove_needrestart_file() -> anyhow::Result<()> {
    unit_files::remove(Path::new(NEEDRESTART_FILE))
}
