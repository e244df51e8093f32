//! Compatibility with the log entries and messages of protocols 6 and 12 in `tests/fixtures`.

use corediscover_catalog::schedule::Schedule;
use corediscover_catalog::schedule::messages::Plan;
use corediscover_catalog::schedule::overview::{ScheduleQuery, ScheduleRows};
use corediscover_catalog::state::{Catalog, Command};

use super::Cluster;

macro_rules! fixture {
    ($name:literal) => {
        include_bytes!(concat!("../../../../../tests/fixtures/protocol-6/", $name))
    };
}

#[test]
fn log_snapshot_and_plan_keep_the_format_of_protocol_6() {
    let commands: Vec<Command> = rmp_serde::from_slice(fixture!("log")).unwrap();
    assert_eq!(rmp_serde::to_vec_named(&commands).unwrap(), fixture!("log"));
    let mut cluster = Cluster::with_protocol(6);
    for command in commands {
        assert_eq!(command.protocol(), 6);
        cluster.catalog.apply(cluster.catalog.index() + 1, &command).result.unwrap();
    }
    assert_eq!(["web", "db"].map(|name| cluster.nodes(name)), ["a b", ""]);
    assert_eq!(Catalog::from_bytes(fixture!("catalog")).unwrap().table::<Schedule>(), cluster.table());
    assert_eq!(rmp_serde::from_slice::<Plan>(fixture!("plan")).unwrap(), cluster.table().plan_for("b"));
}

#[test]
fn log_snapshot_and_queries_keep_the_format_of_protocol_12() {
    let log = include_bytes!("../../../../../tests/fixtures/protocol-12/log");
    let snapshot = include_bytes!("../../../../../tests/fixtures/protocol-12/catalog");
    let reads = include_bytes!("../../../../../tests/fixtures/protocol-12/reads");
    let commands: Vec<Command> = rmp_serde::from_slice(log).unwrap();
    assert_eq!(rmp_serde::to_vec_named(&commands).unwrap(), log);
    let mut cluster = Cluster::with_protocol(12);
    for command in commands {
        cluster.catalog.apply(cluster.catalog.index() + 1, &command).result.unwrap();
    }
    assert_eq!(Catalog::from_bytes(snapshot).unwrap().table::<Schedule>(), cluster.table());
    let pairs: Vec<(ScheduleQuery, ScheduleRows)> = rmp_serde::from_slice(reads).unwrap();
    assert_eq!(rmp_serde::to_vec_named(&pairs).unwrap(), reads);
    for (query, rows) in pairs {
        assert_eq!((query.protocol(), cluster.table().query(&query)), (12, rows));
    }
}
