//! The rules of `[X-Fleet]` over time, and draining.

use corediscover_catalog::schedule::ScheduleCommand;
use corediscover_catalog::schedule::board::Board;
use corediscover_catalog::schedule::change::{Change, Submission};
use corediscover_catalog::schedule::rows::{Drain, Phase, Role};
use histories::chance::Chance;

use super::{Cluster, unit};

#[test]
fn global_units_follow_new_machines_and_their_metadata() {
    let mut cluster = Cluster::of(&["a role=web", "b"]);
    cluster.start("log", "Global=true\nMachineMetadata=role=web");
    cluster.join("c role=web");
    assert_eq!(cluster.nodes("log"), "a c");
    cluster.join("a role=db");
    assert_eq!(cluster.nodes("log"), "c");
    cluster.start("log", "Global=true");
    cluster.start("log", "");
    assert_eq!(cluster.nodes("log"), "a");
}

#[test]
fn unit_that_fits_nowhere_names_the_rule_for_each_machine_and_starts_once_one_fits() {
    let mut cluster = Cluster::of(&["a role=web", "b", "c role=web"]);
    cluster.drain("c", Drain::Move);
    for name in ["web@1", "web@2"] {
        cluster.start(name, "Conflicts=%p@*.service\nMachineMetadata=role=web");
    }
    assert_eq!(
        cluster.exclusions("web@2"),
        "no machine can run it: a: it has web@1.service (Conflicts); b: it does not have the metadata role=web \
         (MachineMetadata); c: it is drained"
    );
    cluster.drain("c", Drain::Off);
    assert_eq!((cluster.nodes("web@2"), cluster.exclusions("web@2")), ("c".into(), String::new()));
}

#[test]
fn followers_move_with_their_peer_to_a_machine_that_suits_both() {
    let mut cluster = Cluster::of(&["a disk=ssd", "b", "c disk=ssd"]);
    cluster.start("backup", "MachineOf=db.service\nMachineMetadata=disk=ssd");
    cluster.start("db", "");
    cluster.start("pinned", "MachineID=a");
    cluster.kill("a");
    assert_eq!(["db", "backup", "pinned"].map(|name| cluster.nodes(name)), ["c", "c", ""]);
    assert_eq!(
        cluster.table().placements["db.service"].moves[0].to_string(),
        "moved from a to c (a: it stopped responding)"
    );
    cluster.join("a disk=ssd");
    assert_eq!(["db", "pinned"].map(|name| cluster.nodes(name)), ["c", "a"]);
    cluster.change(Change::Destroy { name: "db.service".into() });
    assert_eq!(cluster.nodes("backup"), "");
}

#[test]
fn replacing_unit_takes_the_machine_of_the_replaced_one() {
    let mut cluster = Cluster::of(&["a", "b"]);
    cluster.start("old", "");
    cluster.start("new", "Replaces=old.service");
    assert_eq!(["new", "old"].map(|name| cluster.nodes(name)), ["a", "b"]);
}

#[test]
fn unit_that_gains_a_conflict_is_the_one_that_moves() {
    let mut cluster = Cluster::of(&["a"]);
    cluster.start("x", "");
    cluster.start("y", "");
    cluster.join("b");
    cluster.start("y", "Conflicts=x.service");
    assert_eq!(["x", "y"].map(|name| cluster.nodes(name)), ["a", "b"]);
}

#[test]
fn drain_starts_the_new_copy_first_unless_the_unit_is_exclusive() {
    let mut cluster = Cluster::of(&["a"]);
    let units = [
        ("web", ""),
        ("side", "MachineOf=web.service"),
        ("db", "Exclusive=true"),
        ("pinned", "MachineID=a"),
        ("log", "Global=true"),
    ];
    for (name, rules) in units {
        cluster.start(name, rules);
    }
    let nodes = |cluster: &Cluster| units.map(|(name, _)| cluster.nodes(name));
    cluster.join("b");
    cluster.drain("a", Drain::Move);
    assert_eq!(nodes(&cluster), ["a b", "a b", "", "a", "a b"]);
    cluster.confirm("a");
    cluster.confirm("b");
    assert_eq!(nodes(&cluster), ["b", "b", "b", "a", "a b"]);
    assert!(cluster.exclusions("pinned").ends_with("b: it is not machine a (MachineID)"));
    cluster.drain("a", Drain::Force);
    assert_eq!(nodes(&cluster), ["b", "b", "b", "", "b"]);
}

#[test]
fn drain_stops_no_unit_that_would_be_left_without_a_machine() {
    let mut cluster = Cluster::of(&["a", "b", "c"]);
    for name in ["db@1", "db@2"] {
        cluster.start(name, "Exclusive=true\nConflicts=db@*");
    }
    cluster.drain("a", Drain::Move);
    cluster.drain("b", Drain::Move);
    cluster.confirm("a");
    assert_eq!(["db@1", "db@2"].map(|name| cluster.nodes(name)), ["c", "b"]);

    let mut cluster = Cluster::of(&["a", "b", "c"]);
    for (name, rules) in [("z", "MachineOf=x.service y.service"), ("x", ""), ("y", "")] {
        cluster.start(name, rules);
    }
    cluster.drain("a", Drain::Move);
    cluster.confirm("b");
    assert_eq!(["x", "y", "z"].map(|name| cluster.nodes(name)), ["b"; 3]);
}

#[test]
fn undrain_cancels_a_move_whose_new_copy_is_not_ready() {
    let mut cluster = Cluster::of(&["a", "b"]);
    cluster.start("web", "");
    let token = cluster.table().plan_for("a").units[0].token;
    cluster.drain("a", Drain::Move);
    cluster.drain("a", Drain::Off);
    assert_eq!((cluster.nodes("web"), cluster.table().plan_for("a").units[0].token), ("a".into(), token));
}

#[test]
fn random_changes_settle_without_a_broken_rule_or_an_idle_fitting_machine() {
    let (nodes, names) = (["a", "b", "c"], ["u", "v", "w", "x", "y"]);
    for seed in 0..300 {
        let (mut rng, mut cluster) = (Chance::new(seed), Cluster::of(&nodes));
        for _ in 0..30 {
            let (node, name, other) = (rng.pick(&nodes), rng.pick(&names), rng.pick(&names));
            match rng.below(8) {
                0 => cluster.kill(node),
                1 => cluster.join(&format!("{node} zone={}", rng.below(2))),
                2 => cluster.drain(node, rng.pick(&[Drain::Off, Drain::Move, Drain::Force])),
                3 => cluster.confirm(node),
                4..7 if name != other => {
                    let key = rng.pick(&[
                        "MachineOf",
                        "Conflicts",
                        "Replaces",
                        "Global=true\nConflicts",
                        "Exclusive=true\nMachineOf",
                    ]);
                    let third = rng.pick(&names);
                    let more = if key == "Replaces" && third != name {
                        format!("MachineOf={third}.service")
                    } else {
                        String::new()
                    };
                    cluster.start(name, &format!("{key}={other}.service\n{more}"));
                }
                _ => cluster
                    .start(name, rng.pick(&["", "Exclusive=true", "MachineMetadata=zone=1", "MachineID=a"])),
            }
            let (table, board) = (cluster.table(), Board::new(cluster.table()));
            for (name, view) in table.overview().units {
                assert!(view.global || view.current().count() <= 1, "seed {seed}: {name}");
                assert!(!view.copies.is_empty() || view.excluded.is_some(), "seed {seed}: {name}");
                for (node, _) in view.copies.iter().filter(|(_, copy)| copy.role != Role::Released) {
                    assert_eq!(
                        board.violation(&name, &table.units[&name].parsed.rules, node),
                        None,
                        "seed {seed}: {name}"
                    );
                }
            }
        }
    }
}

/// Twenty machines, and units that have yet to be placed. Each unit conflicts with the next one, and has further
/// patterns of its own that match nothing.
fn crowded(units: usize, patterns: usize) -> Cluster {
    let mut cluster = Cluster::of(&[]);
    (0..20).for_each(|number| cluster.join(&format!("m{number}")));
    let more: String = (1..patterns).map(|number| format!(" *x%i-{number}*")).collect();
    let put = |number| {
        let unit = unit(&format!("web@{number}"), &format!("Conflicts=*@{}.*{more}", number + 1), 1);
        let mut change =
            Change::Put(Box::new(Submission { unit, desired: Phase::Launched, ..Submission::default() }));
        change.prepare().unwrap();
        change
    };
    cluster.apply(ScheduleCommand::Change((0..units).map(put).collect())).unwrap();
    cluster
}

#[test]
fn conflicts_hold_among_many_units_and_patterns() {
    for (units, patterns) in [(400, 64), (4000, 1)] {
        let mut cluster = crowded(units, patterns);
        cluster.plan();
        let nodes: Vec<String> = (0..units).map(|number| cluster.nodes(&format!("web@{number}"))).collect();
        assert!(nodes.windows(2).all(|pair| !pair[0].is_empty() && pair[0] != pair[1]));
    }
}
