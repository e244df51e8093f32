//! `app list`, `ps`, `history` and `logs`.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_catalog::schedule::application::UnitName;
use corediscover_fleet::commands::journal;
use corediscover_host::console::EXIT_SUCCESS;
use corediscover_host::hint::causes;
use serde_json::json;

use super::remote::Remote;
use super::ssh::connect;
use super::stored_record::{self, StoredRecord};
use super::{Access, Reporter, containers, https, unknown_application};
use crate::model::stopping::is_stopped;
use crate::model::summary::{HistoryRow, ReplicaRow, label, still_stopping, table};
use crate::model::unit::application_of;

pub fn list(access: &Access, reporter: &mut Reporter<'_>) -> anyhow::Result<u8> {
    let session = connect(access, reporter.console)?;
    let remote = Remote::new(&session)?;
    let (overview, records) = (remote.cluster.overview()?, stored_record::all(&remote, reporter.console)?);
    let (tallies, mut rows, mut documents) = (overview.applications(), Vec::new(), Vec::new());
    for name in overview.units.keys().filter_map(|unit| application_of(unit)).collect::<BTreeSet<_>>() {
        let services = tallies.get(name).cloned().unwrap_or_default();
        let (ready, total) = services
            .values()
            .fold((0, 0), |(ready, total), tally| (ready + tally.ready, total + tally.total));
        let last = records.get(name).and_then(|record| record.revisions.last());
        let has_units = overview
            .units
            .keys()
            .any(|unit| UnitName::parse(unit).is_some_and(|unit| unit.application == name));
        let outcome = last
            .map_or(if has_units { "unknown" } else { "removed, but its data is kept" }, |last| {
                last.outcome.word()
            });
        let replicas = overview.units.keys().filter_map(|unit| UnitName::parse(unit));
        let stopped: Vec<&str> = replicas
            .filter(|unit| {
                unit.application == name && unit.replica().is_some() && is_stopped(&overview, &unit.unit())
            })
            .map(|unit| unit.service)
            .collect();
        let names =
            Vec::from_iter(services.into_keys().chain(stopped.iter().copied()).collect::<BTreeSet<_>>());
        let healthy = match stopped.len() {
            0 => format!("{ready}/{total}"),
            count => format!("{ready}/{total}, {count} stopped"),
        };
        let revision = last.map(|last| last.number);
        let number = revision.map_or_default(|number| number.to_string());
        rows.push([name.to_owned(), names.join(","), healthy, number, outcome.to_owned()]);
        documents.push(json!({"application": name, "services": names, "healthy": ready, "replicas": total, "stopped": stopped.len(), "revision": revision, "outcome": outcome}));
    }
    let text = table(["APPLICATION", "SERVICES", "HEALTHY", "REVISION", "OUTCOME"], rows.into_iter());
    reporter.result(&documents, &text).map(|()| EXIT_SUCCESS)
}

pub fn ps(
    access: &Access,
    application: &str,
    services: &[String],
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<u8> {
    let session = connect(access, reporter.console)?;
    let remote = Remote::new(&session)?;
    let snapshot = remote.existing(application, services)?;
    let mut rows = ReplicaRow::all(application, &snapshot);
    rows.retain(|row| services.is_empty() || services.contains(&row.service));
    https::schemes(&remote).correct(rows.iter_mut().flat_map(|row| &mut row.endpoints));
    let (mut warnings, mut reports) = (Vec::new(), BTreeMap::new());
    for (node, result) in containers::inspect(&remote, application, &snapshot) {
        match result {
            Ok(found) => {
                let files = containers::changed_in(&node, &found);
                warnings.extend(files.iter().map(|file| containers::changed_file_warning(application, file)));
                reports.insert(node, found);
            }
            Err(error) => {
                warnings
                    .push(format!("warning: cannot inspect the containers on {node}: {}", causes(&error)));
            }
        }
    }
    warnings.extend(still_stopping(&snapshot.overview, application, services));
    for row in &mut rows {
        let report = row.machine.as_ref().and_then(|node| reports.get(node)?.get(&row.unit));
        row.container = Some(report.cloned().unwrap_or_default());
    }
    reporter.result(&rows, &ReplicaRow::table(&rows))?;
    for warning in rows.iter().filter_map(|row| row.trouble(application)).chain(warnings) {
        reporter.console.note(&warning);
    }
    Ok(EXIT_SUCCESS)
}

pub fn history(access: &Access, application: &str, reporter: &mut Reporter<'_>) -> anyhow::Result<u8> {
    let session = connect(access, reporter.console)?;
    let rows = HistoryRow::all(&StoredRecord::read(&Remote::new(&session)?, application)?.record);
    if rows.is_empty() {
        return Err(unknown_application(application));
    }
    reporter.result(&rows, &HistoryRow::table(&rows)).map(|()| EXIT_SUCCESS)
}

/// `options.units` has the names of services. The log includes their earlier versions and their jobs.
pub fn logs(
    access: &Access,
    application: &str,
    mut options: journal::Options,
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<u8> {
    let session = connect(access, reporter.console)?;
    let snapshot = Remote::new(&session)?.existing(application, &options.units)?;
    let names = snapshot.units(application).map(|(name, _)| UnitName { instance: "", ..name });
    let names = names.filter(|name| {
        options.units.is_empty() || options.units.iter().any(|service| service == name.service)
    });
    options.units = Vec::from_iter(names.map(|name| name.unit()).collect::<BTreeSet<_>>());
    journal::run_in_session(session, &snapshot.overview, options, label, reporter.console)
}
