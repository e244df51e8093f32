//! Formats the reports about ACME certificates, scheduled snapshots and the backups of volumes.

use std::collections::BTreeSet;
use std::time::Duration;

use corediscover_base::count::{counted, relative};
use corediscover_base::{duration, table};
use corediscover_catalog::acme::{self, HostName, State};
use corediscover_catalog::backups::{self, Store};
use corediscover_catalog::schedule::jobs::is_scheduled;
use corediscover_catalog::volume_backups;

/// One sentence about the ACME settings.
pub fn acme_summary(settings: &acme::Settings) -> String {
    if !settings.is_on() {
        return "ACME is off; `corediscover acme enable --acme-domain DOMAIN` turns it on".to_owned();
    }
    let list = |names: &BTreeSet<HostName>| names.iter().map(HostName::as_str).collect::<Vec<_>>().join(", ");
    let names = if settings.names.is_empty() {
        String::new()
    } else {
        format!(", and those for {},", list(&settings.names))
    };
    format!("Routes in {}{names} get certificates from {}", list(&settings.domains), settings.directory)
}

/// One row for each certificate; empty if there are none.
pub fn certificate_table(report: &acme::Report) -> String {
    let time = |time: Option<i64>| time.map_or("-".to_owned(), |time| relative(time - report.time));
    let mut rows = vec![["Certificate", "State", "Expires", "Next order", "Last error"].map(str::to_owned)];
    rows.extend(report.certificates.iter().map(|(name, view)| {
        let next = time((view.state != State::Unused).then_some(view.next_order_at));
        let error = view.last_error.as_deref().unwrap_or("-");
        [name.to_string(), view.state.word().to_owned(), time(view.expires_at), next, error.to_owned()]
    }));
    if rows.len() > 1 { table::lay_out(&rows) } else { String::new() }
}

/// One sentence for each certificate that is in use.
pub(crate) fn expiry_notes(report: &acme::Report) -> impl Iterator<Item = String> {
    let valid = report.certificates.iter().filter(|(_, view)| view.state == State::Valid);
    valid.filter_map(|(name, view)| {
        Some(format!("the certificate of {name} expires {}", relative(view.expires_at? - report.time)))
    })
}

/// The schedule, and the age of the newest snapshot and upload.
pub fn snapshot_summary(report: &backups::Report) -> String {
    if !report.settings.enabled {
        return "Scheduled snapshots are off; `corediscover snapshot schedule` turns them on".to_owned();
    }
    let newest = |store: &Store| store.newest(report.time).map(|snapshot| snapshot.time);
    let age =
        |time: Option<i64>| time.map_or("none yet".to_owned(), |time| relative((time - report.time).min(-1)));
    let upload = match report.settings.upload {
        Some(_) => format!("newest upload: {}", age(report.bucket.as_ref().and_then(newest))),
        None => "not uploaded".to_owned(),
    };
    let interval = duration::format(Duration::from_secs(report.settings.interval_seconds.into()));
    format!(
        "Snapshots every {interval}; newest: {}; {upload}",
        age(report.servers.values().filter_map(newest).max())
    )
}

/// A line with the most data that the loss of a disk would cost; `None` if no service has backups.
pub(crate) fn volume_summary(report: &volume_backups::Report) -> Option<String> {
    // A scheduled job has no data before its first run.
    let has_data = |set: &volume_backups::SetReport| {
        let was_attempted = set.stored.as_ref().is_some_and(|stored| stored.last_attempt.is_some());
        set.declared.as_ref().is_some_and(|declared| was_attempted || !is_scheduled(&declared.unit))
    };
    let sets: Vec<_> = report.sets.iter().filter(|(_, set)| has_data(set)).collect();
    let (time, name) =
        sets.iter().map(|(name, set)| (report.newest(set).map(|backup| backup.time), name)).min()?;
    let age = time.map_or("none yet".to_owned(), |time| relative((time - report.time).min(-1)));
    Some(format!("Backups of {}; least recent: {name}, {age}\n", counted(sets.len(), "service")))
}
