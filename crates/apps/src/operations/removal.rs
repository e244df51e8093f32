//! `app rm`.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use corediscover_catalog::schedule::rows::Phase;
use corediscover_host::console::EXIT_SUCCESS;
use corediscover_host::hint::{self, fault};
use corediscover_scheduler::model::guard;
use corediscover_scheduler::model::unit_data::Store;

use super::connection::{Completion, Connection};
use super::containers::{self, Placed};
use super::driver::Driver;
use super::remote::Remote;
use super::ssh::connect;
use super::stored_record::StoredRecord;
use super::submission::{self, Signed};
use super::{Access, Reporter, UNCHANGED, cleanup, cutover, data, diagnosis, unknown_application};
use crate::model::local::{DATA_DIRECTORY, sent_directory};
use crate::model::machine_request;
use crate::model::rollout::Rollout;
use crate::model::snapshot::Snapshot;
use crate::model::unit::{Description, application_of};

pub fn run(
    access: &Access,
    application: &str,
    with_volumes: bool,
    timeout: Duration,
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<u8> {
    remove(&connect(access, reporter.console)?, application, with_volumes, timeout, reporter)
}

pub(super) fn remove(
    connection: &dyn Connection,
    application: &str,
    with_volumes: bool,
    timeout: Duration,
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<u8> {
    let remote = &Remote::new(connection)?;
    let mut stored = StoredRecord::read_idle(remote, application, reporter.console)?;
    let snapshot = remote.snapshot(application)?;
    let units: BTreeSet<String> = snapshot.units(application).map(|(name, _)| name.unit()).collect();
    if units.is_empty()
        && snapshot.anchors(application).next().is_none()
        && stored.record.revisions.is_empty()
        && !snapshot.overview.cutovers.contains_key(application)
    {
        return Err(unknown_application(application));
    }
    if let Some(unit) = units.iter().find(|unit| snapshot.overview.transfer_of(unit).is_some()) {
        let advice = format!("wait for the move, or run `corediscover fleet move {unit} --cancel`");
        return Err(fault(format!("{unit} is being moved"), advice).context(UNCHANGED));
    }
    if !with_volumes {
        containers::warn_about_changed_files(remote, application, &snapshot, |_| true, reporter.console);
    }
    let (signal, begin) = (remote.process.defer_signals()?, remote.process.timestamp().as_second());
    let interruption = &*signal;
    let result = stored.locked(remote, |stored| {
        submission::update_anchors(remote, application, &snapshot)?;
        let running = units.iter().filter(|unit| snapshot.overview.units[*unit].desired > Phase::Inactive);
        let mut rollout = Rollout::stop(running.cloned(), stored.record.revisions.last(), timeout)
            .after_stopping(application, &snapshot.overview);
        if let Some(failure) =
            (Driver { remote, stored, interruption, reporter }).run(&mut rollout, &Signed::default())?
        {
            return Err(diagnosis::explain(remote, &failure, begin));
        }
        remote.cluster.change(Vec::from_iter(cutover::removal(application, &snapshot.overview)))?;
        // Stopped containers would keep their volumes and images.
        for Placed { host, units, .. } in containers::placed(remote, application, &snapshot) {
            host.containers(&machine_request::Request::Remove { units })?;
        }
        // A network can be deleted only when its services have left the catalog.
        remote.process.sleep(Duration::from_secs(1));
        let snapshot = remote.snapshot(application)?;
        let versions = snapshot.units(application).map(|(name, _)| name.unit()).collect();
        cleanup::remove_versions(remote, &snapshot, &versions, reporter.console)?;
        stored.record.revisions.clear();
        stored.save(remote)?;
        data::release(remote, application, &snapshot, &BTreeSet::new())?;
        for (name, description) in snapshot.anchors(application) {
            if interruption.is_pending() {
                return Err(fault(
                    "the command was interrupted",
                    "the remaining data stays. Repeat the command to finish it",
                ));
            }
            stored.renew(remote)?;
            settle_data(remote, &snapshot, name, description, with_volumes, reporter)?;
        }
        Ok(())
    });
    if let Err(error) = &result
        && signal.is_pending()
    {
        reporter.console.note(&hint::report(error));
    }
    signal.deliver()?;
    result?;
    if with_volumes {
        delete_sent_files(remote, application, &snapshot)?;
        note_leftovers(remote, application, &snapshot, reporter)?;
    } else {
        warn_about_outdated_copies(remote, application, &snapshot, reporter);
    }
    if snapshot.units(application).any(|(_, version)| version.backup.is_some()) {
        let command = format!("corediscover app -p {application} backups --delete");
        reporter.console.note(&format!("note: the backups of {application} stay; `{command}` deletes them"));
    }
    reporter.line(&format!("{application} is removed."));
    Ok(EXIT_SUCCESS)
}

/// Deletes the copies of the sent files that containers have changed.
fn delete_sent_files(remote: &Remote<'_>, application: &str, snapshot: &Snapshot) -> anyhow::Result<()> {
    let directory = Store::Path(sent_directory(application));
    for (node, host) in remote.nodes(&snapshot.overview) {
        if let Completion::Failed(error) = host.delete_store(&directory)? {
            return Err(error.context(format!("cannot delete {directory} on {node}")));
        }
    }
    Ok(())
}

/// Names the data without an anchor, such as that of a global service, or the old copy of a move.
fn note_leftovers(
    remote: &Remote<'_>,
    application: &str,
    snapshot: &Snapshot,
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<()> {
    let descriptions =
        snapshot.descriptions.iter().filter(|(name, _)| application_of(name) == Some(application));
    let stores = descriptions.flat_map(|(_, description)| description.written("1"));
    for (store, holders) in remote.find_stores(&snapshot.overview, application, &stores.collect())? {
        let nodes = holders.into_keys().collect::<Vec<_>>().join(", ");
        reporter.console.note(&format!(
            "warning: {store} still exists on {nodes}. Delete it there if you do not need it. A new deployment uses \
             the current copy, but never one that a move has left behind"
        ));
    }
    Ok(())
}

/// Compose knows nothing of a move, so it would start on the copy that has stayed on its machine.
fn warn_about_outdated_copies(
    remote: &Remote<'_>,
    application: &str,
    snapshot: &Snapshot,
    reporter: &mut Reporter<'_>,
) {
    let overview = &snapshot.overview;
    for (node, host) in remote.nodes(overview) {
        let (stores, homes): (Vec<Store>, Vec<&String>) = snapshot
            .anchors(application)
            .filter_map(|(name, anchor)| Some((anchor.stores("").next()?, &overview.pins.get(name)?.node)))
            .filter(|(_, home)| **home != node)
            .unzip();
        if stores.is_empty() {
            continue;
        }
        // The application is removed, so an error must not make the command fail.
        let reports =
            host.guard(&guard::Request::Inspect { stores: stores.clone() }).unwrap_or_else(|error| {
                let cause = hint::causes(&error);
                reporter
                    .console
                    .note(&format!("warning: cannot search {node} for outdated copies of the data: {cause}"));
                Vec::new()
            });
        for ((store, home), report) in stores.iter().zip(homes).zip(reports) {
            if report.state == guard::CopyState::Outdated && report.has_content == Some(true) {
                reporter.console.note(&format!(
                    "warning: the current data of {store} is on {home}, so `docker compose up` on {node} would start on \
                     an outdated copy. To bring the data there, deploy the application again, and run \
                     `corediscover app -p {application} move SERVICE {node}`"
                ));
            }
        }
    }
}

/// Marks the copies that release 0.4, or a move during an outage, has left behind without a mark.
fn retire_other_copies(
    remote: &Remote<'_>,
    snapshot: &Snapshot,
    store: &Store,
    current: &str,
) -> anyhow::Result<()> {
    let overview = &snapshot.overview;
    let copies = remote.find_stores(overview, "", &[store.clone()].into())?.into_values().flatten();
    for (node, _) in copies.filter(|(node, copy)| node != current && copy.users.is_empty()) {
        let request =
            guard::Request::Retire { stores: vec![store.clone()], current_node: current.to_owned() };
        remote.machine(overview, &node)?.guard(&request)?;
    }
    Ok(())
}

/// Keeps or deletes the data of one anchor.
fn settle_data(
    remote: &Remote<'_>,
    snapshot: &Snapshot,
    name: &String,
    description: &Description,
    must_delete: bool,
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<()> {
    let (application, overview) = (application_of(name).unwrap_or_default(), &snapshot.overview);
    let (Some(store), Some(pin)) = (description.stores("").next(), overview.pins.get(name)) else {
        return submission::destroy(remote, overview, [name.clone()]);
    };
    let place = format!("{store} on {}", pin.node);
    let is_shared =
        snapshot.descriptions.iter().filter(|(other, _)| application_of(other) != Some(application)).any(
            |(other, theirs)| {
                overview.pins.get(other).is_some_and(|other| other.node == pin.node)
                    && theirs.stores("1").any(|other| other.overlaps(&store))
            },
        );
    let is_own = match &store {
        Store::Volume { .. } => description.external.is_empty(),
        Store::Path(path) => Path::new(path).starts_with(Path::new(DATA_DIRECTORY).join(application)),
    };
    if !must_delete {
        reporter.line(&format!("keeping {place}"));
        return Ok(());
    }
    if !is_own || is_shared || snapshot.untrusted.contains(name) {
        reporter.line(&format!("keeping {place}, which may not belong to {application} alone"));
    } else if let Some(problem) = &pin.problem {
        let advice = format!(
            "repeat the command when the machine is back. If it is gone for good, run `corediscover fleet unpin {name}` first"
        );
        return Err(fault(format!("cannot delete {place}, because {problem}"), advice));
    } else {
        retire_other_copies(remote, snapshot, &store, &pin.node)?;
        let host = remote.machine(overview, &pin.node)?;
        if let Completion::Failed(error) = host.delete_store(&store)? {
            return Err(error.context(format!("cannot delete {place}")));
        }
        host.guard(&guard::Request::MarkDeleted { stores: vec![store] })?;
        reporter.line(&format!("deleted {place}"));
    }
    submission::destroy(remote, overview, [name.clone()])
}
