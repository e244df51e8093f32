//! Reports the runs of scheduled jobs, and lets a run finish before an update replaces its version.

use std::collections::BTreeMap;

use corediscover_catalog::schedule::cron::Cron;
use corediscover_catalog::schedule::jobs::{self, CurrentRun, JobReport, LastRun};
use corediscover_catalog::schedule::messages::{Assignment, Health};
use corediscover_catalog::schedule::rows::Phase;
use jiff::Timestamp;

use super::{Actions, Entry, Executor, Observed};
use crate::model::job_runs::JobRuns;
use crate::model::timers::{IN_RUN, schedule_of};

/// A run that delays the next one is reported after this time. A job that runs every minute may well take two.
const OVERDUE_SECONDS: i64 = 3600;

#[derive(Debug, Clone)]
pub(super) struct Job {
    cron: Cron,
    runs: JobRuns,
    /// The time at which `runs` was read.
    time: i64,
    /// Whether systemd considers the last run failed.
    pub(super) has_failed: bool,
    /// The version that waits for the current run. The timer is stopped meanwhile.
    pub(super) update: Option<u64>,
}

impl Job {
    pub(super) fn of(name: &str, text: &str) -> Option<Self> {
        let cron = schedule_of(name, text)?;
        Some(Self { cron, runs: JobRuns::default(), time: 0, has_failed: false, update: None })
    }

    fn report(&self, observed: &Observed) -> JobReport {
        let timestamp = |seconds| Timestamp::from_second(seconds).unwrap_or_default();
        let started = self.runs.current.filter(|_| observed.sub == IN_RUN);
        // systemd starts a run that became due during the previous one as soon as that has ended.
        let next = self.cron.next_after(timestamp(started.unwrap_or(self.time)));
        let current = started.map(|started| CurrentRun {
            started: timestamp(started),
            is_overdue: self.time >= started.saturating_add(OVERDUE_SECONDS)
                && next.is_some_and(|next| next.as_second() <= self.time),
            is_outdated: self.update.is_some(),
        });
        JobReport {
            current,
            next: next.filter(|_| !observed.is_down() && self.update.is_none()),
            last: self
                .runs
                .last
                .map(|run| LastRun { started: timestamp(run.started), failure: run.failure() }),
        }
    }
}

impl Entry {
    /// Whether the change to `next` waits for a run. The timer is stopped first, so that no run begins just before the
    /// unit is stopped. A stop, a restart and a move do not wait, so an operator can always end a run that hangs.
    pub(super) fn finishes_run_before(
        &mut self,
        next: &Assignment,
        observed: &Observed,
        actions: &mut Actions,
    ) -> bool {
        let current = &self.installed.assignment;
        let is_update = self.stage.is_none()
            && [current.desired, next.desired] == [Phase::Launched; 2]
            && (next.token, next.restarts) == (current.token, current.restarts);
        if self.job.is_none() || !is_update || observed.is_down() || self.becomes_exclusive(next) {
            return false;
        }
        if std::mem::take(&mut self.installed.started) || observed.sub != IN_RUN {
            actions.stop.extend(jobs::timer_of(&next.unit.name));
        }
        self.job.iter_mut().for_each(|job| job.update = Some(next.unit.version));
        true
    }

    /// The version that only waits for a run. It is reported as applied, so that a deployment need not wait too.
    pub(super) fn version_after_run(&self, observed: &Observed) -> Option<u64> {
        self.job.as_ref()?.update.filter(|_| observed.sub == IN_RUN)
    }

    /// The health of a scheduled job, unless it is starting or waits for its data.
    pub(super) fn job_health(&self, observed: &Observed) -> Option<(Health, String)> {
        let job = self.job.as_ref().filter(|_| !self.is_changing && observed.load == "loaded")?;
        let report = job.report(observed);
        if self.installed.assignment.desired != Phase::Launched || self.version_after_run(observed).is_some()
        {
            return Some((Health::Ready, report.to_string()));
        }
        if !self.installed.started || self.data_obstacle().is_some() {
            return None;
        }
        let is_recorded = report.last.as_ref().is_some_and(|run| run.failure.is_some());
        Some(if observed.is_down() {
            (Health::Failed, "its timer was stopped".to_owned())
        } else if job.has_failed && !is_recorded {
            // The binary did not run at all, or could not write to its disk.
            (Health::Failed, format!("its last run has failed with the result `{}`", observed.result))
        } else {
            (Health::Ready, report.to_string())
        })
    }

    pub(super) fn observe_job(&mut self, observed: &Observed) {
        if let Some(job) = &mut self.job {
            job.has_failed = observed.sub != IN_RUN && !["", "success"].contains(&observed.result.as_str());
            job.update = None;
        }
    }
}

impl Executor {
    /// Sets the runs of the scheduled jobs for the next step, by unit name. `time` is in seconds since 1970.
    pub fn set_job_runs(&mut self, runs: &BTreeMap<String, JobRuns>, time: i64) {
        for (name, entry) in &mut self.entries {
            if let Some(job) = &mut entry.job {
                (job.runs, job.time) = (runs.get(name).cloned().unwrap_or_default(), time);
            }
        }
    }
}
