//! Silent machines, outdated decisions and snapshot restores.

use std::time::Duration;

use corediscover_catalog::schedule::ScheduleCommand;
use corediscover_catalog::schedule::change::Change;
use corediscover_catalog::schedule::rows::Drain;
use corediscover_catalog::state::tables::restoring::RestorePart;
use corediscover_catalog::state::{Command, Depth, Reply, TableCommand};

use super::Cluster;
use crate::model::liveness::{Liveness, Probe};
use crate::model::planner::decide;

/// A leader with the machines `a`, `b` and `c`. The units `web` and `db`, which is exclusive, are on `a`.
struct Leader {
    cluster: Cluster,
    liveness: Liveness,
    now: Duration,
    rebooting: Option<&'static str>,
}

impl Leader {
    fn new() -> Self {
        let mut cluster = Cluster::of(&["a"]);
        cluster.start("web", "");
        cluster.start("db", "Exclusive=true");
        cluster.join("b");
        cluster.join("c");
        let mut leader =
            Self { cluster, liveness: Liveness::default(), now: Duration::ZERO, rebooting: None };
        leader.run(1, &[], Probe::Nothing);
        leader
    }

    /// Lets time pass, and returns whether `web` and `db` are still on `a`.
    fn run(&mut self, seconds: u32, silent: &[&str], probe: Probe) -> [bool; 2] {
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            for node in ["a", "b", "c"] {
                if silent.contains(&node) {
                    self.liveness.probed(node, probe);
                } else if !self.liveness.heartbeat(node, self.now) {
                    self.cluster.join(node);
                    self.liveness.confirm(node, self.now);
                }
            }
            self.cluster.assessment = self.liveness.assess(self.cluster.table(), self.rebooting, self.now);
            self.cluster.plan();
        }
        ["web", "db"].map(|name| self.cluster.nodes(name) == "a")
    }
}

#[test]
fn units_move_after_15_seconds_and_exclusive_ones_after_45() {
    let mut leader = Leader::new();
    let found = [14, 1, 29, 1].map(|seconds| leader.run(seconds, &["a"], Probe::Nothing));
    assert_eq!(found, [[true, true], [false, true], [false, true], [false, false]]);
}

#[test]
fn stopped_agent_or_executor_loses_only_exclusive_units_until_its_machine_dies() {
    for probe in [Probe::PortClosed, Probe::AgentAlive] {
        let mut leader = Leader::new();
        assert_eq!(leader.run(100, &["a"], probe), [true, false]);
        assert_eq!(leader.cluster.table().overview().alarms[0].message, "the units on a are not supervised");
        assert_eq!(leader.run(14, &["a"], Probe::Nothing), [true, false]);
        // The machine has rebooted without its agent.
        assert_eq!(leader.run(1, &["a"], Probe::PortClosed), [false, false]);
    }
}

#[test]
fn holder_of_the_reboot_lock_keeps_its_units_for_five_minutes() {
    let mut leader = Leader { rebooting: Some("a"), ..Leader::new() };
    assert_eq!([299, 1].map(|seconds| leader.run(seconds, &["a"], Probe::Nothing)), [[true; 2], [false; 2]]);
}

#[test]
fn nothing_moves_while_most_machines_are_silent_unless_they_are_drained() {
    let mut leader = Leader::new();
    assert_eq!(leader.run(100, &["a", "b"], Probe::Nothing), [true; 2]);
    assert_eq!(
        leader.cluster.table().overview().alarms[0].message,
        "the scheduler has suspended rescheduling"
    );
    assert_eq!(leader.run(10, &["a"], Probe::Nothing), [true; 2], "the grace period starts again");
    leader.cluster.drain("a", Drain::Move);
    assert_eq!(leader.run(15, &["a", "b"], Probe::Nothing), [false; 2]);
}

#[test]
fn new_term_restarts_the_timers() {
    let mut leader = Leader::new();
    leader.run(44, &["a"], Probe::Nothing);
    leader.liveness.enter(2);
    assert_eq!([45, 1].map(|seconds| leader.run(seconds, &["a"], Probe::Nothing)[1]), [true, false]);
}

#[test]
fn decision_has_no_effect_if_the_machine_renews_its_lease_first() {
    let mut cluster = Leader::new().cluster;
    cluster.assessment.fenced.insert("a".into());
    let eviction = decide(cluster.table(), &cluster.assessment, |_| true, 0).unwrap();
    cluster.join("a");
    assert_eq!(cluster.apply(ScheduleCommand::Decide(eviction)), Ok(Reply::Bool(false)));
    assert_eq!(cluster.nodes("db"), "a");
}

#[test]
fn recreated_exclusive_unit_waits_for_its_old_copy_and_gets_a_higher_token() {
    let mut cluster = Leader::new().cluster;
    let token = cluster.table().placements["db.service"].slots["a"].token;
    cluster.change(Change::Destroy { name: "db.service".into() });
    cluster.start("db", "Exclusive=true");
    assert_eq!(cluster.nodes("db"), "");
    cluster.confirm("a");
    assert!(cluster.table().plan_for("b").units[0].token > token);
}

#[test]
fn restore_brings_units_only_into_a_cluster_without_any() {
    let bytes = Leader::new().cluster.catalog.to_bytes(Depth::Full).unwrap().into();
    let restore =
        Command::Table(TableCommand::Restoring(RestorePart { id: 1, number: 0, last: true, bytes }));
    let (mut empty, mut used) = (Cluster::of(&["a"]), Cluster::of(&["a"]));
    used.start("new", "");
    for (cluster, wanted) in [(&mut empty, ["a", ""]), (&mut used, ["", "a"])] {
        cluster.catalog.apply(99, &restore).result.unwrap();
        assert_eq!(["web", "new"].map(|name| cluster.nodes(name)), wanted);
    }
}
