//! Follows the runs of a unit, to distinguish one that has started from one that keeps crashing.
//!
//! Each change of a report is written to the Raft log, so a crash loop is reported as one lasting failure.

use std::time::Duration;

use super::{Entry, Observed};

/// A unit must stay active this long to be ready, because most broken units exit soon after their start.
const STABLE_AFTER: Duration = Duration::from_secs(3);
/// Runs that are shorter than this belong to a crash loop.
const SHORT_RUN: Duration = Duration::from_secs(30);

/// A failure after which the unit is started again.
#[derive(Debug, Clone)]
pub(super) struct Failure {
    pub(super) cause: String,
    /// systemd's state when the failure was first seen.
    pub(super) observed: Observed,
    /// How long the unit must stay active to have recovered.
    probation: Duration,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Runs {
    /// The current activation; `None` unless the unit is started and active.
    activation: Option<String>,
    /// The time at which that activation, or its container, was first seen.
    pub(super) since: Duration,
    /// Whether the container had not started in the last step.
    awaits_container: bool,
    pub(super) is_stable: bool,
    pub(super) failure: Option<Failure>,
    recovered: Option<Duration>,
}

impl Runs {
    /// Whether the unit is active, but not yet for long enough.
    pub(super) fn is_on_probation(&self) -> bool {
        self.activation.is_some() && !self.is_stable
    }

    /// The time at which the unit becomes stable if it stays active.
    pub(super) fn end_of_probation(&self) -> Option<Duration> {
        self.is_on_probation().then(|| self.since + self.probation())
    }

    fn probation(&self) -> Duration {
        self.failure.as_ref().map_or(STABLE_AFTER, |failure| failure.probation)
    }

    fn fail(&mut self, cause: String, observed: &Observed, now: Duration) {
        let is_relapse = self.recovered.is_some_and(|time| now < time + SHORT_RUN);
        let probation = if is_relapse { SHORT_RUN } else { STABLE_AFTER };
        self.failure.get_or_insert_with(|| Failure { cause, observed: observed.clone(), probation });
    }
}

impl Entry {
    pub(super) fn track_runs(&mut self, observed: &Observed, now: Duration) {
        let is_active = self.installed.started
            && ["active", "reloading", "refreshing"].contains(&observed.active.as_str());
        let activation = is_active.then(|| observed.activation.clone());
        let is_new = activation != self.runs.activation;
        // With a short `RestartSec=`, a whole restart fits between two steps.
        let has_restarted = is_active && is_new && self.runs.activation.is_some();
        if let Some((error, _)) = &self.start_error {
            self.runs.fail(error.clone(), observed, now);
        } else if !self.installed.started || observed.is_down() {
            self.runs.failure = None;
        } else if observed.sub.starts_with("auto-restart")
            || (has_restarted && now < self.runs.since + SHORT_RUN)
        {
            let cause = self.exit_cause(observed);
            self.runs.fail(cause, observed, now);
        }
        let awaits_container = self.awaits_container(observed);
        let runs = &mut self.runs;
        let has_awaited = std::mem::replace(&mut runs.awaits_container, awaits_container);
        if is_new || awaits_container || has_awaited {
            (runs.activation, runs.since) = (activation, now);
        }
        runs.is_stable =
            is_active && !self.detaches && self.awaited.is_none() && now >= runs.since + runs.probation();
        if runs.is_stable || has_restarted || observed.has_failed() {
            self.installed.is_first_attempt = false;
        }
        if runs.is_stable && runs.failure.take().is_some() {
            runs.recovered = Some(now);
        }
    }
}
