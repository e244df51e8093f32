//! The schedule and the runs of a scheduled job, as `app ps` prints them.

use corediscover_base::shell::quote;
use corediscover_base::table::visible;
use corediscover_catalog::schedule::cron::Cron;
use corediscover_catalog::schedule::jobs::JobReport;
use jiff::Timestamp;
use serde::Serialize;

const SUCCEEDED: &str = "succeeded";
const FAILED: &str = "failed";

/// The times are in the format of RFC 3339.
#[derive(Debug, Clone, Serialize)]
pub struct JobSummary {
    pub schedule: String,
    pub time_zone: &'static str,
    /// The start of the run that is in progress.
    pub running_since: Option<String>,
    /// It is in the past if the current run delays it.
    pub next_run: Option<String>,
    /// The start of the last run that has ended.
    pub last_run: Option<String>,
    /// `succeeded` or `failed`.
    pub last_result: Option<&'static str>,
    /// The cause if the last run has failed, such as `exit status 3`.
    pub last_failure: Option<String>,
    #[serde(skip)]
    report: JobReport,
}

/// The words for a job whose timer is set.
pub(super) struct JobState {
    pub state: &'static str,
    pub reason: String,
}

/// A time to the minute, which is the resolution of a schedule.
pub fn minute(time: Timestamp) -> String {
    time.strftime("%Y-%m-%d %H:%M UTC").to_string()
}

impl JobSummary {
    pub(super) fn new(cron: &Cron, report: JobReport) -> Self {
        let last = report.last.as_ref();
        Self {
            schedule: cron.to_string(),
            time_zone: "UTC",
            running_since: report.current.as_ref().map(|run| run.started.to_string()),
            next_run: report.next.map(|time| time.to_string()),
            last_run: last.map(|run| run.started.to_string()),
            last_result: last.map(|run| if run.failure.is_some() { FAILED } else { SUCCEEDED }),
            last_failure: last.and_then(|run| run.failure.clone()),
            report,
        }
    }

    pub(super) fn state(&self) -> JobState {
        let Some(run) = &self.report.current else {
            return JobState { state: "scheduled", reason: String::new() };
        };
        let version = if run.is_outdated { ", in the version before the update" } else { "" };
        JobState { state: "running", reason: format!("since {}{version}", minute(run.started)) }
    }

    pub(super) fn last_run_cell(&self) -> String {
        self.report.last.as_ref().map_or_default(|run| minute(run.started))
    }

    pub(super) fn result_cell(&self) -> String {
        let plain = || self.last_result.unwrap_or_default().to_owned();
        self.last_failure.as_ref().map_or_else(plain, |cause| format!("{FAILED}: {cause}"))
    }

    pub(super) fn next_run_cell(&self) -> String {
        self.report.next.map_or_default(minute)
    }

    /// The warning about an overdue or a failed run, and the next command.
    pub(super) fn trouble(&self, application: &str, service: &str, unit: &str, node: &str) -> Option<String> {
        let logs = format!("`corediscover app -p {application} logs --tail 50 {service}` shows its output");
        if let Some(run) = self.report.current.as_ref().filter(|run| run.is_overdue) {
            return Some(format!(
                "warning: {service}: the run of {} has not ended, and the next one waits for it\n\
                 hint: {logs}. If it hangs, run `corediscover app -p {application} restart {service}`",
                minute(run.started)
            ));
        }
        let cause = self.last_failure.as_ref()?;
        Some(format!(
            "warning: {service}: the run of {} has failed ({})\n\
             hint: {logs}. To start a run now, run `sudo systemctl start {}` on {node}",
            self.last_run_cell(),
            visible(cause),
            quote(unit)
        ))
    }
}
