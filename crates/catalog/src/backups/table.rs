//! The table of scheduled snapshots, and the commands that change it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::TOLERANCE;
use super::settings::{Settings, SettingsChange};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Backups {
    pub settings: Arc<Settings>,
    /// The log index at which an operator last set the schedule, or 0 for the default schedule. Each new revision causes a
    /// snapshot and an upload at once, which shows whether the settings work.
    pub revision: u64,
    /// The time at which the schedule was set.
    pub since: i64,
    /// By node name.
    pub servers: Arc<BTreeMap<String, Store>>,
    pub bucket: Option<Arc<Store>>,
    /// Identifies the snapshot that was restored last, so that `fleet up --restore` can be repeated.
    pub restored: Option<Arc<str>>,
}

/// The state of a server's directory, or of the bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Store {
    /// The path of the directory, or the URL that all objects begin with.
    pub location: String,
    /// The revision of the schedule at the last attempt.
    pub revision: u64,
    /// The oldest snapshot comes first.
    pub snapshots: Vec<StoredSnapshot>,
    /// The reason why the last attempt failed.
    pub error: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct StoredSnapshot {
    pub time: i64,
    pub index: u64,
    pub name: String,
    pub bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupCommand {
    /// Sets the schedule of a new cluster, unless it already has one.
    Initialise {
        settings: Box<Settings>,
        now: i64,
    },
    Configure {
        change: Box<SettingsChange>,
        now: i64,
    },
    /// Stores a server's report, and drops the reports of the nodes that are not in `servers`.
    ReportServer {
        node: String,
        store: Box<Store>,
        servers: BTreeSet<String>,
    },
    ReportBucket(Arc<Store>),
}

impl fmt::Display for BackupCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Initialise { .. } => f.write_str("initialise"),
            Self::Configure { .. } => f.write_str("configure"),
            Self::ReportServer { node, .. } => write!(f, "report of {node}"),
            Self::ReportBucket(_) => f.write_str("report of the bucket"),
        }
    }
}

impl Backups {
    /// The time until a server's next snapshot; `None` if the schedule is off.
    pub fn delay_of(&self, node: &str, now: i64) -> Option<Duration> {
        let last = match self.servers.get(node) {
            // A new cluster has nothing to save yet.
            None => Some(self.since).filter(|since| self.revision == 0 && *since <= now + TOLERANCE),
            Some(store) if store.revision != self.revision || store.error.is_some() => None,
            Some(store) => store.newest(now).map(|snapshot| snapshot.time),
        };
        let due = last.map_or(now, |time| time + i64::from(self.settings.interval_seconds));
        self.settings.enabled.then(|| Duration::from_secs((due - now).max(0).unsigned_abs()))
    }

    /// Applies the command at the log index `index`.
    pub(crate) fn execute(&mut self, command: &BackupCommand, index: u64) {
        match command {
            BackupCommand::Initialise { settings, now } if self.since == 0 => {
                (self.settings, self.since) = (Arc::new(Settings::clone(settings)), *now);
            }
            BackupCommand::Configure { change, now } => {
                (self.settings, self.revision, self.since) =
                    (Arc::new(self.settings.with(change)), index, *now);
                self.bucket.take_if(|_| change.no_upload);
            }
            BackupCommand::ReportServer { node, store, servers } => {
                let reports = Arc::make_mut(&mut self.servers);
                reports.retain(|name, _| servers.contains(name));
                reports.insert(node.clone(), Store::clone(store));
            }
            BackupCommand::ReportBucket(store) if store.revision == self.revision => {
                self.bucket = Some(store.clone());
            }
            BackupCommand::Initialise { .. } | BackupCommand::ReportBucket(_) => {}
        }
    }

    /// The table after the snapshot `id` has been restored at `index`. A schedule that an operator has set for this
    /// cluster stays, because the snapshot's may have outdated credentials.
    pub(crate) fn after_restore(&self, saved: &Self, id: &str, index: u64) -> Self {
        let mut next = Self { restored: Some(id.into()), ..self.clone() };
        if self.revision == 0 && (saved.settings.enabled || saved.revision > 0) {
            (next.settings, next.revision) = (saved.settings.clone(), index);
            next.since = self.since.max(saved.since);
        }
        next
    }
}
