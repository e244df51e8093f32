//! Pinned units stay with their data.

use std::sync::Arc;

use corediscover_catalog::schedule::change::{Change, Submission};
use corediscover_catalog::schedule::messages::Report;
use corediscover_catalog::schedule::pins::{Marker, Markers};
use corediscover_catalog::schedule::rows::{Drain, Phase};
use corediscover_catalog::schedule::{Schedule, ScheduleCommand};
use corediscover_catalog::state::{Catalog, Command};

use super::{Cluster, unit};

const DB: &str = "db.service";
const PINNED: &str = "Pinned=true\n[Unit]\nAfter=docker.service";

fn report(node: &str, disks: [u128; 2]) -> Arc<Report> {
    let [system, docker] = disks.map(|number| Some(Marker::from_u128(number)));
    let markers = Markers { system, docker, podman: None };
    Arc::new(Report { machine_id: node.into(), markers, ..Report::default() })
}

fn unpin(to: Option<&str>) -> Change {
    Change::Unpin { name: DB.into(), to: to.map(str::to_owned) }
}

impl Cluster {
    /// `db` is pinned to `b`. Without its pin, it would prefer `a`.
    pub(super) fn with_pinned_unit() -> Self {
        let mut cluster = Self::of(&[]);
        cluster.change(Change::EnablePins);
        cluster.boot("b", [1, 2]);
        cluster.start("db", PINNED);
        cluster.boot("a", [3, 4]);
        cluster
    }

    fn boot(&mut self, node: &str, disks: [u128; 2]) {
        self.apply(ScheduleCommand::Attend { node: node.into(), report: report(node, disks) }).unwrap();
        self.assessment.presence.remove(node);
        self.plan();
    }
}

#[test]
fn pin_survives_every_command_for_its_unit_and_every_drain() {
    let mut cluster = Cluster::with_pinned_unit();
    let state = |desired| Change::SetState { name: DB.into(), desired };
    let drain = |drain| Change::Drain { node: "b".into(), drain };
    for rules in [PINNED, ""] {
        for (change, nodes) in [
            (state(Phase::Loaded), "b"),
            (state(Phase::Inactive), ""),
            (Change::Destroy { name: DB.into() }, ""),
            (drain(Drain::Move), "b"),
            (drain(Drain::Force), ""),
        ] {
            cluster.change(change);
            cluster.confirm("b");
            assert_eq!(cluster.nodes("db"), nodes);
            cluster.drain("b", Drain::Off);
            cluster.start("db", rules);
            assert_eq!(cluster.nodes("db"), "b");
        }
    }
}

#[test]
fn pinned_unit_and_its_peer_wait_for_their_dead_machine() {
    let mut cluster = Cluster::with_pinned_unit();
    cluster.start("db", "Pinned=true\nMachineOf=net.service");
    cluster.start("net", "");
    cluster.confirm("b");
    cluster.kill("b");
    assert_eq!(["db", "net"].map(|name| cluster.nodes(name)), ["", ""]);
    let alarm = cluster.table().overview().alarms.remove(0);
    assert_eq!(alarm.message, "db.service waits for b, to which it is pinned");
    assert!(alarm.cause.starts_with("its state is dead") && alarm.cause.contains("fleet unpin db.service"));
    cluster.apply(ScheduleCommand::Leave { node: "b".into() }).unwrap();
    cluster.plan();
    assert!(cluster.exclusions("db").contains("it is not in the cluster"));
    cluster.boot("b", [1, 2]);
    assert_eq!(["db", "net"].map(|name| cluster.nodes(name)), ["b", "b"]);
}

#[test]
fn wiped_machine_with_the_same_name_never_receives_the_pinned_unit() {
    for disks in [[8, 9], [1, 9]] {
        let mut cluster = Cluster::with_pinned_unit();
        cluster.apply(ScheduleCommand::Report { node: "b".into(), report: report("b", disks) }).unwrap();
        assert_eq!(cluster.table().plan_for("b").units, [], "before the planner has run");
        cluster.plan();
        cluster.confirm("b");
        assert!(cluster.exclusions("db").contains("was wiped"));
        cluster.change(unpin(Some("b")));
        assert_eq!(cluster.table().plan_for("b").units.len(), 1);
    }
}

#[test]
fn unpinned_unit_stops_first_and_is_pinned_to_its_next_machine() {
    for to in [None, Some("a")] {
        let mut cluster = Cluster::with_pinned_unit();
        cluster.change(unpin(to));
        assert_eq!(cluster.nodes("db"), "");
        cluster.confirm("b");
        assert_eq!(cluster.nodes("db"), "a");
        cluster.kill("a");
        assert_eq!(cluster.nodes("db"), "");
    }
}

#[test]
fn old_executor_keeps_a_unit_that_becomes_pinned_but_receives_no_new_one() {
    let mut cluster = Cluster::of(&["b"]);
    cluster.start("db", "");
    cluster.start("new", PINNED);
    assert!(cluster.exclusions("new").contains("too old for Pinned="));
    cluster.boot("a", [3, 4]);
    cluster.start("db", PINNED);
    assert_eq!(["db", "new"].map(|name| cluster.nodes(name)), ["b", "a"]);
    for (disks, nodes) in [([1, 2], "b"), ([8, 9], "")] {
        cluster.boot("b", disks);
        assert_eq!(cluster.nodes("db"), nodes);
    }
}

#[test]
fn unit_that_an_old_agent_has_parsed_is_pinned_too() {
    let mut cluster = Cluster::with_pinned_unit();
    let mut old =
        Submission { unit: unit("old", PINNED, 1), desired: Phase::Launched, ..Submission::default() };
    old.parsed.rules.unknown.push("Pinned".into());
    cluster.apply(ScheduleCommand::Change(vec![Change::Put(Box::new(old))])).unwrap();
    cluster.plan();
    assert_eq!(cluster.table().overview().pins["old.service"].node, "a");
}

#[test]
fn table_equals_that_of_an_old_server_until_pins_are_used() {
    let mut cluster = Cluster::of(&[]);
    cluster.boot("a", [1, 2]);
    assert_eq!(cluster.table(), Cluster::of(&["a"]).table());
    assert!(!cluster.table().is_news("a", &report("a", [1, 2])));
    cluster.change(Change::EnablePins);
    assert!(cluster.table().is_news("a", &report("a", [1, 2])));
}

#[test]
fn log_and_snapshot_keep_the_format_of_protocol_9() {
    let log = include_bytes!("../../../../../tests/fixtures/protocol-9/pins/log");
    let snapshot = include_bytes!("../../../../../tests/fixtures/protocol-9/pins/catalog");
    let commands: Vec<Command> = rmp_serde::from_slice(log).unwrap();
    assert_eq!(rmp_serde::to_vec_named(&commands).unwrap(), log);
    assert_eq!(commands.iter().map(Command::protocol).collect::<Vec<_>>(), [9, 6, 6, 9, 9, 9, 9, 9]);
    let mut cluster = Cluster::with_protocol(9);
    for command in commands {
        cluster.catalog.apply(cluster.catalog.index() + 1, &command).result.unwrap();
    }
    assert_eq!(cluster.table().overview().pins[DB].node, "b");
    assert_eq!(Catalog::from_bytes(snapshot).unwrap().table::<Schedule>(), cluster.table());
}

#[test]
fn rival_does_not_take_the_machine_of_an_unloaded_unit() {
    let mut cluster = Cluster::with_pinned_unit();
    cluster.drain("a", Drain::Move);
    cluster.change(Change::SetState { name: DB.into(), desired: Phase::Inactive });
    cluster.confirm("b");
    cluster.start("rival", "Conflicts=db*");
    assert_eq!(cluster.nodes("rival"), "");
    cluster.change(Change::Destroy { name: DB.into() });
    assert_eq!(cluster.nodes("rival"), "b");
}

#[test]
fn replaces_does_not_take_the_machine_of_a_pinned_unit() {
    let mut cluster = Cluster::with_pinned_unit();
    cluster.start("new", "Replaces=db.service");
    assert_eq!([cluster.nodes("db"), cluster.nodes("new")], ["b", "a"]);
    cluster.change(Change::SetState { name: DB.into(), desired: Phase::Inactive });
    cluster.confirm("b");
    cluster.start("later", "Replaces=db.service");
    assert_eq!(cluster.nodes("later"), "a");
}

#[test]
fn replaces_does_not_evict_the_unit_that_a_pinned_unit_follows() {
    let mut cluster = Cluster::with_pinned_unit();
    cluster.start("db", "Pinned=true\nMachineOf=net.service");
    cluster.start("net", "");
    cluster.confirm("b");
    cluster.start("new", "Replaces=net.service");
    assert_eq!(["db", "net", "new"].map(|name| cluster.nodes(name)), ["b", "b", "a"]);
}
