//! The rows of the table.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use corediscover_base::secret::Secret;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::policy::SetName;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeBackups {
    /// The id that the cluster had at its first backup. It is a part of each repository's path, so that a cluster that was
    /// restored for a test never writes to the repositories of the original.
    pub lineage: String,
    /// The lineages of the clusters from whose snapshots this one was restored.
    pub predecessors: BTreeSet<String>,
    /// The password of the repositories, by application.
    #[serde(with = "crate::encoding::pairs")]
    pub passwords: OrdMap<String, Secret>,
    /// By node name.
    #[serde(with = "crate::encoding::pairs")]
    pub machines: OrdMap<String, Arc<Machine>>,
    #[serde(with = "crate::encoding::pairs")]
    pub sets: OrdMap<SetName, Arc<BackupSet>>,
    /// The log index at which the newest set was created. Each server then takes a snapshot, which has the set's password.
    pub created_index: u64,
    /// The log index of the last change that a machine must react to at once.
    pub urgent_index: u64,
}

/// A machine that takes part in the backups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct Machine {
    /// A random id that is stored next to the repositories, and is lost with them.
    pub disk: String,
    /// The self-signed certificate of its server and its clients, in PEM.
    pub certificate: String,
    /// The reason why it cannot hold repositories.
    pub problem: Option<String>,
}

/// The backups of the data that is captured together.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BackupSet {
    /// The only machine that may add backups.
    pub node: String,
    /// The number of restores. A backup that was begun before the last one is refused.
    pub epoch: u64,
    /// The time of the first attempt on this data.
    pub since: i64,
    /// In the order in which they were taken.
    pub backups: Vec<Backup>,
    /// The number of backups that operators have asked for.
    pub requests: u64,
    pub last_attempt: Option<Attempt>,
    pub problems: Vec<RepositoryProblem>,
    /// The machines that still take their data for the current one, each with its volumes and paths.
    pub left_behind: BTreeMap<String, BTreeSet<String>>,
    /// The machines whose outdated copy was written to after the restore, each with its volumes and paths.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub diverged: BTreeMap<String, BTreeSet<String>>,
    /// The repositories of a predecessor, which may have backups that are newer than its snapshot.
    pub unscanned: BTreeSet<Repository>,
    /// Whether an operator has deleted the backups. The row stays, so that a machine that was away deletes its copies too.
    pub is_deleted: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct Backup {
    #[serde(rename = "ID")]
    pub id: String,
    /// The instant of the capture.
    pub time: i64,
    /// The application's latest revision at that time; 0 if it is unknown.
    pub revision: u64,
    /// Identifies the data and its generation. It changes with a move, a restore, and a start on other data.
    pub generation: String,
    pub is_manual: bool,
    /// Whether it was captured between the stop of one version of the service and the start of the next.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_before_update: bool,
    /// The time for which the containers were frozen.
    pub pause_millis: u32,
    /// By [`super::part_name`].
    pub parts: BTreeMap<String, Part>,
    pub copies: Vec<StoredCopy>,
}

/// The size of one volume or path in a backup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct Part {
    /// The sum of the lengths of the regular files.
    pub bytes: u64,
    /// The number of files of all types.
    pub files: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct StoredCopy {
    pub repository: Repository,
    /// The id of restic's snapshot.
    pub snapshot: String,
}

/// One of the restic repositories of a set.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct Repository {
    pub place: Place,
    pub lineage: String,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all_fields = "PascalCase", deny_unknown_fields)]
pub enum Place {
    Machine {
        node: String,
        disk: String,
    },
    Bucket {
        #[serde(rename = "URL")]
        url: String,
    },
}

impl Place {
    pub fn node(&self) -> Option<&str> {
        match self {
            Self::Machine { node, .. } => Some(node),
            Self::Bucket { .. } => None,
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.node().unwrap_or("the bucket"))
    }
}

/// The result of an attempt to take a backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct Attempt {
    pub time: i64,
    pub seconds: u32,
    /// The set's number of requests when the attempt began.
    pub requests: u64,
    /// The reason why there is no new backup, or why it has too few copies.
    pub error: Option<String>,
    /// The id of the backup that still had all data at `time`, so that no new one was needed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unchanged_since: Option<String>,
}

/// The reason why a repository has failed its check, or cannot be pruned.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RepositoryProblem {
    pub repository: Repository,
    pub message: String,
}

impl Backup {
    pub fn bytes(&self) -> u64 {
        self.parts.values().fold(0, |sum, part| sum.saturating_add(part.bytes))
    }
}

impl BackupSet {
    /// The ids of the snapshots that a repository must keep.
    pub fn snapshots_in<'a>(&'a self, repository: &'a Repository) -> impl Iterator<Item = &'a str> {
        self.copies().filter(move |copy| copy.repository == *repository).map(|copy| copy.snapshot.as_str())
    }

    pub fn copies(&self) -> impl DoubleEndedIterator<Item = &StoredCopy> {
        self.backups.iter().flat_map(|backup| &backup.copies)
    }

    /// The last time at which the data is known to have been that of the backup.
    pub fn current_until(&self, backup: &Backup) -> i64 {
        let confirms = |attempt: &&Attempt| attempt.unchanged_since.as_ref() == Some(&backup.id);
        self.last_attempt.as_ref().filter(confirms).map_or(backup.time, |attempt| attempt.time)
    }

    /// Whether an operator waits for a backup.
    pub fn is_requested(&self) -> bool {
        self.requests > self.last_attempt.as_ref().map_or(0, |attempt| attempt.requests)
    }
}

impl VolumeBackups {
    /// The table after a snapshot has been restored at `index`. The repositories are not restored, so this cluster keeps its
    /// own rows. `saved_bucket` is the URL to which the snapshot's cluster uploaded.
    pub(crate) fn after_restore(
        &self,
        saved: &Self,
        saved_bucket: Option<&str>,
        cluster: &str,
        index: u64,
    ) -> Self {
        let mut next = self.clone();
        for (name, set) in saved.sets.iter().filter(|(name, _)| !self.sets.contains_key(*name)) {
            let (application, mut set) = (name.application(), BackupSet::clone(set));
            let Some(password) = saved.passwords.get(application) else { continue };
            // This cluster has an application of the same name, whose password does not open those repositories.
            if next.passwords.entry(application.to_owned()).or_insert_with(|| password.clone()) != password {
                continue;
            }
            let bucket = saved_bucket.filter(|_| !set.is_deleted).map(|url| Repository {
                place: Place::Bucket { url: url.to_owned() },
                lineage: saved.lineage.clone(),
            });
            // The first snapshot is older than the first backup, so any machine may have become a holder.
            let machines = saved.machines.iter().filter(|_| set.backups.is_empty() && !set.is_deleted);
            let possible = machines.map(|(node, machine)| Repository {
                place: Place::Machine { node: node.clone(), disk: machine.disk.clone() },
                lineage: saved.lineage.clone(),
            });
            let known: Vec<Repository> =
                set.copies().map(|copy| copy.repository.clone()).chain(possible).chain(bucket).collect();
            set.unscanned.extend(known);
            (set.last_attempt, set.requests, set.problems) = (None, 0, Vec::new());
            next.sets.insert(name.clone(), Arc::new(set));
        }
        if next != *self {
            next.begin_lineage(cluster);
            next.predecessors.extend(saved.predecessors.iter().chain([&saved.lineage]).cloned());
            next.predecessors.remove(&next.lineage);
            next.urgent_index = index;
        }
        next
    }

    pub(super) fn begin_lineage(&mut self, cluster: &str) {
        if self.lineage.is_empty() {
            cluster.clone_into(&mut self.lineage);
        }
    }
}
