//! The reads of the table of alerts, which contain no part of a URL.

use std::collections::BTreeMap;

use corediscover_base::count::{counted, relative};
use serde::{Deserialize, Serialize};

use super::problem::{DiskUsage, Problem};
use super::settings::Format;
use super::table::{Alerts, Failure, Test};
use crate::schedule::overview::Alarm;

const TEST_COMMAND: &str = "corediscover alerts test";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Report {
    /// The time for which the report was made.
    pub time: i64,
    /// `None` if alerts are off.
    pub settings: Option<SettingsView>,
    pub paused: bool,
    pub test: Option<Test>,
    /// The problems that have been reported and have not ended.
    pub problems: Vec<Problem>,
    /// The file systems that are nearly full, by node.
    pub disks: BTreeMap<String, Vec<DiskUsage>>,
    /// Whether `problems` and `disks` were emptied, because the token may not read all nodes and services.
    pub filtered: bool,
    /// The number of events that wait for delivery.
    pub undelivered: usize,
    /// The reasons why alerts do not arrive.
    pub alarms: Vec<Alarm>,
}

/// The settings without their secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SettingsView {
    pub format: Format,
    pub has_heartbeat: bool,
    pub name: Option<String>,
    pub delay_seconds: u32,
    pub disk_percent: u8,
}

/// The response to a change of the settings. [`Report::test`] has the result under this id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestStarted {
    #[serde(rename = "ID")]
    pub id: String,
}

/// The instructions for an agent that watches its disks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskWatch {
    pub percent: u8,
    pub delay_seconds: u32,
    /// The agent's latest report.
    pub reported: Vec<DiskUsage>,
}

impl Failure {
    fn alarm(&self, message: String, now: i64) -> Alarm {
        let cause = format!("{}. The first failure was {}", self.error, relative((self.since - now).min(-1)));
        Alarm { message, cause, fix: TEST_COMMAND.to_owned() }
    }
}

impl Alerts {
    pub fn report(&self, now: i64) -> Report {
        let paused = self.paused.then(|| Alarm {
            message: "alerts are paused".to_owned(),
            cause:
                "their settings come from another cluster's snapshot. If this cluster replaces that one, run \
                    `corediscover alerts resume`; in a practice copy, run `corediscover alerts off`"
                    .to_owned(),
            fix: "corediscover alerts resume # only if this cluster replaces the snapshot's".to_owned(),
        });
        let undelivered = self.delivery_failure.as_ref().map(|failure| {
            failure.alarm(format!("{} cannot be delivered", counted(self.queue.len(), "alert")), now)
        });
        let mut problems: Vec<Problem> = self.open.values().map(|problem| Problem::clone(problem)).collect();
        problems.sort_by_key(|problem| problem.kind);
        Report {
            time: now,
            settings: self.settings.as_ref().map(|settings| SettingsView {
                format: settings.format,
                has_heartbeat: settings.heartbeat.is_some(),
                name: settings.name.clone(),
                delay_seconds: settings.delay_seconds,
                disk_percent: settings.disk_percent,
            }),
            paused: self.paused,
            test: self.test.clone(),
            problems,
            disks: self.disks.iter().map(|(node, disks)| (node.clone(), disks.clone())).collect(),
            filtered: false,
            undelivered: self.queue.len(),
            alarms: [paused, undelivered, self.heartbeat_alarm(now)].into_iter().flatten().collect(),
        }
    }

    pub fn heartbeat_alarm(&self, now: i64) -> Option<Alarm> {
        Some(self.heartbeat_failure.as_ref()?.alarm("the heartbeat of the alerts fails".to_owned(), now))
    }

    /// `None` if no alerts are sent.
    pub fn disk_watch(&self, node: &str) -> Option<DiskWatch> {
        self.active().map(|settings| DiskWatch {
            percent: settings.disk_percent,
            delay_seconds: settings.delay_seconds,
            reported: self.disks.get(&node.to_lowercase()).cloned().unwrap_or_default(),
        })
    }
}
