//! Tests of the default backups, and of the rollbacks, restores and replacements that rely on them.

use std::time::Duration;

use corediscover_catalog::schedule::GRACE;
use serde_json::json;

use super::interruptions::interrupt_at_every_step;
use super::simulation::{Command, Fault, FaultKind, Run, Step, Terminal, TestCluster};
use super::{BROKEN, FIRST, SECOND, Shop, cluster_after};
use crate::model::backups::Moment;

const RESTORE: Command = Command::Restore { service: "db", moment: Moment::Newest };

fn confirm(cluster: &TestCluster, command: &Command) -> Run {
    Terminal::new(cluster).answering(true).run(command)
}

/// Returns the machine, which the leader has declared dead.
fn lose_database(cluster: &TestCluster) -> &'static str {
    let node = cluster.home("db").unwrap();
    cluster.power_off(node);
    cluster.wait(GRACE + Duration::from_secs(20));
    node
}

#[track_caller]
fn assert_runs_on_backup(cluster: &TestCluster, id: &str) {
    cluster.wait(Duration::from_secs(20));
    assert_eq!(cluster.origin_of("shop_data", cluster.home("db").unwrap()).as_deref(), Some(id));
    assert_eq!(cluster.containers(), ["db:1", "web:1", "web:1"]);
    assert!(cluster.overview().cutovers.is_empty());
}

#[test]
fn data_is_backed_up_unless_the_file_says_otherwise_and_the_switch_restarts_nothing() {
    let cluster = TestCluster::new();
    cluster.run(&FIRST.deploy_without_backups()).assert_success().assert_prints("none");
    cluster.take_observations();
    assert_eq!(cluster.backups("db"), []);

    let run = cluster.run(&FIRST.deploy());
    run.assert_success()
        .assert_prints("every 15m")
        .assert_prints("the backups of shop_data go to two other machines");
    assert_ne!(cluster.backups("db"), []);
    assert!(!cluster.take_observations().started.contains(&"db:1".to_owned()));
}

#[test]
fn failed_update_returns_a_database_with_backups_to_its_old_version() {
    let cluster = cluster_after(&[FIRST]);
    cluster
        .run(&Shop { db: "db:2", ..BROKEN }.deploy())
        .assert_failure()
        .assert_prints("shop runs revision 1 again.");
    FIRST.assert_runs_on(&cluster);
    assert!(cluster.backups("db").iter().any(|backup| backup.is_before_update));
}

#[test]
fn failure_action_overrides_the_backups() {
    for (has_backups, action, db) in [(false, "rollback", "db:1"), (true, "pause", "db:2")] {
        let cluster = TestCluster::new();
        let [first, broken] = [FIRST, Shop { db: "db:2", ..BROKEN }].map(|shop| {
            let mut services = shop.services();
            services["db"]["x-backup"] = has_backups.into();
            services["db"]["deploy"] = json!({"update_config": {"failure_action": action}});
            Command::Deploy(services)
        });
        cluster.run(&first).assert_success();
        cluster.run(&broken).assert_failure();
        Shop { db, ..FIRST }.assert_runs_on(&cluster);
    }
}

#[test]
fn old_version_that_fails_on_the_changed_data_names_the_backup_from_before_the_update() {
    let cluster = cluster_after(&[FIRST]);
    let node = cluster.home("db").unwrap();
    let crash = || {
        if cluster.backups("db").iter().any(|backup| backup.is_before_update) {
            cluster.crash_on(node);
        }
    };
    let run = Terminal::new(&cluster).while_sleeping(crash).run(&Shop { db: "db:2", ..FIRST }.deploy());
    let backup = cluster.backups("db").into_iter().find(|backup| backup.is_before_update).unwrap();
    run.assert_failure().assert_prints(&format!("restore db --at {}`", backup.id));
    let crash = || cluster.crash_on(node);
    Terminal::new(&cluster).while_sleeping(crash).run(&FIRST.deploy()).assert_failure();
}

#[test]
fn services_with_data_on_different_machines_are_updated_one_at_a_time() {
    let deploy = |tag: u32| {
        let service = |volume: &str, node: &str| {
            json!({
                "image": format!("pg:{tag}"),
                "volumes": [{"type": "volume", "source": volume, "target": "/data"}],
                "deploy": {"placement": {"constraints": [format!("node.hostname == {node}")]}},
            })
        };
        Command::Deploy(json!({"pg1": service("data", "host-1"), "pg2": service("other", "host-2")}))
    };
    let cluster = TestCluster::new();
    cluster.run(&deploy(1)).assert_success();
    let check = || assert!(cluster.ps().iter().any(|row| row.ends_with(" healthy")), "{:?}", cluster.ps());
    Terminal::new(&cluster).while_sleeping(check).run(&deploy(2)).assert_success();
    assert_eq!(cluster.containers(), ["pg:2", "pg:2"]);
}

#[test]
fn rollback_asks_before_it_changes_a_database_and_keeps_its_backups() {
    let cluster = TestCluster::new();
    cluster.run(&FIRST.deploy_without_backups()).assert_success();
    cluster.run(&SECOND.deploy()).assert_success();
    cluster
        .run(&Command::UnconfirmedRollback)
        .assert_failure()
        .assert_prints("db:1")
        .assert_prints("pass --yes");
    SECOND.assert_runs_on(&cluster);

    confirm(&cluster, &Command::UnconfirmedRollback).assert_success();
    FIRST.assert_runs_on(&cluster);
    let earlier = cluster.backups("db");
    cluster.back_up();
    assert_ne!(cluster.backups("db").last(), earlier.last());
}

#[test]
fn interrupted_restore_is_completed_by_repeating_it() {
    let start = cluster_after(&[FIRST]);
    let id = start.backups("db").pop().unwrap().id;
    let command = Command::Restore { service: "db", moment: Moment::Id(id.clone()) };
    interrupt_at_every_step(&start, &command, |cluster| {
        cluster.wait(Duration::from_secs(20));
        let has_alarm =
            cluster.overview().alarms.iter().any(|alarm| alarm.message.contains("restore of shop/db"));
        assert!(has_alarm || cluster.containers().contains(&"db:1".to_owned()));
        confirm(cluster, &command).assert_success();
        assert_runs_on_backup(cluster, &id);
    });
}

#[test]
fn unfinished_restore_keeps_other_commands_out_until_it_is_cancelled() {
    let cluster = cluster_after(&[FIRST]);
    let steps = confirm(&cluster.fork(), &RESTORE).steps;
    let activates = |step: &Step| matches!(step, Step::Write(request) if request.starts_with("activate"));
    let fault = Fault { step: steps.iter().position(activates).unwrap(), kind: FaultKind::Kill };
    Terminal::new(&cluster).answering(true).with_fault(fault).run(&RESTORE);
    for command in [Command::Start(&[]), SECOND.deploy()] {
        cluster.run(&command).assert_failure().assert_prints("the restore of db is unfinished");
    }
    cluster.run(&Command::CancelRestore { service: "db" }).assert_success();
    cluster.wait(Duration::from_secs(20));
    FIRST.assert_runs_on(&cluster);
    assert_eq!(cluster.origin_of("shop_data", cluster.home("db").unwrap()), None);
}

#[test]
fn interrupted_replacement_is_completed_by_repeating_it() {
    let start = cluster_after(&[FIRST]);
    let (id, command) =
        (start.backups("db").pop().unwrap().id, Command::Replace { node: lose_database(&start) });
    interrupt_at_every_step(&start, &command, |cluster| {
        confirm(cluster, &command).assert_success();
        assert_runs_on_backup(cluster, &id);
    });
}

#[test]
fn replacement_refuses_a_machine_that_is_alive_or_only_cut_off() {
    let cluster = cluster_after(&[FIRST]);
    let node = cluster.home("db").unwrap();
    confirm(&cluster, &Command::Replace { node }).assert_failure().assert_prints("is not known to be dead");
    cluster.cut_off(node);
    cluster.wait(GRACE * 2);
    confirm(&cluster, &Command::Replace { node })
        .assert_failure()
        .assert_prints("it accepts SSH connections");
    assert_eq!(cluster.home("db"), Some(node));
}

#[test]
fn replacement_names_the_data_without_a_backup_before_it_changes_anything() {
    let cluster = TestCluster::new();
    cluster.run(&FIRST.deploy_without_backups()).assert_success();
    let node = lose_database(&cluster);
    let run = Terminal::new(&cluster).answering(false).run(&Command::Replace { node });
    run.assert_failure().assert_prints("all data without a backup (shop/db)");
    assert!(!run.steps.iter().any(Step::is_write), "{:?}", run.steps);

    cluster.accept_loss(&["shop_data"], &["host-1", "host-2", "host-3"]);
    confirm(&cluster, &Command::Replace { node }).assert_success();
    assert_eq!(cluster.containers(), ["db:1", "web:1", "web:1"]);
}
