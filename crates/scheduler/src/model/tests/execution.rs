//! The executor's decisions, with a systemd whose units start and stop at once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corediscover_catalog::schedule::messages::{Assignment, Health, UnitState};
use corediscover_catalog::schedule::rows::Phase;
use corediscover_catalog::schedule::services::LocalService;

use super::unit;
use crate::model::executor::{Executor, Fence, Inputs, Observed};

#[derive(Default)]
struct Host {
    executor: Executor,
    now: Duration,
    assignments: Option<BTreeMap<String, Assignment>>,
    refusals: BTreeMap<String, String>,
    is_cut_off: bool,
    lease_end: Duration,
    ignores_stops: bool,
    fence: Fence,
    /// The seconds at which a unit was killed.
    kills: Vec<u64>,
    running: BTreeSet<String>,
    services: Vec<LocalService>,
    states: BTreeMap<String, UnitState>,
}

impl Host {
    fn assign(&mut self, name: &str, more: &str) {
        let assignment = Assignment {
            unit: unit(name, more, self.now.as_secs()),
            desired: Phase::Launched,
            ..Assignment::default()
        };
        self.assignments.get_or_insert_default().insert(assignment.unit.name.clone(), assignment);
    }

    /// Takes one step per second, and returns the starts and stops.
    fn run(&mut self, seconds: u32) -> String {
        let mut events = Vec::new();
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            let observe = |name: String| {
                let active = if self.running.contains(&name) { "active" } else { "inactive" };
                (
                    name,
                    Observed {
                        load: "loaded".into(),
                        active: active.into(),
                        activation: active.into(),
                        ..Observed::default()
                    },
                )
            };
            let inputs = Inputs {
                now: self.now,
                assignments: self.assignments.as_ref(),
                refusals: &self.refusals,
                has_lease: !self.is_cut_off,
                systemd: &self
                    .executor
                    .installed()
                    .map(|one| observe(one.assignment.unit.name.clone()))
                    .collect(),
                services: Some(&self.services),
            };
            if !self.is_cut_off {
                self.lease_end = self.now;
            }
            let killed = self.fence.step(&self.executor, &inputs, Some(self.lease_end));
            self.kills.extend(killed.iter().map(|_| self.now.as_secs()));
            let actions = self.executor.step(&inputs);
            self.states = self.executor.states(&inputs);
            events.extend(actions.stop.iter().map(|name| format!("stop {name}")));
            events.extend(actions.start.iter().map(|name| format!("start {name}")));
            self.running.retain(|name| self.ignores_stops || !actions.stop.contains(name));
            self.running.extend(actions.start);
            for service in &mut self.services {
                service.withdrawn = actions.withdrawn.contains(&service.id);
            }
        }
        events.join(", ").replace(".service", "")
    }
}

#[test]
fn update_withdraws_the_service_first_and_is_ready_only_after_a_fresh_check() {
    let (mut host, declared) = (Host::default(), "[Service]\nX-Corediscover-Service=web:80");
    let service = LocalService { source: "web.service".into(), ..LocalService::default() };
    host.assign("web", declared);
    assert_eq!(host.run(9), "start web");
    assert_eq!(host.states["web.service"].detail, "its service is not registered");
    host.services.push(service.clone());
    host.assign("web", &format!("{declared}\nNice=1"));
    assert_eq!((host.run(2), host.services[0].withdrawn), (String::new(), true));
    assert_eq!(host.run(5), "stop web");
    host.services.clear();
    assert_eq!(host.run(9), "start web");
    for (failing, health) in [(Some("critical".to_owned()), Health::Pending), (None, Health::Ready)] {
        host.services = vec![LocalService { failing, ..service.clone() }];
        host.run(1);
        assert_eq!(host.states["web.service"].health, health);
    }
}

#[test]
fn new_signature_refused_version_and_executor_restart_leave_a_unit_running() {
    let mut host = Host::default();
    host.assign("web", "");
    host.run(2);
    host.assign("web", "");
    assert_eq!(host.run(9), "");
    (host.executor, host.assignments) =
        (Executor::resume(host.executor.installed().cloned().collect()), None);
    assert_eq!(host.run(9), "");
    for name in ["web", "new"] {
        host.assign(name, "# forged");
        host.refusals.insert(format!("{name}.service"), "it is not signed".into());
    }
    assert_eq!(host.run(9), "");
    assert_eq!(host.states.values().map(|state| state.health).collect::<Vec<_>>(), [Health::Refused; 2]);
    assert!(host.executor.installed().all(|one| !one.assignment.unit.text.contains("forged")));
}

#[test]
fn only_exclusive_units_stop_without_a_lease() {
    let mut host = Host::default();
    host.assign("web", "");
    host.assign("db", "Exclusive=true");
    host.run(2);
    host.is_cut_off = true;
    assert_eq!(host.run(9), "stop db");
    host.is_cut_off = false;
    assert_eq!(host.run(9), "start db");
}

#[test]
fn sidekick_starts_again_after_the_unit_that_it_is_bound_to() {
    let mut host = Host::default();
    host.assign("web@1", "");
    host.assign("side@1", "[Unit]\nBindsTo=web@%i.service");
    host.run(2);
    host.assign("web@1", "# changed");
    assert_eq!(host.run(1), "stop web@1");
    host.running.clear();
    assert_eq!(host.run(9), "start web@1, start side@1");
}

#[test]
fn exclusive_unit_that_ignores_its_stop_is_killed_if_it_may_start_elsewhere() {
    for (is_cut_off, is_moved, kills) in
        [(true, false, &[22, 32][..]), (false, true, &[]), (false, false, &[])]
    {
        let mut host = Host { ignores_stops: true, ..Host::default() };
        host.assign("web", "");
        host.assign("db", "Exclusive=true");
        host.run(2);
        host.assign("db", "Exclusive=true\n# changed");
        host.is_cut_off = is_cut_off;
        if is_moved {
            host.assignments = Some(BTreeMap::new());
        }
        host.run(35);
        assert_eq!(host.kills, kills);
    }
}

#[test]
fn processes_that_outlive_a_stopped_exclusive_unit_are_killed_once() {
    let mut host = Host::default();
    host.assign("db", "Exclusive=true");
    host.run(2);
    host.is_cut_off = true;
    host.run(60);
    assert_eq!((host.kills, host.fence.deadline()), (vec![4], None));
}
