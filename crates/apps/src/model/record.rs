//! An application's entry in the KV store. It has no secrets and no log lines, because templates can read it.

use std::collections::{BTreeMap, BTreeSet};

pub use corediscover_catalog::schedule::application::RECORD_PREFIX as PREFIX;
use serde::{Deserialize, Serialize};

use super::changes;

/// The number of the entry's newest format. See [`Record::format`].
pub const FORMAT: u64 = 2;
/// The number of successful revisions to which an application can return.
pub const KEPT: usize = 5;
const ENTRIES_MAX: usize = 10;
/// The action of a rollback is this word and the number of its target.
pub const ROLLBACK: &str = "rollback";
/// The action of an adoption has this flag.
pub const ADOPT: &str = "--adopt";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Record {
    /// The oldest comes first.
    pub revisions: Vec<Revision>,
    pub lease: Option<Lease>,
    /// Whether a service has backups or a registry login.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_settings: bool,
}

/// Marks the command that is changing the application.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Lease {
    #[serde(rename = "ID")]
    pub id: String,
    /// The user who runs the command.
    pub holder: String,
    /// Seconds since 1970. Only displays rely on it, because the clocks of workstations differ.
    pub renewed: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Revision {
    pub number: u64,
    /// Seconds since 1970.
    pub time: i64,
    /// The command, such as `deploy` or `scale web=3`.
    pub action: String,
    /// The operator who has run the command.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// The git commit of the project; empty if there is none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub commit: String,
    pub outcome: Outcome,
    /// The cause of a failure.
    pub reason: String,
    pub services: BTreeMap<String, ServiceState>,
    pub finished_jobs: BTreeSet<String>,
    /// By service. Only a machine that runs a version can read its attachments, so a rollback lists these.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub changes: BTreeMap<String, ContentChange>,
}

/// The differences between the attachments of two versions. It has names, and no values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ContentChange {
    /// The version that was replaced.
    pub from: String,
    pub lists: Vec<String>,
    /// Whether a variable or a file differs, either of which may be a secret.
    pub has_secrets: bool,
}

impl Revision {
    pub fn is_adoption(&self) -> bool {
        self.action.split(' ').any(|word| word == ADOPT)
    }

    /// A failed adoption returns the application to Compose.
    pub fn was_undone(&self) -> bool {
        self.outcome == Outcome::RolledBack || (self.outcome == Outcome::Failed && self.is_adoption())
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// The command is still running, or was interrupted.
    #[default]
    Unfinished,
    Succeeded,
    Failed,
    RolledBack,
}

impl Outcome {
    pub fn word(self) -> &'static str {
        match self {
            Self::Unfinished => "unfinished",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::RolledBack => "rolled back",
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceState {
    /// The instance of the unit that stores the version.
    pub version: String,
    pub replicas: u32,
    /// The number of replicas to update at a time; 0 for all.
    pub parallelism: u32,
    /// How long a new replica must keep running before the update succeeds.
    #[serde(skip_serializing_if = "is_zero")]
    pub monitor_seconds: u64,
    pub depends_on: BTreeMap<String, Condition>,
    /// The remaining fields are for displays, whose tokens may not read units.
    pub image: String,
    pub is_job: bool,
    /// The cron expression of a scheduled job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    pub endpoints: Vec<String>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// The state that a dependency must reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Condition {
    Started,
    /// A service is healthy, or a job has finished.
    Ready,
}

impl Record {
    /// A command of release 0.5 would drop those settings and ignore an unfinished restore, so such an entry has a format that it refuses.
    pub fn format(&self) -> u64 {
        if self.has_settings { FORMAT } else { 1 }
    }

    /// The last revision that has succeeded.
    pub fn current(&self) -> Option<&Revision> {
        self.successes().next()
    }

    /// The newest comes first.
    pub fn successes(&self) -> impl Iterator<Item = &Revision> {
        self.revisions.iter().rev().filter(|revision| revision.outcome == Outcome::Succeeded)
    }

    /// The revision to which `app rollback` returns. The default is the last successful one before the latest.
    /// After an interrupted rollback, that would be the revision that the operator wants to leave, so the
    /// repeated command continues with the same target instead.
    pub fn rollback_target(&self, number: Option<u64>) -> Option<&Revision> {
        let latest = self.revisions.last()?;
        // A command that has not released its lease has not reported its success either.
        let is_interrupted = latest.outcome == Outcome::Unfinished
            || (latest.outcome == Outcome::Succeeded && self.lease.is_some());
        let interrupted =
            || latest.action.strip_prefix(ROLLBACK).filter(|_| is_interrupted)?.trim().parse().ok();
        match number.or_else(interrupted) {
            Some(number) => self.successes().find(|revision| revision.number == number),
            None => self.successes().find(|revision| revision.number < latest.number),
        }
    }

    /// The changes that lead from a version of a service back to an earlier one; `None` unless all of them are on record.
    pub fn changes_back(&self, service: &str, from: &str, to: &str) -> Option<ContentChange> {
        let (mut all, mut version) =
            (ContentChange { from: from.to_owned(), ..ContentChange::default() }, from);
        for revision in self.revisions.iter().rev() {
            let has_version = revision.services.get(service).is_some_and(|state| state.version == version);
            let Some(change) = revision.changes.get(service).filter(|_| has_version) else { continue };
            all.lists.extend(change.lists.iter().map(|list| changes::reversed(list)));
            all.has_secrets |= change.has_secrets;
            version = &change.from;
            if version == to {
                all.lists.sort();
                all.lists.dedup();
                return Some(all);
            }
        }
        None
    }

    /// Numbers a new revision. A repeated command continues the last one, so that its jobs do not run twice.
    pub fn next(&self, new: Revision) -> Revision {
        match self.revisions.last() {
            Some(last) if last.services == new.services && last.outcome == Outcome::Succeeded => last.clone(),
            Some(last) if last.services == new.services => Revision {
                number: last.number,
                action: last.action.clone(),
                finished_jobs: last.finished_jobs.clone(),
                changes: last.changes.clone(),
                ..new
            },
            last => Revision { number: last.map_or(1, |last| last.number.saturating_add(1)), ..new },
        }
    }

    /// Adds or replaces a revision. Failures never displace the successful revisions.
    pub fn store(&mut self, revision: Revision) {
        self.revisions.retain(|other| other.number != revision.number);
        self.revisions.push(revision);
        let oldest = self.successes().nth(KEPT - 1).map_or(0, |revision| revision.number);
        self.revisions.retain(|revision| revision.number >= oldest);
        while self.revisions.len() > ENTRIES_MAX {
            let failure = self.revisions.iter().position(|revision| revision.outcome != Outcome::Succeeded);
            self.revisions.remove(failure.unwrap_or_default());
        }
    }
}
