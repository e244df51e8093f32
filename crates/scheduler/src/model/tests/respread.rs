//! Replicas spread again after a machine has returned.

use std::time::Duration;

use corediscover_catalog::schedule::inventory::{APPLICATIONS, CONTAINER_FORMAT_2, Inventory};

use super::*;
use crate::model::planner::decide_and_respread;
use crate::model::respread::Steadiness;

const STATELESS: &str = "Pinned=false\n[X-Application]\nLasting=true\nName=net web\nStableAddresses=true";
const NODES: [&str; 3] = ["a", "b", "c"];
const HOUR: u64 = 3600;

/// Three machines, of which only `a` was there when the units were started.
struct Site {
    cluster: Cluster,
    steadiness: Steadiness,
    seconds: u64,
    /// The application's KV entry.
    record: Vec<u8>,
    /// The health of the copies on each machine, unless they are ready.
    health: BTreeMap<&'static str, Health>,
}

impl Site {
    fn with(names: &[&str], rules: &str) -> Self {
        let mut site = Self {
            cluster: Cluster::of(&["a"]),
            steadiness: Steadiness::default(),
            seconds: 0,
            record: Vec::new(),
            health: BTreeMap::new(),
        };
        site.cluster.change(Change::Extend);
        site.report("a");
        for name in names {
            site.cluster.start(name, rules);
        }
        site.cluster.join("b");
        site.cluster.join("c");
        site
    }

    fn with_replicas(count: u32) -> Self {
        let names: Vec<String> = (1..=count).map(|number| format!("app.shop.web@v1-{number}")).collect();
        Self::with(&names.iter().map(String::as_str).collect::<Vec<_>>(), STATELESS)
    }

    fn report(&mut self, node: &str) {
        let (plan, health) = (self.cluster.table().plan_for(node), self.health.get(node).copied());
        let state = |one: &Assignment| UnitState {
            token: one.token,
            version: one.unit.version,
            phase: one.desired,
            active: "active".into(),
            health: health.unwrap_or(Health::Ready),
            ..UnitState::default()
        };
        let abilities = [APPLICATIONS, CONTAINER_FORMAT_2].map(str::to_owned).into();
        let report = Arc::new(Report {
            machine_id: node.into(),
            epoch: plan.epoch,
            units: plan.units.iter().map(|one| (one.unit.name.clone(), state(one))).collect(),
            inventory: Inventory { abilities, ..Inventory::default() },
            ..Report::default()
        });
        self.cluster.apply(ScheduleCommand::Report { node: node.into(), report }).unwrap();
    }

    /// Lets time pass in steps of ten seconds, and returns the number of replicas that have begun to move.
    fn run(&mut self, seconds: u64) -> usize {
        let mut moves = 0;
        for _ in 0..seconds / 10 {
            for node in NODES {
                if self.cluster.table().machines[node].presence == Presence::Online {
                    self.report(node);
                }
            }
            let (table, now) = (self.cluster.table(), Duration::from_secs(self.seconds));
            let steady = self.steadiness.observe(table, |_| Some(&self.record), now);
            let before = self.in_transit();
            let decision =
                decide_and_respread(table, &self.cluster.assessment, &steady, |_| true, self.seconds);
            if let Some(decision) = decision {
                self.cluster.apply(ScheduleCommand::Decide(decision)).unwrap();
            }
            moves += self.in_transit().saturating_sub(before);
            self.seconds += 10;
        }
        moves
    }

    fn in_transit(&self) -> usize {
        self.cluster.table().placements.values().filter(|placement| placement.slots.len() > 1).count()
    }

    /// The number of copies that each machine is told to run.
    fn counts(&self) -> [usize; 3] {
        NODES.map(|node| self.cluster.table().plan_for(node).units.len())
    }
}

#[test]
fn replicas_spread_one_at_a_time_after_the_delay_and_then_stay() {
    let mut site = Site::with_replicas(7);
    assert_eq!((site.run(120), site.counts()), (0, [7, 0, 0]));
    let mut moves = 0;
    for _ in 0..30 {
        moves += site.run(10);
        assert!(site.in_transit() <= 1);
        assert!(site.counts().iter().sum::<usize>() >= 7, "an old copy has stopped before its successor");
    }
    assert_eq!((moves, site.counts()), (4, [3, 2, 2]));
    assert_eq!(site.run(3 * HOUR), 0);
}

#[test]
fn old_copy_serves_without_an_alarm_until_the_new_one_is_ready() {
    let mut site = Site::with_replicas(2);
    site.health.insert("b", Health::Pending);
    assert_eq!((site.run(300), site.counts()), (1, [2, 1, 0]));
    let overview = site.cluster.table().overview();
    assert_eq!(overview.alarms, []);
    assert_eq!(overview.applications()["shop"]["web"].ready, 2);
    site.health.clear();
    assert_eq!((site.run(30), site.counts()), (0, [1, 1, 0]));
}

#[test]
fn machine_on_which_the_new_copy_fails_or_hangs_is_avoided_for_an_hour() {
    for health in [Health::Failed, Health::Refused, Health::Pending] {
        let mut site = Site::with_replicas(2);
        site.health.extend([("b", health), ("c", health)]);
        assert_eq!((site.run(HOUR), site.counts()), (2, [2, 0, 0]), "{health:?}");
        site.health.clear();
        assert_eq!((site.run(300), site.counts()), (1, [1, 1, 0]), "{health:?}");
    }
}

#[test]
fn machine_that_keeps_failing_gets_no_replicas() {
    let mut site = Site::with_replicas(2);
    site.cluster.drain("c", Drain::Move);
    let mut cycle = |seconds| {
        let moves = site.run(seconds);
        site.cluster.kill("b");
        site.run(20);
        site.cluster.join("b");
        moves
    };
    assert_eq!([100, 100, 100].map(&mut cycle), [0, 0, 0], "it has never stayed up for the delay");
    assert_eq!([300, 300, 300].map(&mut cycle), [1, 0, 0], "it has lost the replica that it got");
}

#[test]
fn nothing_moves_while_a_command_changes_the_application() {
    let mut site = Site::with_replicas(2);
    for renewal in 0..60 {
        site.record = vec![renewal];
        assert_eq!(site.run(10), 0);
    }
    assert_eq!((site.run(110), site.run(20)), (0, 1));
}

#[test]
fn nothing_moves_while_a_drain_waits_or_a_replica_is_not_ready() {
    let mut site = Site::with_replicas(2);
    site.cluster.start("plain", "");
    site.health.insert("c", Health::Pending);
    site.cluster.drain("b", Drain::Move);
    assert_eq!((site.cluster.nodes("plain").as_str(), site.run(600)), ("b c", 0));
    site.health = [("a", Health::Pending)].into();
    assert_eq!(site.run(600), 0);
    site.health.clear();
    assert_eq!((site.run(60), site.counts()), (1, [1, 0, 2]));
}

#[test]
fn only_replicas_that_can_hand_over_their_clients_move() {
    let replicas = ["app.shop.web@v1-1", "app.shop.web@v1-2"];
    for (names, rules) in [
        (&["web@1", "web@2"][..], String::new()),
        (&["app.shop.web@1", "app.shop.web@2"], STATELESS.to_owned()),
        (&["app.shop.web@job-1", "app.shop.web@job-2"], STATELESS.to_owned()),
        (&["app.shop.web@v1-1", "app.shop.web@v1-2", "app.shop.web@v2-1"], STATELESS.to_owned()),
        (&replicas, format!("Exclusive=true\n{STATELESS}")),
        (&replicas, format!("MachineID=a\n{STATELESS}")),
        (&replicas, STATELESS.replace("Lasting=true\n", "")),
        (&replicas, STATELESS.replace("StableAddresses=true", "")),
    ] {
        let mut site = Site::with(names, &rules);
        assert_eq!((site.run(600), site.counts()), (0, [names.len(), 0, 0]), "{names:?} {rules}");
    }
}
