//! A scheduled job on a machine with a simulated timer.

use std::sync::Arc;

use corediscover_catalog::schedule::jobs::JobReport;
use corediscover_catalog::schedule::messages::{Health, UnitState};
use corediscover_catalog::schedule::rows::SignedUnit;

use super::*;
use crate::model::job_runs::JobRuns;
use crate::model::run_status::ExitCause;
use crate::model::timers::combine;

const JOB: &str = "app.shop.report@cron-1.service";
const TIMER: &str = "app.shop.report@cron-1.timer";

#[derive(Default)]
struct Host {
    executor: Executor,
    seconds: u32,
    assignment: Assignment,
    has_no_lease: bool,
    is_timer_set: bool,
    runs: JobRuns,
    /// systemd's result for the service.
    result: &'static str,
}

impl Host {
    /// A job that runs at three o'clock. The time begins at midnight.
    fn new() -> Self {
        let mut host = Self::default();
        host.assign(1);
        host.run(3);
        host
    }

    fn assign(&mut self, version: u64) {
        let text = format!(
            "[Service]\nType=oneshot\nExecStart=/bin/v{version}\n[X-Application]\nLasting=true\nSchedule=0 3 * * *\n\
             [X-Fleet]\nExclusive=true\n"
        );
        self.assignment.unit =
            Arc::new(SignedUnit { name: JOB.into(), text, version, ..SignedUnit::default() });
        self.assignment.desired = Phase::Launched;
    }

    fn begin_run(&mut self) {
        self.runs.begin(self.seconds.into());
        self.result = "success";
    }

    fn end_run(&mut self, status: u8) -> UnitState {
        self.runs.end(Some(ExitCause::Status(status)));
        self.result = if status == 0 { "success" } else { "exit-code" };
        self.run(5)
    }

    fn run(&mut self, seconds: u32) -> UnitState {
        let mut state = UnitState::default();
        for _ in 0..seconds {
            self.seconds += 1;
            let observed = |is_active: bool| Observed {
                load: "loaded".into(),
                active: if is_active { "active" } else { "inactive" }.into(),
                result: self.result.into(),
                ..Observed::default()
            };
            let combined = combine(observed(self.runs.current.is_some()), &observed(self.is_timer_set));
            let inputs = Inputs {
                now: Duration::from_secs(self.seconds.into()),
                assignments: Some(&[(JOB.to_owned(), self.assignment.clone())].into()),
                refusals: &BTreeMap::new(),
                has_lease: !self.has_no_lease,
                systemd: &self
                    .executor
                    .units_to_observe()
                    .into_iter()
                    .map(|name| (name, combined.clone()))
                    .collect(),
                services: Some(&[]),
            };
            self.executor.set_job_runs(&[(JOB.to_owned(), self.runs.clone())].into(), self.seconds.into());
            let actions = self.executor.step(&inputs);
            state = self.executor.states(&inputs).remove(JOB).unwrap();
            if actions.stop.contains(JOB) {
                self.runs.end(Some(ExitCause::Stopped));
            }
            self.is_timer_set &= !actions.stop.contains(JOB) && !actions.stop.contains(TIMER);
            self.is_timer_set |= actions.start.contains(JOB);
        }
        state
    }

    fn installed_version(&self) -> u64 {
        self.executor.installed().next().unwrap().assignment.unit.version
    }
}

fn failure(state: &UnitState) -> Option<String> {
    JobReport::of(state).last.unwrap().failure
}

#[test]
fn job_is_ready_without_a_run_and_keeps_a_failure_until_a_good_run() {
    let mut host = Host::new();
    let state = host.run(1);
    assert_eq!(
        (state.health, state.detail.as_str()),
        (Health::Ready, "its next run is at 1970-01-01T03:00:00Z")
    );
    assert_eq!(host.run(100), state, "an idle job must not write to the log");
    host.begin_run();
    let failed = host.end_run(3);
    assert_eq!((failed.health, failure(&failed).as_deref()), (Health::Ready, Some("exit status 3")));
    host.assign(2);
    assert_eq!(host.run(9).detail, failed.detail);
    host.begin_run();
    assert!(failure(&host.run(9)).is_some());
    assert_eq!(failure(&host.end_run(0)), None);
}

#[test]
fn update_is_reported_at_once_and_applied_after_the_run() {
    let mut host = Host::new();
    host.begin_run();
    host.assign(2);
    let state = host.run(600);
    assert_eq!((state.health, state.version, state.phase), (Health::Ready, 2, Phase::Launched));
    assert!(JobReport::of(&state).current.unwrap().is_outdated);
    assert_eq!((host.installed_version(), host.is_timer_set), (1, false));
    assert_eq!(failure(&host.end_run(0)), None);
    assert_eq!((host.installed_version(), host.is_timer_set), (2, true));
}

#[test]
fn rollback_during_the_run_sets_the_timer_again() {
    let mut host = Host::new();
    host.begin_run();
    host.assign(2);
    host.run(9);
    host.assign(1);
    let report = JobReport::of(&host.run(9));
    assert!(host.is_timer_set && !report.current.unwrap().is_outdated);
}

#[test]
fn stop_restart_and_an_expired_lease_interrupt_a_run_even_during_an_update() {
    let events: [fn(&mut Host); 3] = [
        |host| host.assignment.desired = Phase::Loaded,
        |host| host.assignment.restarts += 1,
        |host| host.has_no_lease = true,
    ];
    for event in events {
        let mut host = Host::new();
        host.begin_run();
        host.assign(2);
        host.run(9);
        event(&mut host);
        host.run(1);
        assert_eq!((host.runs.current, host.is_timer_set), (None, false));
        (host.has_no_lease, host.assignment.desired) = (false, Phase::Launched);
        assert_eq!(failure(&host.run(9)).as_deref(), Some("interrupted"));
        assert_eq!((host.installed_version(), host.is_timer_set), (2, true));
    }
}

#[test]
fn run_is_overdue_once_it_has_lasted_an_hour_and_delays_the_next_one() {
    let mut host = Host::new();
    host.begin_run();
    for (seconds, is_overdue) in [(2 * 3600, false), (3 * 3600, true)] {
        host.seconds = seconds;
        assert_eq!(JobReport::of(&host.run(1)).current.unwrap().is_overdue, is_overdue);
    }
}

#[test]
fn stopped_timer_and_a_failure_without_a_record_are_reported() {
    let mut host = Host::new();
    host.result = "exit-code";
    assert_eq!(host.run(1).detail, "its last run has failed with the result `exit-code`");
    host.is_timer_set = false;
    let state = host.run(1);
    assert_eq!((state.health, state.detail.as_str()), (Health::Failed, "its timer was stopped"));
}
