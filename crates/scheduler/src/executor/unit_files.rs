//! Writes the scheduler's units for systemd. All files are below `/run`, so after a reboot a machine has no
//! units until it has received its current assignments.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_base::unit_file::{hash, unit_options};
use corediscover_catalog::schedule::STOP_TIMEOUT;
use corediscover_catalog::schedule::application::{Declaration, PROGRAM, is_same_version};
use corediscover_catalog::schedule::jobs::{is_scheduled, timer_of};
use corediscover_catalog::schedule::messages::Assignment;
use corediscover_catalog::schedule::requirements::Requirements;
use corediscover_catalog::schedule::rows::SignedUnit;
use corediscover_catalog::schedule::services::containers;
use corediscover_host::files::{
    MODE_PRIVATE, MODE_PUBLIC, read_if_there, read_text, remove_if_there, write_atomic,
};
use corediscover_host::unit_files::FOLDERS;
use corediscover_host::versioned::Format;
use corediscover_provision::model::scheduler::SCHEDULER;

use super::{create_directory, logins, systemd};
use crate::model::attach::usage::can_read_logins;
use crate::model::executor::Installed;
use crate::model::guard::GuardedStores;
use crate::model::timers::{schedule_of, timer_text};
use crate::run_files;
use crate::unmanaged::{LOADED, SYSTEM, TARGET, UNITS};

const DIRECTORY: &str = "/run/systemd/system";
/// Marks a unit as the scheduler's. It is written before the unit file, and removed after it.
const DROP_IN: &str = "corediscover-scheduler.conf";
/// systemd applies drop-ins in the order of their names, so no other drop-in can undo this one and forbid a stop.
const LAST_DROP_IN: &str = "~corediscover-scheduler.conf";
/// Has one file for each exclusive unit that may run. systemd removes the directory when the executor exits.
const LEASES: &str = "/run/corediscover-scheduler";
const RECORDS: &str = "/run/corediscover-scheduler.json";
pub(super) const RECORDS_FORMAT: Format = Format::new(1);

pub(super) struct UnitFiles {
    /// The units that have files, each with its assignment if this process has written them.
    written: BTreeMap<String, Option<Assignment>>,
    needs_reload: bool,
}

fn drop_ins(name: &str) -> PathBuf {
    Path::new(DIRECTORY).join(format!("{name}.d"))
}

fn names_in(directory: &str) -> std::io::Result<BTreeSet<String>> {
    std::fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

pub(super) fn remove(path: &Path) -> anyhow::Result<()> {
    remove_if_there(path).with_context(|| format!("cannot remove {}", path.display()))
}

impl UnitFiles {
    pub(super) fn open() -> anyhow::Result<Self> {
        let entries = names_in(DIRECTORY).with_context(|| format!("cannot read {DIRECTORY}"))?;
        let names = entries.iter().filter_map(|entry| entry.strip_suffix(".d"));
        let own = names.filter(|name| drop_ins(name).join(DROP_IN).exists());
        let written: BTreeMap<_, _> = own.map(|name| (name.to_owned(), None)).collect();
        Ok(Self { needs_reload: !written.is_empty(), written })
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.written.keys().cloned().collect()
    }

    /// The reason why a new unit cannot be installed. An equal unit that `fleet` installed over SSH is adopted.
    pub(super) fn obstacle(&self, unit: &SignedUnit) -> Option<String> {
        if self.written.contains_key(&unit.name) {
            return None;
        }
        let mut paths = FOLDERS.iter().map(|directory| Path::new(directory).join(&unit.name));
        let path = paths.find(|path| path.symlink_metadata().is_ok())?;
        let is_adoptable = Path::new(LOADED).join(&unit.name).exists()
            && read_text(&path).is_ok_and(|text| hash(&text) == hash(&unit.text));
        (!is_adoptable)
            .then(|| format!("{} exists already; remove it, or give the unit another name", path.display()))
    }

    /// Makes systemd have exactly these units.
    pub(super) async fn sync(&mut self, units: &[Installed]) -> anyhow::Result<()> {
        let wanted: BTreeMap<&String, &Assignment> =
            units.iter().map(|unit| (&unit.assignment.unit.name, &unit.assignment)).collect();
        let surplus: Vec<String> =
            self.written.keys().filter(|name| !wanted.contains_key(name)).cloned().collect();
        systemd::reset(&surplus).await;
        for name in surplus {
            self.needs_reload = true;
            timer_of(&name).map_or(Ok(()), |timer| remove(&Path::new(DIRECTORY).join(timer)))?;
            remove(&Path::new(DIRECTORY).join(&name))?;
            remove(&drop_ins(&name).join(LAST_DROP_IN))?;
            run_files::remove_status(&name)?;
            remove(&drop_ins(&name).join(DROP_IN))?;
            // This fails if the directory has other drop-ins, which are kept.
            drop(std::fs::remove_dir(drop_ins(&name)));
            self.written.remove(&name);
            tracing::info!("removed {name}");
        }
        for (name, assignment) in wanted {
            let written = self.written.entry(name.clone()).or_default();
            if let Some(old) = written.as_mut().filter(|old| old.restarts != assignment.restarts) {
                // The operator may have restarted the unit because its data is back.
                run_files::update_status(name, |status| status.obstacle = None)?;
                old.restarts = assignment.restarts;
            }
            if written
                .as_ref()
                .is_none_or(|old| old.token != assignment.token || old.unit.text != assignment.unit.text)
            {
                self.needs_reload = true;
                install(assignment)?;
                *written = Some(assignment.clone());
            }
        }
        if self.needs_reload {
            systemd::reload().await?;
            self.needs_reload = false;
        }
        Ok(())
    }
}

fn install(assignment: &Assignment) -> anyhow::Result<()> {
    let SignedUnit { name, text, version, .. } = &*assignment.unit;
    create_directory(&drop_ins(name))?;
    let settings =
        drop_in(assignment) + &login_settings(&assignment.unit) + &guard_settings(&assignment.unit);
    write_atomic(&drop_ins(name).join(DROP_IN), settings.as_bytes(), MODE_PUBLIC)?;
    write_atomic(&drop_ins(name).join(LAST_DROP_IN), b"[Unit]\nRefuseManualStop=no\n", MODE_PUBLIC)?;
    let path = Path::new(DIRECTORY).join(name);
    // A restart of the executor must not change the result of `installed_at`.
    let installed = read_if_there(&path)?.map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    if installed.as_ref().is_none_or(|installed| !is_same_version(name, installed, text)) {
        run_files::remove_status(name)?;
        // A run that is still on record has ended with a crash of the machine. A full disk must not keep units from starting.
        if let Err(error) = run_files::update_job_runs(name, |runs| runs.end(None)) {
            tracing::warn!("cannot record the interrupted run of {name}: {error:#}");
        }
        write_atomic(&path, text.as_bytes(), MODE_PUBLIC)?;
    }
    if let Some((timer, cron)) = timer_of(name).zip(schedule_of(name, text)) {
        // A timer that outlives the executor would start it again, through the `BindsTo=` of its service.
        let binding = is_exclusive(&assignment.unit)
            .then(|| format!("\n[Unit]\nBindsTo={SCHEDULER}\nAfter={SCHEDULER}\n"));
        let text = timer_text(&cron) + &binding.unwrap_or_default();
        write_atomic(&Path::new(DIRECTORY).join(timer), text.as_bytes(), MODE_PUBLIC)?;
    }
    tracing::info!(version, "installed {name}");
    if Path::new(LOADED).join(name).exists() {
        for directory in [&format!("{SYSTEM}/{TARGET}.wants"), SYSTEM, UNITS, LOADED] {
            remove(&Path::new(directory).join(name))?;
        }
        tracing::info!("adopted {name}");
    }
    Ok(())
}

/// The time at which the unit got its current version on this machine.
pub(super) fn installed_at(name: &str) -> anyhow::Result<jiff::Timestamp> {
    let path = Path::new(DIRECTORY).join(name);
    let modified = path.metadata().and_then(|metadata| metadata.modified());
    Ok(modified.with_context(|| format!("cannot read {}", path.display()))?.try_into()?)
}

pub(super) fn is_exclusive(unit: &SignedUnit) -> bool {
    Requirements::read(&unit.name, &unit.text).is_ok_and(|rules| rules.exclusive)
}

/// Only root can read the attached logins, so a service of another user keeps that user's configuration.
fn login_settings(unit: &SignedUnit) -> String {
    let variables = logins::environment(unit);
    if variables.is_empty() || !can_read_logins(&unit.text) || unit.name.rsplit('.').next() != Some("service")
    {
        return String::new();
    }
    format!("\n[Service]\nEnvironment={}\n", variables.join("\nEnvironment="))
}

/// The check comes after the unit's own commands, which may mount its disk. `+` runs it as root and without the unit's
/// sandbox; systemd before 231 ignores the line. The units of applications call the guard themselves.
fn guard_settings(SignedUnit { name, text, .. }: &SignedUnit) -> String {
    if Declaration::read(name, text).is_some() || GuardedStores::of(name, text).is_empty() {
        return String::new();
    }
    format!("\n[Service]\nExecStartPre=+{PROGRAM} scheduler check-data %n\n")
}

fn drop_in(Assignment { unit, token, .. }: &Assignment) -> String {
    let head = format!("# {SCHEDULER} manages this unit. Change it with `corediscover fleet`.\n[Unit]\n");
    if !is_exclusive(unit) {
        return head;
    }
    // systemd kills only Docker's client, so the container is killed too, before the unit's own cleanup.
    let kills = containers(&unit.name, &unit.text).into_iter().filter_map(|found| {
        let kill = format!("{} kill {}", found.engine, found.name?);
        // Docker would add an error to the log of every run that has ended by itself.
        Some(if is_scheduled(&unit.name) {
            format!("-/bin/sh -c '{kill} >/dev/null 2>&1'")
        } else {
            format!("-/usr/bin/env {kill}")
        })
    });
    let own = unit_options(&unit.text)
        .into_iter()
        .filter(|option| option.section == "Service" && option.key == "ExecStopPost");
    let own: Vec<String> = own.map(|option| option.value).collect();
    let effective = own.rsplit(String::is_empty).next().unwrap_or_default().iter().cloned();
    let cleanup: String = kills.chain(effective).map(|command| format!("ExecStopPost={command}\n")).collect();
    // The condition keeps dependencies, timers and people from starting the unit without a lease.
    format!(
        "{head}BindsTo={SCHEDULER}\nAfter={SCHEDULER}\nConditionPathExists={LEASES}/%n\n\n\
         [Service]\nTimeoutStopSec={}\nEnvironment=COREDISCOVER_FENCING_TOKEN={token}\nExecStopPost=\n{cleanup}",
        STOP_TIMEOUT.as_secs()
    )
}

/// Allows exactly these exclusive units to start.
pub(super) fn set_leases(names: &BTreeSet<String>) -> anyhow::Result<()> {
    let present = names_in(LEASES).with_context(|| format!("cannot read {LEASES}"))?;
    present.difference(names).try_for_each(|name| remove(&Path::new(LEASES).join(name)))?;
    names
        .difference(&present)
        .try_for_each(|name| write_atomic(&Path::new(LEASES).join(name), &[], MODE_PRIVATE))
}

pub(super) fn has_lease(name: &str) -> bool {
    Path::new(LEASES).join(name).exists()
}

/// The units that `fleet` has installed over SSH.
pub(super) fn unmanaged() -> BTreeSet<String> {
    names_in(LOADED).unwrap_or_default()
}

pub(super) fn read_records() -> anyhow::Result<Vec<Installed>> {
    let Some(bytes) = read_if_there(Path::new(RECORDS))? else { return Ok(Vec::new()) };
    RECORDS_FORMAT
        .decode(&bytes)
        .map_err(|error| error.about_secrets(Path::new(RECORDS), "reboot this machine"))
}

pub(super) fn save_records(units: &[Installed]) -> anyhow::Result<()> {
    if units.is_empty() {
        return remove(Path::new(RECORDS));
    }
    write_atomic(Path::new(RECORDS), &RECORDS_FORMAT.encode(&units)?, MODE_PRIVATE)
}
