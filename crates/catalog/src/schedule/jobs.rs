//! Scheduled jobs: the names of their units, and their runs as an executor reports them in the unit's `Detail`.
//!
//! The unit is ready as long as its timer is set, whatever the result of a run, so that no deployment fails because of
//! last night's run. The report is a sentence, because all releases print a detail as it is, and store no other field.
//! The web interface reads it too, in `jobs.js`.

use std::fmt;

use jiff::Timestamp;

use super::application::UnitName;
use super::messages::{Health, UnitState};

/// The instance of a scheduled job's unit. It has the form of a replica's, so that every command that stops, moves,
/// updates or removes replicas applies to the job too.
pub const INSTANCE: &str = "cron-1";
/// The key in `[X-Application]` whose value is the cron expression.
pub const SCHEDULE_KEY: &str = "Schedule";
/// The ability of an executor to run scheduled jobs.
pub const ABILITY: &str = "scheduled-jobs";
/// The sub-state of a job whose timer is set, and whose container is not running.
pub const BETWEEN_RUNS: &str = "waiting";

const SEPARATOR: &str = "; ";
const RUNNING: &str = "it has been running since ";
const OVERDUE: &str = "that delays its next run";
const OUTDATED: &str = "its update follows this run";
const NEXT: &str = "its next run is at ";
const LAST: &str = "its last run at ";
const SUCCEEDED: &str = " succeeded";
const FAILED: &str = " failed: ";

impl UnitName<'_> {
    pub fn is_scheduled(&self) -> bool {
        self.instance == INSTANCE
    }
}

pub fn is_scheduled(unit: &str) -> bool {
    UnitName::parse(unit).is_some_and(|name| name.is_scheduled())
}

/// The timer that starts a unit, if the unit is a scheduled job.
pub fn timer_of(unit: &str) -> Option<String> {
    unit.strip_suffix(".service").filter(|_| is_scheduled(unit)).map(|stem| format!("{stem}.timer"))
}

impl UnitState {
    /// Whether the unit is active, and is not a scheduled job between two runs.
    pub fn is_running(&self) -> bool {
        self.active == "active" && self.sub != BETWEEN_RUNS
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JobReport {
    pub current: Option<CurrentRun>,
    /// `None` while the job is stopped.
    pub next: Option<Timestamp>,
    /// The last run on this machine that has ended.
    pub last: Option<LastRun>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CurrentRun {
    pub started: Timestamp,
    /// Whether it has lasted beyond the next scheduled time, and for so long that it may hang.
    pub is_overdue: bool,
    /// Whether it has the version before an update.
    pub is_outdated: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LastRun {
    pub started: Timestamp,
    /// The cause, such as `exit status 3`; `None` after a success.
    pub failure: Option<String>,
}

impl fmt::Display for JobReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut clauses = Vec::new();
        if let Some(CurrentRun { started, is_overdue, is_outdated }) = &self.current {
            clauses.push(format!("{RUNNING}{started}"));
            clauses.extend(is_overdue.then(|| OVERDUE.to_owned()));
            clauses.extend(is_outdated.then(|| OUTDATED.to_owned()));
        }
        clauses.extend(self.next.map(|time| format!("{NEXT}{time}")));
        clauses.extend(self.last.as_ref().map(|LastRun { started, failure }| match failure {
            Some(cause) => format!("{LAST}{started}{FAILED}{cause}"),
            None => format!("{LAST}{started}{SUCCEEDED}"),
        }));
        f.write_str(&clauses.join(SEPARATOR))
    }
}

impl JobReport {
    /// The report in the state of a scheduled job. Clauses of later releases are skipped.
    pub fn of(state: &UnitState) -> Self {
        let detail = if state.health == Health::Ready { state.detail.as_str() } else { "" };
        let after = |start: &str| detail.split(SEPARATOR).find_map(|clause| clause.strip_prefix(start));
        let last = |rest: &str| {
            let (started, failure) = match rest.split_once(FAILED) {
                Some((started, cause)) => (started, Some(cause.to_owned())),
                None => (rest.strip_suffix(SUCCEEDED)?, None),
            };
            Some(LastRun { started: started.parse().ok()?, failure })
        };
        Self {
            current: after(RUNNING).and_then(|time| time.parse().ok()).map(|started| CurrentRun {
                started,
                is_overdue: after(OVERDUE).is_some(),
                is_outdated: after(OUTDATED).is_some(),
            }),
            next: after(NEXT).and_then(|time| time.parse().ok()),
            last: after(LAST).and_then(last),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{CurrentRun, Health, JobReport, LastRun, UnitState};

    #[test]
    fn reports_of_the_first_format_are_read_and_written_unchanged() {
        let read = |detail: &str| {
            JobReport::of(&UnitState { health: Health::Ready, detail: detail.into(), ..UnitState::default() })
        };
        let lines: Vec<&str> =
            include_str!("../../../../tests/fixtures/jobs-1/details.txt").lines().collect();
        for line in &lines {
            assert_eq!(read(line).to_string(), *line);
        }
        let time = |day: u8| format!("2024-01-0{day}T03:00:00Z").parse().unwrap();
        let wanted = JobReport {
            current: Some(CurrentRun { started: time(2), is_overdue: true, is_outdated: true }),
            next: Some(time(3)),
            last: Some(LastRun { started: time(1), failure: Some("exit status 3".into()) }),
        };
        assert_eq!(read(&format!("{}; a clause of a later release", lines[0])), wanted);
    }
}
