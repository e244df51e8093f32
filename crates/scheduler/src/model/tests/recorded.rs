//! Compatibility with the log entries and messages of protocol 6 (`tests/fixtures/protocol-6`).

use corediscover_catalog::schedule::Schedule;
use corediscover_catalog::schedule::messages::Plan;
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
    let mut cluster = Cluster::of(&[]);
    for command in commands {
        assert_eq!(command.protocol(), 6);
        cluster.catalog.apply(cluster.catalog.index() + 1, &command).result.unwrap();
    }
    assert_eq!(["web", "db"].map(|name| cluster.nodes(name)), ["a b", ""]);
    assert_eq!(Catalog::from_bytes(fixture!("catalog")).unwrap().table::<Schedule>(), cluster.table());
    assert_eq!(rmp_serde::from_slice::<Plan>(fixture!("plan")).unwrap(), cluster.table().plan_for("b"));
}
