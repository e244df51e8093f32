//! `app backup`, which asks for backups and waits for them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::volume_backups::{Backup, BackupSet, DeclaredSet, SetChange, UNIT};
use corediscover_host::console::{EXIT_FAILED, EXIT_SUCCESS};
use corediscover_host::hint::{self, fault};
use corediscover_scheduler::fleetctl::scheduled::is_online;

use super::list::warn_about_single_machine;
use super::select;
use crate::model::backups::Listing;
use crate::operations::remote::Remote;
use crate::operations::ssh::connect;
use crate::operations::{Access, Reporter};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A backup takes as long as its data needs. This limits only the time in which nothing can be working on it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(45);

pub fn take(
    access: &Access,
    application: &str,
    services: &[String],
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<u8> {
    let session = connect(access, reporter.console)?;
    let remote = Remote::new(&session)?;
    let report = remote.backups()?;
    let selected = select(&report, application, services)?;
    let sets: Vec<DeclaredSet> = selected.iter().filter_map(|(_, set)| set.declared.clone()).collect();
    if let Some((name, _)) =
        selected.iter().find(|(_, set)| set.declared.is_none() && (sets.is_empty() || !services.is_empty()))
    {
        let advice = "remove any `x-backup: false` from the service, and run `corediscover deploy`";
        return Err(fault(format!("no replica of {} gets backups", name.label()), advice));
    }
    let (mut taken, mut code) = (Vec::new(), EXIT_SUCCESS);
    for (set, result) in sets.iter().zip(take_all(&remote, &sets, reporter)) {
        match result {
            Ok(backup) => taken.push((&set.name, backup)),
            Err(error) => {
                reporter.console.note(&hint::report(
                    &error.context(format!("the backup of {} failed", set.name.label())),
                ));
                code = EXIT_FAILED;
            }
        }
    }
    let report = remote.backups()?;
    let listing = Listing::new(&report, taken.iter().map(|(name, backup)| (*name, backup)));
    reporter.result(&listing, &if taken.is_empty() { String::new() } else { listing.text() })?;
    warn_about_single_machine(&remote, &report, reporter).map(|()| code)
}

/// All sets are requested first, so that those on one machine are captured at one instant.
pub(super) fn take_all(
    remote: &Remote<'_>,
    sets: &[DeclaredSet],
    reporter: &mut Reporter<'_>,
) -> Vec<anyhow::Result<Backup>> {
    let request = |set: &DeclaredSet| {
        reporter.console.note(&format!("backing up {}", set.name.label()));
        let mut waiter = Waiter { remote, set, last_activity: remote.process.now() };
        // The machine creates the set's row shortly after the deployment.
        while !remote.change_backups(&set.name, SetChange::Request)? {
            waiter.pause(false)?;
        }
        row(remote, set)
    };
    let requested: Vec<_> = sets.iter().map(request).collect();
    sets.iter().zip(requested).map(|(set, requested)| wait_for(remote, set, &*requested?)).collect()
}

fn row(remote: &Remote<'_>, set: &DeclaredSet) -> anyhow::Result<Arc<BackupSet>> {
    Ok(remote.backups()?.sets.remove(&set.name).and_then(|set| set.stored).unwrap_or_default())
}

/// `requested` is the set's row after the request.
fn wait_for(remote: &Remote<'_>, set: &DeclaredSet, requested: &BackupSet) -> anyhow::Result<Backup> {
    let mut waiter = Waiter { remote, set, last_activity: remote.process.now() };
    loop {
        let now = row(remote, set)?;
        if now.epoch != requested.epoch {
            return Err(fault("the service has been restored meanwhile", "repeat the command"));
        }
        if let Some(attempt) =
            now.last_attempt.as_ref().filter(|attempt| attempt.requests >= requested.requests)
        {
            let backup =
                now.backups.last().filter(|backup| now.current_until(backup) >= attempt.time).cloned();
            return match (&attempt.error, backup) {
                (None, Some(backup)) => check_places(remote, backup, &now.node),
                (None, None) => Err(fault(
                    "its copies were lost right away",
                    "`corediscover app backups` shows the cause",
                )),
                (Some(error), None) => {
                    Err(fault(error, "the earlier backups stay; fix the cause, and repeat the command"))
                }
                (Some(error), Some(backup)) => Err(fault(
                    format!("{} has too few copies: {error}", backup.id),
                    "fix the cause, and repeat the command; `corediscover app backups` shows the copies that exist",
                )),
            };
        }
        waiter.pause(true)?;
    }
}

/// A machine whose peers are all down keeps the copy itself, which is not what the operator of several machines expects.
fn check_places(remote: &Remote<'_>, backup: Backup, node: &str) -> anyhow::Result<Backup> {
    let is_only_there = backup.copies.iter().all(|copy| copy.repository.place.node() == Some(node));
    if is_only_there && remote.cluster.overview()?.machines.len() > 1 {
        let reason = format!(
            "{} is only on {node}, which has the data too, because no other machine is working",
            backup.id
        );
        return Err(fault(reason, "bring another machine back, and repeat the command"));
    }
    Ok(backup)
}

struct Waiter<'a> {
    remote: &'a Remote<'a>,
    set: &'a DeclaredSet,
    last_activity: Instant,
}

impl Waiter<'_> {
    /// Fails if the set's machine has been unable to take a backup for too long.
    fn pause(&mut self, has_row: bool) -> anyhow::Result<()> {
        self.remote.process.sleep(POLL_INTERVAL);
        let obstacle = self.obstacle(&self.remote.cluster.overview()?);
        match obstacle.or_else(|| (!has_row).then(|| "its machine has not registered the service".to_owned()))
        {
            None => self.last_activity = self.remote.process.now(),
            Some(reason) if self.remote.process.since(self.last_activity) >= IDLE_TIMEOUT => {
                return Err(fault(
                    reason,
                    format!("see `corediscover fleet status`, and `corediscover fleet journal {UNIT}`"),
                ));
            }
            Some(_) => {}
        }
        Ok(())
    }

    fn obstacle(&self, overview: &Overview) -> Option<String> {
        let current = overview.units.get(&self.set.unit).and_then(|unit| unit.current().next());
        let Some((node, _)) = current.filter(|(node, _)| is_online(overview, node)) else {
            return Some("the service is on no working machine".to_owned());
        };
        let copy = overview.units.get(UNIT).and_then(|unit| unit.copies.get(node));
        copy.is_none_or(|copy| copy.state.active != "active")
            .then(|| format!("{UNIT} does not run on {node}"))
    }
}
