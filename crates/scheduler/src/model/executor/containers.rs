//! Applies the [`RunStatus`] that a unit's own processes report, and keeps a new writer from the data of an old one.

use std::collections::BTreeMap;

use corediscover_catalog::schedule::application::Declaration;
use corediscover_catalog::schedule::detail::{
    CHECK_PENDING, RESTART_DUE, STARTING, UNHEALTHY, WAITS_FOR_DATA, restarted,
};
use corediscover_catalog::schedule::messages::Health;
use corediscover_catalog::schedule::rows::Phase;

use super::health::ENDED_AT_ONCE;
use super::{Entry, Executor, Observed};
use crate::model::run_status::{Check, ExitCause, Obstacle, Run, RunStatus};

const CANNOT_START: &str = "its container cannot be started";
const STAYS_STOPPED: &str =
    "it was stopped through Docker, and waits for `docker start` or `corediscover app restart`";

/// The declarations of a unit whose container lasts as long as its version.
#[derive(Debug, Clone, Copy)]
pub(super) struct Lasting {
    restarts_unhealthy: bool,
    /// Whether the service has a route or a port, so that it is down and not finished when its container ends.
    is_public: bool,
}

impl Lasting {
    pub(super) fn of(name: &str, text: &str) -> Option<Self> {
        let declared = Declaration::read(name, text)?;
        let has = |key| declared.get(key).is_some();
        has(Declaration::LASTING).then(|| Self {
            restarts_unhealthy: has(Declaration::RESTARTS_UNHEALTHY),
            is_public: has(Declaration::EXPOSES),
        })
    }
}

/// A unit's status, with the time at which it was read.
#[derive(Debug, Clone, Default)]
pub(super) struct Reading {
    status: RunStatus,
    time: i64,
}

impl Entry {
    pub(super) fn data_obstacle(&self) -> Option<String> {
        let Some(Obstacle::Data(reason)) = &self.reading.status.obstacle else { return None };
        Some(format!("{WAITS_FOR_DATA}: {reason}"))
    }

    /// Whether the unit's main process has yet to start the container.
    pub(super) fn awaits_container(&self, observed: &Observed) -> bool {
        // A run is on record before Docker starts it.
        let has_started = |run: &Run| run.process.is_some() || run.check != Check::Starting;
        self.lasting.is_some()
            && !self.reading.status.run.as_ref().is_some_and(has_started)
            && observed.sub == "running"
    }

    pub(super) fn has_changed_files(&self) -> bool {
        self.reading.status.has_changed_files
    }

    pub(super) fn is_restart_due(&self) -> bool {
        self.lasting.is_some_and(|lasting| lasting.restarts_unhealthy)
            && self.reading.status.is_hung(self.reading.time)
    }

    /// The restarts of the container. Only a ready replica reports them, so a crash loop adds nothing to the log.
    pub(super) fn restarts(&self) -> Option<String> {
        let RunStatus { starts, last_exit, .. } = &self.reading.status;
        let exit = last_exit.filter(|_| self.lasting.is_some() && *starts > 1)?;
        Some(restarted(starts - 1, &exit.cause.to_string()))
    }

    pub(super) fn container_exit_cause(&self) -> Option<String> {
        Some(match self.reading.status.last_exit.filter(|_| self.lasting.is_some())?.cause {
            ExitCause::Status(0) | ExitCause::Stopped | ExitCause::StoppedWhileUnhealthy => return None,
            ExitCause::Status(status) => format!("it exited with status {status}"),
            ExitCause::OutOfMemory => "it ran out of memory, and was killed".to_owned(),
            ExitCause::StoppedFromOutside => "it was stopped through Docker".to_owned(),
            ExitCause::StartFailed => CANNOT_START.to_owned(),
        })
    }

    /// The health of a started unit, if its container decides it.
    pub(super) fn container_health(&self, observed: &Observed) -> Option<(Health, String)> {
        let (lasting, Reading { status, time }) = (self.lasting?, &self.reading);
        if status.is_finished && observed.is_down() && observed.active == "inactive" {
            let result =
                if lasting.is_public { (Health::Failed, ENDED_AT_ONCE) } else { (Health::Ready, "") };
            return Some((result.0, result.1.to_owned()));
        }
        if let Some(cause) = status.repeated_crash(*time) {
            return Some((Health::Failed, format!("it keeps crashing ({cause})")));
        }
        let (health, cause) = match status.run.as_ref().map(|run| run.check) {
            _ if observed.is_down() => return None,
            _ if status.obstacle == Some(Obstacle::DockerDown) => {
                (Health::Pending, "Docker does not respond")
            }
            _ if status.obstacle == Some(Obstacle::Stopped) => (Health::Failed, STAYS_STOPPED),
            // This replaces the cause of an earlier crash, so that the log is read again.
            _ if status.cannot_start() => (Health::Failed, CANNOT_START),
            _ if self.is_restart_due() => (Health::Failed, RESTART_DUE),
            Some(Check::Unhealthy { .. }) => (Health::Failed, UNHEALTHY),
            _ if self.runs.failure.is_some() => return None,
            Some(Check::Starting) if self.runs.is_stable => (Health::Pending, CHECK_PENDING),
            Some(Check::Starting) => (Health::Pending, STARTING),
            _ => return None,
        };
        Some((health, cause.to_owned()))
    }

    /// Whether this unit has to wait, because `other` may still write to its data.
    fn yields_data_to(&self, other: &Self) -> bool {
        if injected!(WriterNotAwaited) {
            return false;
        }
        if other.stage.is_some() {
            return self.writer.overlaps(&other.writer);
        }
        // After a reboot, neither of two rivals has started, and the newer one takes precedence.
        let rank = |entry: &Self| {
            let unit = &entry.installed.assignment.unit;
            (entry.installed.started, unit.version, unit.name.clone())
        };
        self.writer.is_rival_of(&other.writer) && rank(other) > rank(self)
    }
}

impl Executor {
    /// The units that may not start yet, each with the unit that holds its data.
    pub(super) fn blocked_writers(&self) -> BTreeMap<String, String> {
        let is_wanted = |entry: &Entry| entry.installed.assignment.desired == Phase::Launched;
        let waiting = self.entries.iter().filter(|(_, entry)| is_wanted(entry) && !entry.installed.started);
        let blocked = waiting.filter_map(|(name, entry)| {
            let mut others = self
                .entries
                .iter()
                .filter(|(other, theirs)| *other != name && (is_wanted(theirs) || theirs.stage.is_some()));
            let (other, _) = others.find(|(_, theirs)| entry.yields_data_to(theirs))?;
            Some((name.clone(), other.clone()))
        });
        blocked.collect()
    }

    /// Sets the statuses for the next step, by unit name. `time` is in seconds since 1970.
    pub fn set_run_statuses(&mut self, statuses: &BTreeMap<String, RunStatus>, time: i64) {
        for (name, entry) in &mut self.entries {
            entry.reading = Reading { status: statuses.get(name).cloned().unwrap_or_default(), time };
        }
    }
}
