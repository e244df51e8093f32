//! A simulated container, together with its unit and that unit's main process.
//!
//! The tag of an image selects its behaviour: `crashes` exits with an error, `crashes-later` does so after 40 s,
//! `finishes` exits with status 0, `unhealthy` fails its healthcheck, and `missing` cannot be pulled. All other images work.

use std::time::Duration;

use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::schedule::jobs::BETWEEN_RUNS;
use corediscover_catalog::schedule::rows::SignedUnit;
use corediscover_catalog::schedule::services::LocalService;
use corediscover_scheduler::model::executor::Observed;
use corediscover_scheduler::model::guard::GuardedStores;
use corediscover_scheduler::model::run_status::{Check, ExitCause, Run, RunStatus};
use corediscover_scheduler::model::unit_data::Store;

use crate::model::unit::Description;

/// A container with data stops slowly, so that a successor that starts too early overlaps with it.
const FLUSH_TIME: Duration = Duration::from_secs(4);
const LATE_CRASH: Duration = Duration::from_secs(40);

#[derive(Clone, Copy, PartialEq)]
pub(super) enum State {
    /// The timer of a scheduled job is set.
    Scheduled,
    /// The unit has started, and the guard has yet to let the container start.
    Waiting,
    Healthy,
    Unhealthy,
    CrashLoop,
    Finished,
    JobFinished,
    JobFailed,
    Stopping {
        until: Duration,
    },
}

#[derive(Clone)]
pub(super) struct Container {
    pub name: String,
    pub unit: String,
    pub application: String,
    pub service: String,
    pub image: String,
    pub writes: Vec<Store>,
    pub guarded: GuardedStores,
    pub state: State,
    pub is_withdrawn: bool,
    is_job: bool,
    started: Duration,
}

pub(super) fn seconds(time: Duration) -> i64 {
    time.as_secs().try_into().unwrap()
}

impl Container {
    pub(super) fn new(unit: &SignedUnit, now: Duration) -> Self {
        let name = UnitName::parse(&unit.name).unwrap();
        let description = Description::parse(&unit.text);
        Self {
            name: name.container(),
            unit: unit.name.clone(),
            application: name.application.to_owned(),
            service: name.service.to_owned(),
            image: description.image.source.clone(),
            writes: description.written(name.instance).collect(),
            guarded: GuardedStores::of(&unit.name, &unit.text),
            state: if name.is_scheduled() { State::Scheduled } else { State::Waiting },
            is_withdrawn: false,
            is_job: description.is_job,
            started: now,
        }
    }

    fn tag(&self) -> &str {
        self.image.rsplit(':').next().unwrap()
    }

    pub(super) fn start(&mut self, status: &mut RunStatus, now: Duration) {
        status.begin_run(Run { started: seconds(now), check: Check::Starting, process: None });
        self.state = match self.tag() {
            "crashes" if self.is_job => State::JobFailed,
            _ if self.is_job => State::JobFinished,
            "crashes" => State::CrashLoop,
            "finishes" => State::Finished,
            "unhealthy" => State::Unhealthy,
            _ => State::Healthy,
        };
    }

    /// Lets time pass, and reports the state as the unit's main process would.
    pub(super) fn tick(&mut self, status: &mut RunStatus, now: Duration) {
        if self.state == State::Healthy && self.tag() == "crashes-later" && now >= self.started + LATE_CRASH {
            self.state = State::CrashLoop;
        }
        match self.state {
            State::Healthy | State::Unhealthy => {
                status.set_healthy(self.state == State::Healthy, seconds(now));
            }
            _ if status.run.is_none() => {}
            State::CrashLoop | State::JobFailed => status.end_run(ExitCause::Status(3), seconds(now)),
            State::Finished | State::JobFinished => {
                status.end_run(ExitCause::Status(0), seconds(now));
                status.is_finished = true;
            }
            State::Stopping { .. } => status.end_run(ExitCause::Stopped, seconds(now)),
            State::Scheduled | State::Waiting => {}
        }
    }

    pub(super) fn stop(&mut self, now: Duration) {
        if !self.is_running() {
            self.writes.clear();
        }
        self.state = State::Stopping { until: if self.writes.is_empty() { now } else { now + FLUSH_TIME } };
    }

    /// Whether the container runs, or keeps restarting.
    pub(super) fn is_running(&self) -> bool {
        !matches!(
            self.state,
            State::Scheduled | State::Waiting | State::Finished | State::JobFinished | State::JobFailed
        )
    }

    pub(super) fn is_serving(&self) -> bool {
        self.state == State::Healthy && !self.is_withdrawn
    }

    pub(super) fn is_unhealthy(&self) -> bool {
        self.state == State::Unhealthy
    }

    pub(super) fn observed(&self) -> Observed {
        let observed = match self.state {
            State::Waiting if self.is_job => systemd_state("activating", "start", "success"),
            State::Waiting | State::Healthy | State::Unhealthy => {
                systemd_state("active", "running", "success")
            }
            State::Scheduled => systemd_state("active", BETWEEN_RUNS, "success"),
            State::CrashLoop => systemd_state("activating", "auto-restart", "exit-code"),
            State::Finished => systemd_state("inactive", "dead", "success"),
            State::JobFinished => systemd_state("active", "exited", "success"),
            State::JobFailed => systemd_state("failed", "failed", "exit-code"),
            State::Stopping { .. } => systemd_state("deactivating", "stop", "success"),
        };
        Observed { activation: self.started.as_secs().to_string(), ..observed }
    }

    pub(super) fn registration(&self, unit: &str) -> Option<LocalService> {
        matches!(self.state, State::Healthy | State::Unhealthy).then(|| LocalService {
            id: self.name.clone(),
            name: self.service.clone(),
            source: unit.to_owned(),
            failing: self.is_unhealthy().then(|| "its check is critical".to_owned()),
            withdrawn: self.is_withdrawn,
        })
    }
}

pub(super) fn systemd_state(active: &str, sub: &str, result: &str) -> Observed {
    Observed {
        load: "loaded".into(),
        active: active.into(),
        sub: sub.into(),
        result: result.into(),
        ..Observed::default()
    }
}
