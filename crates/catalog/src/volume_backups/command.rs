//! The commands that change the table.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use corediscover_base::secret::Secret;
use serde::{Deserialize, Serialize};

use super::policy::SetName;
use super::table::{Attempt, Backup, BackupSet, Machine, Repository, RepositoryProblem, VolumeBackups};
use crate::schedule::Schedule;

/// The reply is `false` if the command was refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all_fields = "PascalCase", deny_unknown_fields)]
pub enum VolumeCommand {
    Announce {
        node: String,
        machine: Machine,
    },
    /// Lets a machine add backups, if the set's unit is pinned to it. `password` is used if the application has none.
    Begin {
        set: SetName,
        node: String,
        unit: String,
        password: Secret,
        now: i64,
    },
    Change {
        set: SetName,
        change: Box<SetChange>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all_fields = "PascalCase", deny_unknown_fields)]
pub enum SetChange {
    /// Adds a backup, or more copies of it.
    Record {
        origin: Origin,
        backup: Backup,
    },
    Finish {
        origin: Origin,
        attempt: Attempt,
    },
    /// Asks for a backup now.
    Request,
    /// The data was restored on `node`. The copy of `sources` on the machine `earlier` is outdated.
    Restored {
        node: String,
        earlier: String,
        sources: BTreeSet<String>,
        now: i64,
    },
    /// A machine has marked its copy as outdated, or has deleted a copy that had diverged.
    Retired {
        node: String,
    },
    /// Like `Retired`, for a copy that was written to after the restore.
    Diverged {
        node: String,
    },
    /// Reports the state of a repository, and the snapshots that it no longer has.
    Inspected {
        repository: Repository,
        lost: BTreeSet<String>,
        problem: Option<String>,
    },
    /// Replaces the copies in a predecessor's repository with those that it has now.
    Import {
        repository: Repository,
        backups: Vec<Backup>,
    },
    Delete,
}

/// The machine that has taken a backup, and the set's epoch at its start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct Origin {
    pub node: String,
    pub unit: String,
    pub epoch: u64,
}

impl fmt::Display for VolumeCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Announce { node, .. } => write!(f, "announce {node}"),
            Self::Begin { set, node, .. } => write!(f, "begin {set} on {node}"),
            Self::Change { set, .. } => write!(f, "change {set}"),
        }
    }
}

impl VolumeCommand {
    /// Whether the command needs [`super::EXTENDED_PROTOCOL`].
    pub(crate) fn is_extended(&self) -> bool {
        let Self::Change { change, .. } = self else { return false };
        match &**change {
            SetChange::Record { backup, .. } => backup.is_before_update,
            SetChange::Import { backups, .. } => backups.iter().any(|backup| backup.is_before_update),
            SetChange::Finish { attempt, .. } => attempt.unchanged_since.is_some(),
            other => matches!(other, SetChange::Diverged { .. }),
        }
    }

    /// The ids become paths and arguments of restic on the machines, so they must be plain.
    pub fn check(&self) -> Result<(), String> {
        let Self::Change { change, .. } = self else { return Ok(()) };
        let backups = match &**change {
            SetChange::Record { backup, .. } => std::slice::from_ref(backup),
            SetChange::Import { backups, .. } => backups,
            _ => &[],
        };
        if backups.iter().all(Backup::is_valid) {
            Ok(())
        } else {
            Err("a backup needs a copy, and its ids may contain only hexadecimal digits and `-`".to_owned())
        }
    }
}

impl Backup {
    pub fn is_valid(&self) -> bool {
        let is_id = |text: &str| {
            text.starts_with(|first: char| first.is_ascii_hexdigit())
                && text.len() <= 64
                && text.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
        };
        is_id(&self.id)
            && !self.copies.is_empty()
            && self.copies.iter().all(|copy| is_id(&copy.snapshot) && is_id(&copy.repository.lineage))
    }
}

fn is_pinned(schedule: &Schedule, unit: &str, node: &str) -> bool {
    schedule.pins.get(unit).is_some_and(|pin| pin.node == node)
}

impl VolumeBackups {
    /// Applies a command at the log index `index`. Returns false, and changes nothing, if the command is refused.
    pub(crate) fn execute(
        &mut self,
        command: &VolumeCommand,
        schedule: &Schedule,
        cluster: &str,
        index: u64,
    ) -> bool {
        match command {
            VolumeCommand::Announce { node, machine } => {
                self.begin_lineage(cluster);
                if self.machines.get(node).is_none_or(|known| **known != *machine) {
                    self.machines.insert(node.clone(), Arc::new(machine.clone()));
                    self.urgent_index = index;
                }
            }
            VolumeCommand::Begin { set: name, node, unit, password, now } => {
                if !is_pinned(schedule, unit, node) {
                    return false;
                }
                self.begin_lineage(cluster);
                self.passwords.entry(name.application().to_owned()).or_insert_with(|| password.clone());
                if self.sets.get(name).is_none_or(|set| set.is_deleted) {
                    self.sets.insert(name.clone(), Arc::default());
                    (self.created_index, self.urgent_index) = (index, index);
                }
                let set = Arc::make_mut(&mut self.sets[name]);
                if set.node != *node {
                    (set.node, set.since, set.last_attempt) = (node.clone(), *now, None);
                }
                set.left_behind.remove(node);
                set.diverged.remove(node);
            }
            VolumeCommand::Change { set: name, change } => {
                let Some(set) = self.sets.get_mut(name).filter(|set| set.accepts(change, schedule)) else {
                    return false;
                };
                Arc::make_mut(set).apply(change);
                if matches!(**change, SetChange::Request | SetChange::Restored { .. } | SetChange::Delete) {
                    self.urgent_index = index;
                }
            }
        }
        true
    }
}

impl BackupSet {
    fn accepts(&self, change: &SetChange, schedule: &Schedule) -> bool {
        match change {
            SetChange::Record { origin, .. } | SetChange::Finish { origin, .. } => {
                !self.is_deleted
                    && origin.epoch == self.epoch
                    && is_pinned(schedule, &origin.unit, &origin.node)
            }
            // A holder may have a repository that the snapshot of its cluster did not know yet.
            SetChange::Import { repository, .. } => {
                self.unscanned.contains(repository) || (repository.place.node().is_some() && !self.is_deleted)
            }
            SetChange::Request | SetChange::Restored { .. } => !self.is_deleted,
            SetChange::Retired { .. }
            | SetChange::Diverged { .. }
            | SetChange::Inspected { .. }
            | SetChange::Delete => true,
        }
    }

    fn apply(&mut self, change: &SetChange) {
        match change {
            SetChange::Record { backup, .. } => {
                self.add(backup);
                self.expire();
            }
            SetChange::Finish { attempt, .. } => self.last_attempt = Some(attempt.clone()),
            SetChange::Request => self.requests += 1,
            SetChange::Restored { node, earlier, sources, now } => {
                self.node.clone_from(node);
                self.left_behind.insert(earlier.clone(), sources.clone());
                self.left_behind.remove(node);
                (self.epoch, self.since, self.last_attempt, self.requests) = (self.epoch + 1, *now, None, 0);
            }
            SetChange::Retired { node } => {
                self.left_behind.remove(node);
                self.diverged.remove(node);
            }
            SetChange::Diverged { node } => self.diverged.extend(self.left_behind.remove_entry(node)),
            SetChange::Inspected { repository, lost, problem } => {
                self.remove_copies(repository, |snapshot| lost.contains(snapshot));
                self.problems.retain(|known| known.repository != *repository);
                let with_repository = |message| RepositoryProblem { repository: repository.clone(), message };
                self.problems.extend(problem.clone().map(with_repository));
            }
            SetChange::Import { repository, backups } => {
                let found: BTreeSet<&String> =
                    backups.iter().flat_map(|backup| &backup.copies).map(|copy| &copy.snapshot).collect();
                self.remove_copies(repository, |snapshot| !found.contains(snapshot));
                for backup in backups {
                    self.add(backup);
                }
                self.backups.sort_by_key(|backup| backup.time);
                self.unscanned.remove(repository);
                self.expire();
            }
            SetChange::Delete => {
                *self = Self { is_deleted: true, left_behind: self.left_behind.clone(), ..Self::default() };
            }
        }
    }

    fn add(&mut self, backup: &Backup) {
        let Some(known) = self.backups.iter_mut().find(|known| known.id == backup.id) else {
            return self.backups.push(backup.clone());
        };
        known.copies.retain(|copy| backup.copies.iter().all(|new| new.repository != copy.repository));
        known.copies.extend(backup.copies.iter().cloned());
    }

    fn remove_copies(&mut self, repository: &Repository, is_lost: impl Fn(&String) -> bool) {
        for backup in &mut self.backups {
            backup.copies.retain(|copy| copy.repository != *repository || !is_lost(&copy.snapshot));
        }
        self.backups.retain(|backup| !backup.copies.is_empty());
    }
}
