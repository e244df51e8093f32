//! The step of `fleet up --restore` that brings the volumes back.

use std::time::Duration;

use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::volume_backups::{DeclaredSet, Report};
use corediscover_fleet::commands::machines::MachineOptions;
use corediscover_fleet::commands::session::Session;
use corediscover_host::console::Console;
use corediscover_host::hint::{self, fault};
use corediscover_volumes::inherited::Inheritance;

use super::restore::{Occasion, RestoreRequest, Restorer};
use crate::model::enumerate;
use crate::operations::remote::Remote;
use crate::operations::ssh::connect;
use crate::operations::{Access, Reporter};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Each repository takes a run of restic.
const SCAN_TIME_PER_SET: Duration = Duration::from_secs(20);

/// Restores the newest backup of each set whose machine is gone. A repeated call continues with those that are left.
pub fn restore_lost(
    machines: MachineOptions,
    timeout: Duration,
    console: &mut dyn Console,
) -> anyhow::Result<()> {
    let access = Access { machines, cluster_id: None };
    let session = connect(&access, console)?;
    let remote = &Remote::new(&session)?;
    console.note("searching for the newest backups of the volumes");
    let (report, mut failed) = (wait_for_scan(remote, timeout)?, Vec::new());
    for node in wait_for_other_holders(&session, remote, &report, timeout)? {
        console.note(&format!(
            "warning: {node} has not reported the backups on its disk, which may be newer than those that are restored now; \
             `corediscover app backups` shows them or the cause"
        ));
    }
    for DeclaredSet { name, unit, .. } in report.sets.values().filter_map(|set| set.declared.as_ref()) {
        // The restore of an earlier set may have brought this one along.
        let is_lost = remote.cluster.overview()?.pins.get(unit).is_some_and(|pin| pin.problem.is_some());
        let Some((_, index)) = UnitName::parse(unit).and_then(|name| name.replica()).filter(|_| is_lost)
        else {
            continue;
        };
        // Without a bucket, the backups are lost with the machines. The caller lists the next steps.
        if report.available.iter().all(|place| place.node().is_some())
            && report.newest(&report.sets[name]).is_none()
        {
            console.note(&format!(
                "warning: none of these machines has a backup of {name}, and the cluster has no bucket"
            ));
            continue;
        }
        let request = RestoreRequest {
            service: name.service().to_owned(),
            index,
            is_confirmed: true,
            timeout,
            ..RestoreRequest::default()
        };
        let restorer = Restorer { remote, application: name.application(), request: &request };
        if let Err(error) = restorer.replace_data(Occasion::Rebuild, &mut Reporter { console, json: true }) {
            let command = format!("corediscover app -p {} restore {}", name.application(), name.arguments());
            let error = hint::advise(
                error.context(format!("cannot restore {name}")),
                format!("`{command}` tries again"),
            );
            console.note(&hint::report(&error));
            failed.push(name.to_string());
        }
    }
    anyhow::ensure!(
        failed.is_empty(),
        "these services still wait for their data: {}",
        enumerate(failed.iter())
    );
    Ok(())
}

/// The snapshot lists only the backups that are older than itself, so restoring one of those would lose data needlessly.
fn wait_for_scan(remote: &Remote<'_>, timeout: Duration) -> anyhow::Result<Report> {
    let begin = remote.process.now();
    loop {
        let (report, machines) = (remote.backups()?, remote.nodes(&remote.cluster.overview()?).len());
        let unscanned =
            report.sets.values().filter_map(|set| set.stored.as_ref()).flat_map(|set| &set.unscanned);
        let has_started = report.available.iter().filter(|place| place.node().is_some()).count() >= machines;
        if has_started
            && !unscanned.into_iter().any(|repository| report.available.contains(&repository.place))
        {
            return Ok(report);
        }
        if remote.process.since(begin) >= scan_timeout(&report, timeout) {
            let problems =
                report.sets.values().filter_map(|set| set.stored.as_ref()).flat_map(|set| &set.problems);
            let cause = problems
                .map(|problem| problem.message.as_str())
                .next()
                .unwrap_or("the search has not finished");
            return Err(fault(
                format!("cannot list the backups of the volumes: {cause}"),
                "check that the machines have restic and reach the bucket, and repeat the command",
            ));
        }
        remote.process.sleep(POLL_INTERVAL);
    }
}

/// A machine may have become a holder after the snapshot, so the table does not expect its scan. Returns the machines that have
/// not finished in time. They do not prevent the restore, because their repositories may be old and damaged.
fn wait_for_other_holders(
    session: &Session<'_>,
    remote: &Remote<'_>,
    report: &Report,
    timeout: Duration,
) -> anyhow::Result<Vec<String>> {
    let stored = report.sets.iter().filter(|(_, set)| set.stored.is_some());
    let sets: Vec<_> = stored.map(|(name, _)| name.clone()).collect();
    let Some(first) = sets.first() else { return Ok(Vec::new()) };
    let access = remote.backup_access(first)?;
    let inheritance = Inheritance { lineage: access.lineage, predecessors: access.predecessors, sets };
    let (overview, begin) = (remote.cluster.overview()?, remote.process.now());
    let mut pending: Vec<String> = remote.nodes(&overview).into_keys().collect();
    loop {
        pending.retain(|node| {
            session
                .machine(&overview, node)
                .is_some_and(|machine| !machine.has_scanned(&inheritance).unwrap_or(false))
        });
        if pending.is_empty() || remote.process.since(begin) >= scan_timeout(report, timeout) {
            return Ok(pending);
        }
        remote.process.sleep(POLL_INTERVAL);
    }
}

fn scan_timeout(report: &Report, timeout: Duration) -> Duration {
    timeout + SCAN_TIME_PER_SET * u32::try_from(report.sets.len()).unwrap_or(u32::MAX)
}
