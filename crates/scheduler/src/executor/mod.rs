//! The executor, which runs as root on each machine and drives systemd.
//!
//! The executor trusts neither its agent nor the leader with the content of a unit: `trust.rs` checks each one
//! against files that only root can change. The decisions are in this crate's `model`.

mod attachments;
mod file_store;
mod heartbeats;
mod image_list;
mod images;
mod inventory;
mod jobs;
mod kill;
mod local_services;
mod logins;
mod logs;
mod machine;
mod markers;
mod memory;
mod observer;
mod systemd;
#[cfg(test)]
mod tests;
mod trust;
mod unit_events;
mod unit_files;
mod upkeep;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_catalog::schedule::attachments::DIRECTORY;
use corediscover_catalog::schedule::messages::Assignment;
use corediscover_catalog::schedule::requirements::Requirements;
use corediscover_catalog::schedule::signer::Signer;
use corediscover_catalog::schedule::{HEARTBEAT_INTERVAL, SIGNERS_FILE};
use corediscover_client::Client;
use corediscover_host::files::{MODE_PUBLIC, write_atomic};
use corediscover_host::hint::causes;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use self::heartbeats::Contact;
use self::image_list::ImageList;
use self::machine::Machine;
use self::unit_files::UnitFiles;
use crate::model::volumes;
use crate::{guard, run_files};

/// The longest delay between steps while a unit is changing.
const BUSY_INTERVAL: Duration = Duration::from_millis(256);

/// Runs the executor. `first_signers` are used only if the machine has no `allowed_signers` file.
///
/// # Errors
/// If the executor's files cannot be read at its start. Later errors are logged and reported to the leader.
pub async fn run(client: &Client, first_signers: &[Signer]) -> anyhow::Result<!> {
    let path = Path::new(SIGNERS_FILE);
    if let Some(directory) = path.parent().filter(|_| !first_signers.is_empty() && !path.exists()) {
        create_directory(directory)?;
        write_atomic(
            path,
            first_signers.iter().map(Signer::line).collect::<String>().as_bytes(),
            MODE_PUBLIC,
        )?;
    }
    let deadline = watch::Sender::new(None);
    let image_list = ImageList::new(client);
    let mut machine = Machine::open(client, &deadline, &image_list)?;
    let reports = watch::Sender::new(None);
    let (contact, mut contacts) = watch::channel(Contact::default());
    let (found, mut images) = watch::channel(BTreeSet::new());
    let inventory = inventory::follow(&image_list, contacts.clone(), found);
    let local_units = watch::Sender::new(None);
    let steps = async {
        let mut log = ErrorLog::default();
        loop {
            let contact = contacts.borrow_and_update().clone();
            machine.set_images(&images.borrow_and_update());
            let report = machine.step(&contact, &contacts).await;
            log.record("this machine accepts no units", report.problem.clone());
            let units = machine.local_units();
            local_units.send_if_modified(|last| std::mem::replace(last, units.clone()) != units);
            reports.send_if_modified(|last| last.replace(report.clone()) != Some(report));
            tokio::select! {
                () = machine.until_next_step() => {}
                _ = contacts.changed() => {}
                _ = images.changed() => {}
            }
        }
    };
    notify(sd_notify::NotifyState::Ready);
    tokio::select! {
        never = steps => never,
        never = inventory => never,
        never = upkeep::run(local_units.subscribe()) => never,
        never = heartbeats::send(client, reports.subscribe(), contact) => never,
        never = feed_watchdog(deadline.subscribe()) => never,
    }
}

/// Keeps systemd's watchdog quiet, except while an exclusive unit may be running past `deadline`. If the steps
/// hang or fail then, systemd kills the executor and stops the units that are bound to it.
async fn feed_watchdog(deadline: watch::Receiver<Option<Instant>>) -> ! {
    loop {
        if deadline.borrow().is_none_or(|deadline| Instant::now() < deadline) {
            notify(sd_notify::NotifyState::Watchdog);
        }
        sleep(HEARTBEAT_INTERVAL).await;
    }
}

fn notify(state: sd_notify::NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "cannot notify systemd");
    }
}

/// Stops the exclusive units after the executor has exited. `BindsTo=` alone would stop their dependents first,
/// and would wait for as long as a unit requests.
///
/// # Errors
/// If the records cannot be read, or systemd rejects the request.
pub async fn stop_exclusive_units() -> anyhow::Result<()> {
    let units = unit_files::read_records()?.into_iter().map(|record| record.assignment.unit);
    kill::after_stop(units.filter(|unit| unit_files::is_exclusive(unit)).collect()).await
}

/// Stops and removes all units that the executor has installed, and returns their names. The executor must not
/// be running.
///
/// # Errors
/// If systemd cannot stop a unit, or a file cannot be removed.
pub async fn remove_units() -> anyhow::Result<Vec<String>> {
    let mut files = UnitFiles::open()?;
    let names = files.names();
    systemd::stop_and_wait(&names).await?;
    files.sync(&[]).await?;
    unit_files::save_records(&[])?;
    file_store::remove_all(Path::new(DIRECTORY)).await?;
    upkeep::remove_needrestart_file()?;
    // Docker may be stopped or gone, which must not prevent the rest of an uninstallation.
    for name in run_files::units_with_containers() {
        drop(upkeep::remove_container(&name).await);
    }
    drop(guard::release_all());
    Ok(names)
}

/// The assignments of all units that are installed on this machine. Their signatures have been verified.
pub fn installed_assignments() -> anyhow::Result<Vec<Assignment>> {
    Ok(unit_files::read_records()?.into_iter().map(|record| record.assignment).collect())
}

/// The assignment with which a unit is installed on this machine.
///
/// # Errors
/// If the records cannot be read, or the unit is not in them.
pub fn installed_assignment(unit: &str) -> anyhow::Result<Assignment> {
    installed_assignments()?
        .into_iter()
        .find(|one| one.unit.name == unit)
        .with_context(|| format!("the scheduler has not installed {unit} here"))
}

/// Removes the markers, after which pins treat this machine as another one.
///
/// # Errors
/// If a file cannot be removed.
pub fn remove_markers() -> anyhow::Result<()> {
    markers::remove()
}

/// The names of the installed units that have `Pinned=true` or an unprotected local volume.
///
/// # Errors
/// If the records cannot be read.
pub fn units_with_local_data() -> anyhow::Result<Vec<String>> {
    let units = unit_files::read_records()?.into_iter().map(|record| record.assignment.unit);
    let with_data = units.filter(|unit| {
        Requirements::read(&unit.name, &unit.text).is_ok_and(|rules| rules.pinned)
            || !volumes::unprotected(&unit.name, &unit.text).is_empty()
    });
    Ok(with_data.map(|unit| unit.name.clone()).collect())
}

fn create_directory(path: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(path).with_context(|| format!("cannot create {}", path.display()))
}

/// Logs a recurring error only when its message changes.
#[derive(Default)]
struct ErrorLog(Option<String>);

impl ErrorLog {
    fn record(&mut self, context: &str, error: Option<String>) {
        match &error {
            _ if error == self.0 => {}
            Some(error) => tracing::warn!("{context}: {error}"),
            None => tracing::info!("resolved: {context}"),
        }
        self.0 = error;
    }

    fn check<T>(&mut self, context: &str, result: anyhow::Result<T>) -> Option<T> {
        self.record(context, result.as_ref().err().map(causes));
        result.ok()
    }
}
