//! The forecasts name the units that a drain leaves behind, and the data that new rules leave behind.

use std::collections::BTreeMap;

use corediscover_catalog::schedule::change::Change;
use corediscover_catalog::schedule::rows::{Drain, Phase, SignedUnit};

use super::Cluster;
use crate::model::forecast::{Forecast, unmovable};

fn files_of(cluster: &Cluster) -> BTreeMap<String, SignedUnit> {
    cluster.table().units.iter().map(|(name, unit)| (name.clone(), SignedUnit::clone(&unit.signed))).collect()
}

/// Compares the forecast with the drain, and returns the names of the units that stay.
fn left_behind(mut cluster: Cluster, drained: &[&str]) -> Vec<String> {
    let overview = cluster.table().overview();
    let files = files_of(&cluster);
    let nodes: Vec<String> = drained.iter().map(|node| (*node).to_owned()).collect();
    let predicted: Vec<String> = unmovable(&overview, &files, &nodes).into_keys().collect();
    for node in drained {
        cluster.drain(node, Drain::Move);
    }
    for node in overview.machines.keys().cycle().take(20) {
        cluster.confirm(node);
    }
    let mut after = cluster.table().overview().units;
    after.retain(|_, unit| !unit.global && nodes.iter().any(|node| unit.copies.contains_key(node)));
    assert_eq!(predicted, after.into_keys().collect::<Vec<_>>());
    predicted
}

#[test]
fn only_the_unit_that_fits_nowhere_else_stays() {
    let mut cluster = Cluster::of(&["a disk=ssd"]);
    cluster.start("db", "MachineMetadata=disk=ssd");
    cluster.start("web", "");
    cluster.start("sidekick", "MachineOf=web.service");
    cluster.start("queue", "Exclusive=true");
    cluster.start("log", "Global=true");
    cluster.join("b");
    assert_eq!(left_behind(cluster, &["a"]), ["db.service"]);
}

#[test]
fn conflicting_units_cannot_share_one_spare_machine() {
    for rules in ["Conflicts=web@*", "Conflicts=web@*\nExclusive=true"] {
        let mut cluster = Cluster::of(&["a", "b", "c"]);
        cluster.start("web@1", rules);
        cluster.start("web@2", rules);
        assert_eq!(left_behind(cluster, &["a", "b"]), ["web@2.service"], "{rules}");
    }
}

#[test]
fn pinned_unit_stays() {
    assert_eq!(left_behind(Cluster::with_pinned_unit(), &["b"]), ["db.service"]);
}

#[test]
fn new_rules_that_separate_units_from_their_data_are_reported() {
    const DATA: &str = "[Service]\nStateDirectory=%p";
    let mut cluster = Cluster::of(&["a hostname=a", "b hostname=b"]);
    cluster.start("db", &format!("MachineMetadata=hostname=b\n{DATA}"));
    cluster.start("log", &format!("MachineOf=db.service\n{DATA}"));
    cluster.start("web", "MachineOf=db.service");
    let files = files_of(&cluster);
    let harmed = |rules: &str| {
        let next = super::unit("db", &format!("{rules}\n{DATA}"), u64::MAX);
        let forecast =
            Forecast::of_deployment(&cluster.table().overview(), &files, &[&*next], Phase::Inactive);
        Vec::from_iter(forecast.stranded.into_values().chain(forecast.unplaced.into_keys()))
    };
    // Only `log` is pinned, because `db` names its machine. The others cannot leave without it.
    let all = ["db.service keeps data on b (/var/lib/db)", "db.service", "log.service", "web.service"];
    assert_eq!(harmed("MachineMetadata=hostname=a"), all);
    assert_eq!(harmed("MachineMetadata=hostname=a\nPinned=false"), all[1..]);
    std::assert_matches!(harmed("")[..], []);
}

#[test]
fn data_of_a_unit_that_must_make_room_is_reported() {
    let mut cluster = Cluster::of(&["a hostname=a", "b hostname=a"]);
    cluster.start("db", "MachineMetadata=hostname=a\n[Service]\nStateDirectory=db");
    cluster.start("web", "MachineOf=db.service");
    let files = files_of(&cluster);
    for (name, rules, desired, moves_db) in [
        ("new", "Replaces=db.service", Phase::Launched, true),
        ("new", "Replaces=db.service", Phase::Inactive, false),
        ("web", "Conflicts=db.service\nPinned=true", Phase::Loaded, true),
        ("web", "Conflicts=db.service", Phase::Loaded, false),
    ] {
        let next = super::unit(name, rules, u64::MAX);
        let forecast = Forecast::of_deployment(&cluster.table().overview(), &files, &[&*next], desired);
        let stranded: Vec<String> = forecast.stranded.into_values().collect();
        assert_eq!(stranded.concat().starts_with("db.service keeps data"), moves_db, "{rules}: {stranded:?}");
    }
}

#[test]
fn unit_with_a_local_volume_waits_for_its_machine_until_it_is_unpinned() {
    let mut cluster = Cluster::of(&["a"]);
    cluster.start("db", "[Service]\nExecStartPre=docker run -v db:/data db");
    cluster.start("cache", "Pinned=false\n[Service]\nExecStartPre=docker run -v cache:/data cache");
    cluster.join("b");
    cluster.kill("a");
    assert!(!cluster.nodes("db").contains('b') && cluster.nodes("cache").contains('b'));
    cluster.change(Change::Unpin { name: "db.service".to_owned(), to: None });
    assert!(cluster.nodes("db").contains('b'));
}

fn move_pin(cluster: &Cluster) -> Forecast {
    Forecast::of_unpinning(&cluster.table().overview(), &files_of(cluster), "db.service", Some("a")).unwrap()
}

#[test]
fn moving_a_pin_reports_the_followers_that_lose_their_machine() {
    let mut cluster = Cluster::with_pinned_unit();
    cluster.start("web", "MachineOf=db.service");
    assert_eq!(move_pin(&cluster), Forecast::default());
    cluster.start("log", "MachineOf=web.service\n[Service]\nStateDirectory=log");
    cluster.start("backup", "MachineOf=db.service\nPinned=true");
    let forecast = move_pin(&cluster);
    assert_eq!(forecast.stranded, BTreeMap::new());
    assert_eq!(
        forecast.unplaced.keys().collect::<Vec<_>>(),
        ["backup.service", "log.service", "web.service"]
    );
}

#[test]
fn moving_a_pin_reports_the_rule_that_excludes_the_new_machine() {
    let mut cluster = Cluster::with_pinned_unit();
    cluster.start("rival", "Replaces=db.service");
    assert!(move_pin(&cluster).unplaced["db.service"].ends_with("it has rival.service (Replaces)"));
}

#[test]
fn replaced_unit_that_fits_nowhere_else_is_reported() {
    let mut cluster = Cluster::of(&["a disk=ssd", "b"]);
    cluster.start("old", "MachineMetadata=disk=ssd");
    let new = super::unit("new", "Replaces=old.service", u64::MAX);
    let forecast =
        Forecast::of_deployment(&cluster.table().overview(), &files_of(&cluster), &[&*new], Phase::Launched);
    assert_eq!(forecast.unplaced.keys().collect::<Vec<_>>(), ["old.service"]);
}

#[test]
fn reasons_mention_only_the_drains_that_exist() {
    let mut cluster = Cluster::of(&["a"]);
    cluster.start("web", "");
    cluster.join("b");
    cluster.drain("b", Drain::Move);
    let stuck = unmovable(&cluster.table().overview(), &files_of(&cluster), &["a".to_owned()]);
    assert_eq!(stuck["web.service"], "no other machine can run it: b: it is drained");
}
