//! The table of alerts, and the commands that change it.
//!
//! An event is in the log before it is sent, and stays queued until the receiver has accepted it. A new leader
//! therefore neither loses an event nor reports a problem again.

use std::fmt;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::problem::{DiskUsage, Event, Problem, Transition};
use super::settings::{Settings, SettingsChange};
use crate::encoding::pairs;

/// The number of events that wait for a receiver that is down. Older ones are dropped, and counted.
pub const QUEUE_MAX: usize = 2000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Alerts {
    pub settings: Option<Arc<Settings>>,
    /// Whether the settings came from another cluster's snapshot, and wait for an operator's confirmation.
    pub paused: bool,
    /// The log index at which an operator last set the alerts or turned them off.
    pub revision: u64,
    /// The settings that replace the current ones if the pending test passes.
    pub candidate: Option<Arc<Settings>>,
    /// The latest test.
    pub test: Option<Test>,
    /// The problems that have started and not ended, by id.
    #[serde(with = "pairs")]
    pub open: OrdMap<String, Arc<Problem>>,
    /// The undelivered events, by their number.
    #[serde(with = "pairs")]
    pub queue: OrdMap<u64, Arc<Event>>,
    /// The number of the latest event.
    pub last_event: u64,
    /// The number of the latest event that was delivered.
    pub last_delivered: u64,
    pub delivery_failure: Option<Failure>,
    pub heartbeat_failure: Option<Failure>,
    /// The number of outages whose end has been recorded.
    pub outages: u64,
    /// The file systems that are nearly full, by the node's name in lower case.
    #[serde(with = "pairs")]
    pub disks: OrdMap<String, Vec<DiskUsage>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Test {
    #[serde(rename = "ID")]
    pub id: String,
    pub state: TestState,
    pub error: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TestState {
    Pending,
    Passed,
    Failed,
}

/// A series of failed requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Failure {
    pub since: i64,
    /// The latest error, which never contains the URL.
    pub error: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlertCommand {
    /// Asks the leader to test the changed settings. They take effect only if the test passes.
    StartTest {
        id: String,
        change: Box<SettingsChange>,
    },
    FinishTest {
        id: String,
        error: Option<String>,
    },
    /// Forgets the URLs, the problems and the undelivered events.
    TurnOff,
    /// Queues the events, except for those that have already been recorded.
    Record(Vec<Event>),
    /// Queues the end of an outage. Each surviving server proposes this with the value of [`Alerts::outages`] that it
    /// saw during the outage, so only the first proposal applies.
    EndOutage {
        outages: u64,
        event: Box<Event>,
    },
    /// Removes the events up to this number from the queue.
    Delivered(u64),
    DeliveryFailed(Failure),
    Heartbeat(Option<Failure>),
    ReportDisks {
        node: String,
        disks: Vec<DiskUsage>,
    },
}

impl fmt::Display for AlertCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::StartTest { .. } => f.write_str("start a test"),
            Self::FinishTest { .. } => f.write_str("finish a test"),
            Self::TurnOff => f.write_str("turn off"),
            Self::Record(events) => write!(f, "record {} events", events.len()),
            Self::EndOutage { .. } => f.write_str("end of an outage"),
            Self::Delivered(number) => write!(f, "delivered up to event {number}"),
            Self::DeliveryFailed(_) => f.write_str("failed delivery"),
            Self::Heartbeat(_) => f.write_str("state of the heartbeat"),
            Self::ReportDisks { node, .. } => write!(f, "disks of {node}"),
        }
    }
}

impl Alerts {
    /// The settings, if alerts are being sent.
    pub fn active(&self) -> Option<&Arc<Settings>> {
        self.settings.as_ref().filter(|_| !self.paused)
    }

    /// The number of events that the full queue has dropped since the last delivery.
    pub fn dropped(&self) -> u64 {
        self.queue.get_min().map_or(0, |(first, _)| first.saturating_sub(self.last_delivered + 1))
    }

    /// Applies the command at the log index `index`.
    pub(crate) fn execute(&mut self, command: &AlertCommand, index: u64) {
        match command {
            AlertCommand::StartTest { id, change } => self.start_test(id, change),
            AlertCommand::FinishTest { id, error } => self.finish_test(id, error.as_ref(), index),
            AlertCommand::TurnOff if self.settings.is_none() && self.candidate.is_none() => {}
            AlertCommand::TurnOff => {
                // The counters stay, so that a delayed command cannot refer to a later event or outage.
                let (last_event, outages) = (self.last_event, self.outages + 1);
                *self = Self {
                    revision: index,
                    last_event,
                    last_delivered: last_event,
                    outages,
                    ..Self::default()
                };
            }
            _ if self.active().is_none() => {}
            AlertCommand::Record(events) => events.iter().for_each(|event| self.record(event)),
            AlertCommand::EndOutage { outages, event } => {
                if *outages == self.outages {
                    self.outages += 1;
                    self.enqueue(Event::clone(event));
                }
            }
            AlertCommand::Delivered(number) => {
                if *number > self.last_delivered {
                    self.queue = self.queue.split(number).1;
                    (self.last_delivered, self.delivery_failure) = (*number, None);
                }
            }
            AlertCommand::DeliveryFailed(failure) => {
                self.delivery_failure = (!self.queue.is_empty()).then_some(failure.clone());
            }
            AlertCommand::Heartbeat(failure) => {
                let has_heartbeat = self.active().is_some_and(|settings| settings.heartbeat.is_some());
                self.heartbeat_failure = failure.clone().filter(|_| has_heartbeat);
            }
            AlertCommand::ReportDisks { node, disks } if disks.is_empty() => {
                self.disks.remove(&node.to_lowercase());
            }
            AlertCommand::ReportDisks { node, disks } => {
                self.disks.insert(node.to_lowercase(), disks.clone());
            }
        }
    }

    fn start_test(&mut self, id: &str, change: &SettingsChange) {
        let base = self.settings.as_deref().filter(|_| !self.paused || change.resume);
        let candidate = base.cloned().unwrap_or_default().with(change);
        if !candidate.webhook.is_empty() {
            self.candidate = Some(Arc::new(candidate));
            self.test = Some(Test { id: id.to_owned(), state: TestState::Pending, error: None });
        }
    }

    fn finish_test(&mut self, id: &str, error: Option<&String>, index: u64) {
        let Some(test) = self.test.as_mut().filter(|test| test.id == id) else { return };
        let Some(candidate) = self.candidate.take() else { return };
        if error.is_some() {
            (test.state, test.error) = (TestState::Failed, error.cloned());
        } else {
            test.state = TestState::Passed;
            (self.settings, self.paused, self.revision) = (Some(candidate), false, index);
            (self.delivery_failure, self.heartbeat_failure) = (None, None);
        }
    }

    fn record(&mut self, event: &Event) {
        let Event { transition, problem, .. } = event;
        match (transition, self.open.get(&problem.id)) {
            (Transition::Started, None) => {
                self.open.insert(problem.id.clone(), Arc::new(problem.clone()));
            }
            (Transition::Resolved, Some(open)) if open.since == problem.since => {
                self.open.remove(&problem.id);
            }
            _ => return,
        }
        self.enqueue(event.clone());
    }

    fn enqueue(&mut self, event: Event) {
        self.last_event += 1;
        self.queue.insert(self.last_event, Arc::new(event));
        if self.queue.len() > QUEUE_MAX {
            self.queue = self.queue.without_min().1;
        }
    }

    /// The table after a snapshot has been restored. What an operator has set for this cluster stays. The snapshot's
    /// settings are paused, because the heartbeat of a practice copy would hide the death of the real cluster.
    pub(crate) fn after_restore(&self, saved: &Self) -> Self {
        if self.revision > 0 || saved.settings.is_none() {
            return self.clone();
        }
        Self { settings: saved.settings.clone(), paused: true, ..self.clone() }
    }
}
