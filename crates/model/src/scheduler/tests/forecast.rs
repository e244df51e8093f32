//! The forecasts name the units that a drain leaves behind, and the data that new rules leave behind.

use super::Cluster;
use crate::scheduler::forecast::{stranded_by_deployment, stranded_data, unmovable};
use crate::scheduler::rows::{Drain, Phase, SignedUnit};

/// Compares the forecast with the drain, and returns the names of the units that stay.
fn left_behind(mut cluster: Cluster, drained: &[&str]) -> Vec<String> {
    let overview = cluster.table().overview();
    let units = cluster.table().units.iter();
    let files = units.map(|(name, unit)| (name.clone(), SignedUnit::clone(&unit.signed))).collect();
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
    let units = cluster.table().units.iter();
    let files = units.map(|(name, unit)| (name.clone(), SignedUnit::clone(&unit.signed))).collect();
    let stranded = |rules: &str| {
        let next = super::unit("db", &format!("{rules}\n{DATA}"), u64::MAX);
        stranded_data(&cluster.table().overview(), &files, &[&*next])
    };
    let (db, log) =
        ("db.service keeps data on b (/var/lib/db)", "log.service keeps data on b (/var/lib/log)");
    assert_eq!(stranded("MachineMetadata=hostname=a"), [db, log]);
    assert_eq!(stranded("MachineMetadata=hostname=a\nPinned=false"), [log]);
    assert!(stranded("").is_empty());
}

#[test]
fn data_of_a_unit_that_must_make_room_is_reported() {
    let mut cluster = Cluster::of(&["a", "b"]);
    cluster.start("db", "[Service]\nStateDirectory=db");
    cluster.start("web", "MachineOf=db.service");
    let units = cluster.table().units.iter();
    let files = units.map(|(name, unit)| (name.clone(), SignedUnit::clone(&unit.signed))).collect();
    for (name, rules, desired, moves_db) in [
        ("new", "Replaces=db.service", Phase::Launched, true),
        ("new", "Replaces=db.service", Phase::Inactive, false),
        ("web", "Conflicts=db.service\nPinned=true", Phase::Loaded, true),
        ("web", "Conflicts=db.service", Phase::Loaded, false),
    ] {
        let next = super::unit(name, rules, u64::MAX);
        let stranded = stranded_by_deployment(&cluster.table().overview(), &files, &[&*next], desired);
        assert_eq!(stranded.concat().starts_with("db.service keeps data"), moves_db, "{rules}: {stranded:?}");
    }
}
