//! Requests the facts about an application's containers that the scheduler's table lacks.

use std::collections::BTreeMap;

use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::schedule::messages::Health;
use corediscover_host::console::Console;
use corediscover_host::hint::causes;

use super::connection::Host;
use super::remote::Remote;
use crate::model::connections::Listeners;
use crate::model::data::ChangedFile;
use crate::model::local::sent_directory;
use crate::model::machine_call::Call;
use crate::model::machine_request::{Reports, Request};
use crate::model::snapshot::Snapshot;
use crate::model::summary::label;

/// The units of an application on one connected machine.
pub(super) struct Placed<'a> {
    pub node: String,
    pub host: &'a dyn Host,
    pub units: Vec<String>,
}

pub(super) fn placed<'a>(remote: &Remote<'a>, application: &str, snapshot: &Snapshot) -> Vec<Placed<'a>> {
    let overview = &snapshot.overview;
    let on = |(node, host): (String, &'a dyn Host)| {
        let units = snapshot.units(application).map(|(name, _)| name.unit());
        let units: Vec<String> =
            units.filter(|unit| overview.units[unit].copies.contains_key(&node)).collect();
        (!units.is_empty()).then_some(Placed { node, host, units })
    };
    remote.nodes(overview).into_iter().filter_map(on).collect()
}

/// By node name.
pub(super) fn inspect(
    remote: &Remote<'_>,
    application: &str,
    snapshot: &Snapshot,
) -> BTreeMap<String, anyhow::Result<Reports>> {
    let placed = placed(remote, application, snapshot).into_iter();
    let requests: BTreeMap<String, Request> =
        placed.map(|Placed { node, units, .. }| (node, Request::Inspect { units })).collect();
    let reports =
        remote.on_nodes(&snapshot.overview, |node, host| requests.get(node).map(|one| host.containers(one)));
    reports.into_iter().filter_map(|(node, reports)| Some((node, reports?))).collect()
}

/// The ports of one ready replica of each selected service that is not updated in place. A failed request is ignored, because a
/// deployment must be able to replace broken replicas.
pub(super) fn listeners(
    remote: &Remote<'_>,
    application: &str,
    snapshot: &Snapshot,
    is_selected: impl Fn(&str) -> bool,
) -> BTreeMap<String, Listeners> {
    let replicas = snapshot.replicas(application).filter(|(name, description)| {
        is_selected(name.service) && description.has_stable_addresses && !description.is_in_place
    });
    let mut units: BTreeMap<&String, Vec<String>> = BTreeMap::new();
    for (name, _) in replicas {
        let copies = snapshot.overview.units[&name.unit()].current();
        for (node, _) in copies.filter(|(_, copy)| copy.state.health == Health::Ready) {
            units.entry(node).or_default().push(name.unit());
        }
    }
    let replies = remote.on_nodes(&snapshot.overview, |node, host| {
        host.call(&Call::FindListeners { units: units.get(&node.to_owned())?.clone() }, &[]).ok()
    });
    let found = replies.into_values().flatten().flat_map(|reply| reply.listeners);
    let found = found.filter(|(_, listeners)| !listeners.all.is_empty());
    found
        .filter_map(|(unit, listeners)| Some((UnitName::parse(&unit)?.service.to_owned(), listeners)))
        .collect()
}

pub(super) fn changed_files(
    remote: &Remote<'_>,
    application: &str,
    snapshot: &Snapshot,
) -> anyhow::Result<Vec<ChangedFile>> {
    let mut files = Vec::new();
    for (node, reports) in inspect(remote, application, snapshot) {
        files.extend(changed_in(&node, &reports?));
    }
    Ok(files)
}

pub(super) fn changed_in(node: &str, reports: &Reports) -> Vec<ChangedFile> {
    let of_unit = |unit: &String, target: &String| {
        let service = UnitName::parse(unit)?.service.to_owned();
        Some(ChangedFile { unit: unit.clone(), service, node: node.to_owned(), target: target.clone() })
    };
    let files = reports
        .iter()
        .flat_map(|(unit, report)| report.changed_files.iter().map(move |target| (unit, target)));
    files.filter_map(|(unit, target)| of_unit(unit, target)).collect()
}

pub(super) fn changed_file_warning(
    application: &str,
    ChangedFile { unit, service, node, target }: &ChangedFile,
) -> String {
    format!(
        "warning: {} has changed the sent file {target}, which is not data. Its next container starts without the changes, \
         which stay in {}/{service} on {node}",
        label(unit),
        sent_directory(application)
    )
}

/// Names the changed files of the units that a command is about to replace or remove.
pub(super) fn warn_about_changed_files(
    remote: &Remote<'_>,
    application: &str,
    snapshot: &Snapshot,
    is_affected: impl Fn(&ChangedFile) -> bool,
    console: &mut dyn Console,
) {
    match changed_files(remote, application, snapshot) {
        Ok(files) => {
            for file in files.iter().filter(|file| is_affected(file)) {
                console.note(&changed_file_warning(application, file));
            }
        }
        Err(error) => console.note(&format!("warning: cannot check for changed files: {}", causes(&error))),
    }
}
