//! Prunes, checks, scans and deletes repositories.
//!
//! Each holder looks after its own repositories, and the machine with a set's data after the one in the bucket.

pub(crate) mod bucket;
pub(crate) mod local;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, SystemTime};

use corediscover_catalog::volume_backups::{Access, Backup, BackupSet, Repository, SetChange, SetName};
use corediscover_host::files::{MODE_PRIVATE, write_atomic};

use crate::agent::Agent;
use crate::model::snapshots::{self, Listed, Stored};
use crate::restic::{Failure, Restic};

const CHECK_INTERVAL: Duration = Duration::from_hours(24);
/// The number of snapshots in one command of the log. A repository that is pruned has about 20.
const IMPORTED_MAX: usize = 50;

/// The time since a file was last changed; `None` if it is missing, or if the clock has gone back since.
fn age(path: &Path) -> Option<Duration> {
    SystemTime::now().duration_since(path.metadata().ok()?.modified().ok()?).ok()
}

/// A marker is an empty file whose time shows when some work was last done.
fn is_due(marker: &Path, interval: Duration) -> bool {
    age(marker).is_none_or(|age| age >= interval)
}

fn touch(marker: &Path) -> anyhow::Result<()> {
    write_atomic(marker, &[], MODE_PRIVATE)
}

/// One repository, and its row in the table.
struct Subject<'a> {
    agent: &'a Agent,
    name: &'a SetName,
    set: &'a BackupSet,
    repository: Repository,
}

impl<'a> Subject<'a> {
    fn new(agent: &'a Agent, access: &'a Access, name: &'a SetName, repository: Repository) -> Option<Self> {
        Some(Self { agent, name, set: access.sets.get(name)?, repository })
    }

    fn recorded(&self) -> Vec<&str> {
        self.set.snapshots_in(&self.repository).collect()
    }

    fn problem(&self) -> Option<&String> {
        self.set
            .problems
            .iter()
            .find(|problem| problem.repository == self.repository)
            .map(|problem| &problem.message)
    }

    /// Writes to the log only if there is news.
    fn report(&self, lost: BTreeSet<String>, problem: Option<String>) -> anyhow::Result<()> {
        if lost.is_empty() && problem.as_ref() == self.problem() {
            return Ok(());
        }
        let change = SetChange::Inspected { repository: self.repository.clone(), lost, problem };
        self.agent.change(self.name, change).map(drop)
    }

    /// Forgets the snapshots that have expired, and returns the recorded ones that are missing. `room` is as for
    /// [`Restic::forget`].
    fn prune(
        &self,
        restic: &Restic,
        stored: &[Stored],
        room: Option<u64>,
    ) -> anyhow::Result<BTreeSet<String>> {
        let comparison = snapshots::compare(&self.recorded(), stored);
        if !comparison.surplus.is_empty() {
            restic.unlock()?;
            match restic.forget(&comparison.surplus, room) {
                // A backup or a restore is running, so the next round prunes.
                Err(error) if Failure::is_locked(&error) => {}
                result => result?,
            }
        }
        Ok(comparison.lost)
    }

    /// Records what a predecessor's repository has now.
    fn import(&self, listed: &[Listed]) -> anyhow::Result<()> {
        let mut backups: Vec<Backup> = listed.iter().filter_map(|one| one.backup(&self.repository)).collect();
        backups.sort_by_key(|backup| backup.time);
        backups.drain(..backups.len().saturating_sub(IMPORTED_MAX));
        tracing::info!("found {} backups of {} on {}", backups.len(), self.name, self.repository.place);
        self.report(BTreeSet::new(), None)?;
        self.agent
            .change(self.name, SetChange::Import { repository: self.repository.clone(), backups })
            .map(drop)
    }
}
