//! Replicas that hang, so that their healthcheck fails.

use serde_json::Value;

use super::{IMAGE, exec, prepare};
use crate::deployments::project::{container_of, field_has, inspect, until_reported};
use crate::deployments::{assert_has, boot};
use crate::machines::{Machine, Network, TIMEOUT};
use crate::wait::eventually;

const HUNG: &str = "healthcheck fails";

/// Each container records when it starts and when it is asked to stop. Its stop is slow, so that simultaneous
/// restarts would overlap.
fn compose() -> String {
    format!(
        "name: hung
x-server: &server
  image: {IMAGE}
  command:
    - sh
    - -c
    - |
      record() {{ cut -d ' ' -f 1 /proc/uptime >>/times; }}
      trap 'record; sleep 3; exit' TERM
      rm -f /hung; record; sleep 1d & wait
  stop_grace_period: 1m
  healthcheck: {{test: 'if [ -e /hung ]; then echo no response; exit 1; fi', interval: 2s, timeout: 1m, retries: 2}}
services:
  web: {{<<: *server, deploy: {{replicas: 3}}}}
  db: {{<<: *server, volumes: ['db:/data']}}
  queue: {{<<: *server, volumes: ['queue:/data'], x-restart-unhealthy: true}}
  worker: {{image: '{IMAGE}'}}
volumes: {{db: {{}}, queue: {{}}}}"
    )
}

struct Replica<'a> {
    machine: &'a Machine,
    container: String,
    id: String,
}

impl<'a> Replica<'a> {
    fn of_row(row: &Value, machines: &'a [Machine]) -> Self {
        let machine = machines.iter().find(|machine| row["machine"] == machine.name).unwrap();
        let container = container_of(row);
        Self { machine, id: inspect(machine, &container, "Id"), container }
    }

    fn hang(&self) {
        exec(self.machine, &self.container, "until [ -s /times ]; do sleep 0.2; done; touch /hung");
    }

    /// Returns the times of the starts and stops. The machines are containers, so they share one clock.
    fn times(&self) -> Vec<f64> {
        let times = self.machine.try_output(&["docker", "exec", &self.id, "sh", "-c", "cat /times"]);
        times.unwrap_or_default().lines().map(|time| time.parse().unwrap()).collect()
    }

    /// Waits until the same container runs again, and returns the times of its stop and of its second start.
    fn until_restarted(&self) -> [f64; 2] {
        eventually(TIMEOUT, &format!("{} is restarted", self.container), || match self.times()[..] {
            [_, stop, start] => Some([stop, start]),
            _ => None,
        })
    }
}

#[test]
fn hung_replicas_are_restarted_one_at_a_time_unless_they_have_data() {
    let network = Network::new(47);
    let machines = boot(&network, [1, 2]);
    let project = prepare(&machines);
    project.deploy(&compose());
    let [web, db, queue] = ["web", "db", "queue"].map(|service| {
        project.replicas(service).iter().map(|row| Replica::of_row(row, &machines)).collect::<Vec<_>>()
    });
    let is_hung = |row: &Value| {
        row["state"] == "failed"
            && field_has(row, "reason", HUNG)
            && field_has(row, "check_output", "no response")
    };

    db[0].hang();
    project.until("db", is_hung);
    until_reported(db[0].machine, HUNG);
    assert_has(&project.run("corediscover app ps 2>&1"), " restart db`");
    project.run("corediscover app scale worker=2");
    assert_eq!(project.until_state("worker", "healthy").len(), 2);

    web.iter().chain(&queue).for_each(Replica::hang);
    queue[0].until_restarted();
    let mut restarts: Vec<[f64; 2]> = web.iter().map(Replica::until_restarted).collect();
    restarts.sort_by(|one, other| one[0].total_cmp(&other[0]));
    assert!(restarts.as_flattened().is_sorted(), "the restarts overlap: {restarts:?}");
    project.until_state("web queue", "healthy");

    // The database has been hung for longer than any of the restarted replicas.
    assert_eq!(db[0].times().len(), 1, "a service with data is not restarted");
    project.until("db", is_hung);
}
