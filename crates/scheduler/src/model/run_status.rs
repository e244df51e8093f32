//! The state that a unit's own processes report to the executor: the guard's result, and the runs of a container.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Crashes belong to one series if the run between them is shorter than this. It also bounds the delays below.
const SERIES_SECONDS: i64 = 600;
/// A container that has served for this long is a server and not a script.
pub const SERVER_AGE: Duration = Duration::from_secs(SERIES_SECONDS.unsigned_abs());
/// How long a container stays unhealthy before its first restart. Each further restart doubles it.
const UNHEALTHY_SECONDS: i64 = 10;

/// All times are seconds since 1970, on the machine's clock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RunStatus {
    pub obstacle: Option<Obstacle>,
    /// `None` while the container is stopped.
    pub run: Option<Run>,
    pub last_exit: Option<Exit>,
    /// The number of starts of this version since the machine booted.
    pub starts: u32,
    /// The assignment's count of requested restarts at the last start.
    pub requested_restarts: u64,
    /// The number of crashes in the current series.
    pub crashes: u32,
    /// Whether the healthcheck has passed in any run.
    pub was_healthy: bool,
    /// The number of recent runs that were stopped while they were unhealthy.
    pub unhealthy_runs: u32,
    /// Whether the container has ended by itself with status 0, and is not started again.
    pub is_finished: bool,
    /// Whether the container has changed a file that was sent with it, and that a move would therefore lose.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_changed_files: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Obstacle {
    /// The guard's reason.
    Data(String),
    DockerDown,
    /// `docker stop` has stopped a container with data, which waits for `docker start`.
    Stopped,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Run {
    pub started: i64,
    pub check: Check,
    pub process: Option<MainProcess>,
}

/// The first process of a container. It can be stopped directly while Docker does not respond.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct MainProcess {
    #[serde(rename = "ID")]
    pub id: i32,
    /// The start time in `/proc/ID/stat`, which distinguishes the process from a later one with the same id.
    pub start_ticks: u64,
    pub stop_signal: i32,
    pub stop_seconds: u64,
}

/// The state of Docker's healthcheck.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Check {
    /// The container has no healthcheck.
    #[default]
    Absent,
    Starting,
    Healthy {
        since: i64,
    },
    Unhealthy {
        since: i64,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Exit {
    pub cause: ExitCause,
    pub time: i64,
    pub run_seconds: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExitCause {
    /// The program has ended by itself.
    Status(u8),
    OutOfMemory,
    /// `docker stop`, `docker kill` or the end of Docker's daemon.
    StoppedFromOutside,
    /// systemd has stopped the unit.
    Stopped,
    StoppedWhileUnhealthy,
    StartFailed,
}

impl fmt::Display for ExitCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Status(status) => write!(f, "exit status {status}"),
            Self::OutOfMemory => f.write_str("out of memory"),
            Self::StoppedFromOutside => f.write_str("stopped through Docker"),
            Self::Stopped => f.write_str("stopped by systemd"),
            Self::StoppedWhileUnhealthy => f.write_str("stopped while unhealthy"),
            Self::StartFailed => f.write_str("the container could not be started"),
        }
    }
}

impl RunStatus {
    /// Prepares a start. A restart that the operator has requested ends a series of crashes.
    pub fn prepare(&mut self, requested_restarts: u64) {
        if std::mem::replace(&mut self.requested_restarts, requested_restarts) != requested_restarts {
            (self.crashes, self.unhealthy_runs) = (0, 0);
        }
        self.is_finished = false;
        self.obstacle.take_if(|obstacle| *obstacle == Obstacle::Stopped);
    }

    pub fn begin_run(&mut self, run: Run) {
        self.starts = self.starts.saturating_add(1);
        self.run = Some(run);
    }

    /// Reverts [`Self::begin_run`], after Docker has refused to start the container.
    pub fn cancel_run(&mut self) {
        self.starts = self.starts.saturating_sub(1);
        self.run = None;
    }

    /// Whether the last start has failed, and no later one has succeeded.
    pub fn cannot_start(&self) -> bool {
        self.last_exit.is_some_and(|exit| exit.cause == ExitCause::StartFailed)
            && self.run.as_ref().is_none_or(|run| run.check == Check::Starting && run.process.is_none())
    }

    pub fn set_healthy(&mut self, is_healthy: bool, now: i64) {
        let Some(run) = &mut self.run else { return };
        self.was_healthy |= is_healthy;
        match (run.check, is_healthy) {
            (Check::Healthy { .. }, true) | (Check::Unhealthy { .. }, false) => {}
            (_, true) => run.check = Check::Healthy { since: now },
            (before, false) => {
                if matches!(before, Check::Healthy { since } if now - since >= SERIES_SECONDS) {
                    self.unhealthy_runs = 0;
                }
                run.check = Check::Unhealthy { since: now };
            }
        }
    }

    pub fn end_run(&mut self, mut cause: ExitCause, now: i64) {
        let run = self.run.take();
        let run_seconds = run.as_ref().map_or(0, |run| now - run.started);
        match cause {
            ExitCause::Status(1..) | ExitCause::OutOfMemory => {
                self.crashes = if run_seconds < SERIES_SECONDS { self.crashes.saturating_add(1) } else { 1 };
            }
            ExitCause::Stopped if run.is_some_and(|run| matches!(run.check, Check::Unhealthy { .. })) => {
                cause = ExitCause::StoppedWhileUnhealthy;
                self.unhealthy_runs = self.unhealthy_runs.saturating_add(1);
            }
            _ => self.crashes = 0,
        }
        self.last_exit = Some(Exit { cause, time: now, run_seconds });
    }

    /// The last crash of a series, until the current run has lasted twice as long as the previous one.
    pub fn repeated_crash(&self, now: i64) -> Option<ExitCause> {
        let exit = self.last_exit.filter(|_| self.crashes >= 2)?;
        let uptime = self.run.as_ref().map_or(0, |run| now - run.started);
        (uptime < SERIES_SECONDS.min(2 * exit.run_seconds)).then_some(exit.cause)
    }

    /// Whether the container has passed its healthcheck for [`SERVER_AGE`].
    pub fn is_server(&self, now: i64) -> bool {
        matches!(self.run, Some(Run { check: Check::Healthy { since }, .. }) if now - since >= SERIES_SECONDS)
    }

    /// Whether the container was healthy once, and has now been unhealthy for long enough to restart it.
    pub fn is_hung(&self, now: i64) -> bool {
        let Some(Run { check: Check::Unhealthy { since }, .. }) = self.run else { return false };
        let delay = UNHEALTHY_SECONDS << self.unhealthy_runs.min(8);
        self.was_healthy && now - since >= SERIES_SECONDS.min(delay)
    }
}

#[cfg(test)]
mod tests {
    use super::{Check, ExitCause, MainProcess, Run, RunStatus};

    fn start(status: &mut RunStatus, started: i64) {
        status.begin_run(Run { started, ..Run::default() });
    }

    #[test]
    fn container_that_crashes_every_minute_never_counts_as_recovered() {
        let mut status = RunStatus::default();
        for minute in 0..5 {
            start(&mut status, minute * 60);
            let crash = (minute >= 2).then_some(ExitCause::OutOfMemory);
            assert_eq!(status.repeated_crash(minute * 60 + 59), crash);
            status.end_run(ExitCause::OutOfMemory, minute * 60 + 60);
        }
        start(&mut status, 300);
        assert_eq!(status.repeated_crash(420), None);
    }

    #[test]
    fn failed_start_is_reported_until_an_attempt_has_succeeded() {
        let (mut status, attempt) = (RunStatus::default(), Run { check: Check::Starting, ..Run::default() });
        status.begin_run(attempt.clone());
        status.cancel_run();
        status.end_run(ExitCause::StartFailed, 0);
        status.begin_run(attempt.clone());
        assert!(status.cannot_start());
        status.run = Some(Run { process: Some(MainProcess::default()), ..attempt });
        assert!(!status.cannot_start());
        assert_eq!(status.starts, 1);
    }

    #[test]
    fn restarts_of_a_hung_container_have_growing_delays() {
        let (mut status, mut delays) = (RunStatus::default(), Vec::new());
        start(&mut status, 0);
        status.set_healthy(false, 0);
        assert!(!status.is_hung(9999), "it has never been healthy");
        status.set_healthy(true, 0);
        for _ in 0..8 {
            status.set_healthy(false, 0);
            delays.extend((0..9999).find(|now| status.is_hung(*now)));
            status.end_run(ExitCause::Stopped, 0);
            start(&mut status, 0);
        }
        assert_eq!(delays, [10, 20, 40, 80, 160, 320, 600, 600]);
    }

    #[test]
    fn status_of_format_1_opens_whole() {
        let mut file: serde_json::Value =
            serde_json::from_str(include_str!("../../../../tests/fixtures/apps-2/run-status.json")).unwrap();
        file.as_object_mut().unwrap().remove("format");
        let status: RunStatus = serde_json::from_value(file.clone()).unwrap();
        assert_eq!(serde_json::to_value(status).unwrap(), file);
    }
}
