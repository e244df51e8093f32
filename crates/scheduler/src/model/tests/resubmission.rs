//! Submits the units of a snapshot again, as `snapshot restore -units` does.

use corediscover_catalog::schedule::Schedule;
use corediscover_catalog::schedule::change::Change;
use corediscover_catalog::schedule::rows::Drain;

use super::Cluster;
use crate::model::restore::UnitRestore;

/// Returns a cluster in which `db` and its follower are stopping on `b`, and the table from when they ran.
fn destroyed() -> (Cluster, Schedule) {
    let mut cluster = Cluster::of(&["b"]);
    for (name, rules) in [("db", "Exclusive=true"), ("backup", "MachineOf=db.service"), ("web", "")] {
        cluster.start(name, rules);
    }
    cluster.join("a");
    let saved = cluster.table().clone();
    for name in ["backup.service", "db.service"] {
        cluster.change(Change::Destroy { name: name.into() });
    }
    (cluster, saved)
}

/// Returns the reason why `db` is skipped.
fn restore(cluster: &mut Cluster, saved: &Schedule) -> String {
    let mut plan = UnitRestore::new(cluster.table(), saved);
    for submission in plan.submissions {
        cluster.change(Change::Put(Box::new(submission)));
    }
    plan.skipped.remove("db.service").unwrap_or_default()
}

#[test]
fn restored_unit_returns_to_its_machine_only_after_its_earlier_copy_has_stopped() {
    let (mut cluster, saved) = destroyed();
    assert!(restore(&mut cluster, &saved).contains("has not stopped"));
    cluster.confirm("b");
    assert_eq!(restore(&mut cluster, &saved), "");
    assert_eq!(["db", "backup"].map(|name| cluster.nodes(name)), ["b", "b"]);
    let token = |table: &Schedule| table.placements["db.service"].slots["b"].token;
    assert!(token(cluster.table()) > token(&saved));
}

#[test]
fn unit_is_skipped_if_it_or_another_unit_would_leave_its_machine() {
    let assert_skipped = |cause: &str, change: fn(&mut Cluster)| {
        let (mut cluster, saved) = destroyed();
        cluster.confirm("b");
        change(&mut cluster);
        let before = ["db", "web"].map(|name| cluster.nodes(name));
        let reason = restore(&mut cluster, &saved);
        assert!(reason.contains(cause), "{cause}: {reason}");
        assert_eq!(["db", "web"].map(|name| cluster.nodes(name)), before);
        assert_eq!(cluster.nodes("backup"), "");
    };
    assert_skipped("is drained", |cluster| cluster.drain("b", Drain::Move));
    assert_skipped("is not online", |cluster| cluster.kill("b"));
    assert_skipped("displace web.service", |cluster| cluster.start("web", "Conflicts=db.service"));
    assert_skipped("another version", |cluster| cluster.start("db", ""));
}
