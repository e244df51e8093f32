//! The executor's reports of crash loops, and its handling of images.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use corediscover_catalog::schedule::detail;
use corediscover_catalog::schedule::messages::{Assignment, Health, UnitState};
use corediscover_catalog::schedule::rows::{Phase, SignedUnit};

use crate::model::executor::{Executor, Inputs, Observed};

const NAME: &str = "web.service";

/// A machine with one unit, whose state in systemd the test dictates.
#[derive(Default)]
struct Host {
    executor: Executor,
    now: Duration,
    assignments: BTreeMap<String, Assignment>,
    is_cut_off: bool,
    has_stopped: bool,
    /// Each report that differs from the one before.
    reports: Vec<UnitState>,
}

impl Host {
    fn started(command: &str) -> Self {
        let mut host = Self::default();
        host.assign(command);
        host.run(2, "inactive/dead", 0);
        host
    }

    fn running(command: &str) -> Self {
        let mut host = Self::started(command);
        host.finish_request(Ok(()));
        assert_eq!(host.run(5, "active/running", 1).health, Health::Ready);
        host
    }

    fn assign(&mut self, command: &str) {
        let text = format!("[Service]\nExecStart={command}");
        let unit = Arc::new(SignedUnit {
            name: NAME.into(),
            text,
            version: self.now.as_secs(),
            ..SignedUnit::default()
        });
        self.assignments
            .insert(NAME.into(), Assignment { unit, desired: Phase::Launched, ..Assignment::default() });
    }

    fn finish_request(&mut self, result: Result<(), String>) {
        let request = self.executor.image_requests().remove(0);
        self.executor.finish_request(&request, result, self.now);
    }

    fn run(&mut self, seconds: u32, state: &str, activation: u32) -> UnitState {
        let (active, sub) = state.split_once('/').unwrap();
        let observed = Observed {
            load: "loaded".into(),
            active: active.into(),
            sub: sub.into(),
            activation: activation.to_string(),
            ..Observed::default()
        };
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            let inputs = Inputs {
                now: self.now,
                assignments: Some(&self.assignments),
                refusals: &BTreeMap::new(),
                has_lease: !self.is_cut_off,
                systemd: &BTreeMap::from([(NAME.to_owned(), observed.clone())]),
                services: Some(&[]),
            };
            self.has_stopped |= self.executor.step(&inputs).stop.contains(NAME);
            self.reports.extend(self.executor.states(&inputs).into_values());
        }
        self.reports.dedup();
        self.reports.last().unwrap().clone()
    }
}

#[test]
fn crash_loop_is_one_lasting_failure_until_the_unit_recovers() {
    for (up, down) in [(1, 1), (1, 0), (10, 5), (10, 0)] {
        let mut host = Host::started("/bin/web");
        for run in 1..50 {
            if run == 5 {
                host.reports.clear();
            }
            host.run(up, "active/running", run);
            host.run(down, "activating/auto-restart", run);
        }
        assert_eq!((host.reports.len(), host.reports[0].health), (1, Health::Failed), "{up} {down}");
        assert_eq!(host.run(31, "active/running", 50).health, Health::Ready);
    }
}

#[test]
fn unit_is_not_ready_while_it_pulls_its_image_or_if_it_detaches() {
    assert_eq!(Host::started("docker run web").run(20, "active/running", 1).detail, detail::PULLING);
    let mut host = Host::started("docker run -d web");
    host.finish_request(Ok(()));
    assert_eq!(host.run(20, "active/running", 1).detail, detail::STARTING);
    assert!(host.run(1, "inactive/dead", 1).detail.contains("remove -d"));
}

#[test]
fn previous_version_stops_only_after_a_successful_pull() {
    let mut host = Host::running("docker run web:1");
    host.assign("docker run web:typo");
    assert_eq!(host.run(60, "active/running", 1).detail, detail::PULLING);
    host.finish_request(Err(format!("Copying blob {}\nmanifest unknown", "0".repeat(400))));
    let state = host.run(60, "active/running", 1);
    assert_eq!((state.health, state.version), (Health::Failed, host.assignments[NAME].unit.version));
    assert!(state.detail.ends_with("manifest unknown"));
    host.assign("docker run web:1");
    assert_eq!(host.run(1, "active/running", 1).health, Health::Ready);
    host.assign("docker run web:2");
    host.run(1, "active/running", 1);
    assert!(!host.has_stopped);
    host.finish_request(Ok(()));
    host.run(1, "active/running", 1);
    assert!(host.has_stopped);
}

#[test]
fn neither_a_pull_nor_the_cache_delays_the_stop_of_an_exclusive_unit() {
    let mut host = Host::running("docker run --name web web:1\n[X-Fleet]\nExclusive=true");
    let changing =
        [true, false].map(|has_lease| host.executor.changing_units(Some(&host.assignments), has_lease).len());
    assert_eq!(changing, [0, 1]);
    host.assign("docker run --name web web:2\n[X-Fleet]\nExclusive=true");
    assert_eq!(host.run(5, "active/running", 1).detail, detail::PULLING);
    host.is_cut_off = true;
    host.run(1, "active/running", 1);
    assert!(host.has_stopped);
}

#[test]
fn skipped_or_short_service_has_finished_but_a_stopped_daemon_has_failed() {
    let mut crashed = Host::started("/bin/web");
    crashed.run(1, "failed/failed", 1);
    let service = "docker run --name web -p 80 -e SERVICE_NAME=web web";
    for (mut host, has_finished) in [
        (Host::started("/bin/true"), true),
        (Host::started(&format!("{service}\n[Unit]\nConditionHost=other")), true),
        (Host::started(service), false),
        (Host::running("docker run web"), false),
        (crashed, false),
    ] {
        let state = host.run(1, "inactive/dead", 0);
        assert_eq!((state.health, state.has_finished()), (Health::Failed, has_finished), "{state:?}");
        host.executor = Executor::resume(host.executor.installed().cloned().collect());
        assert_eq!(host.run(1, "inactive/dead", 0), state);
    }
}
