//! Tests of `app stop` and `app start`, and of the other commands while services are stopped.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::json;

use super::simulation::{Command, MoveKind, Step, TestCluster};
use super::{BROKEN, FIRST, SECOND, Shop, cluster_after};

const NODES: [&str; 3] = ["host-1", "host-2", "host-3"];

fn stopped(deployments: &[Shop]) -> TestCluster {
    let cluster = cluster_after(deployments);
    cluster.run(&Command::Stop(&[])).assert_success();
    cluster
}

/// The machines of each unit.
fn placement(cluster: &TestCluster) -> BTreeMap<String, Vec<String>> {
    cluster
        .overview()
        .units
        .into_iter()
        .map(|(name, unit)| (name, unit.copies.into_keys().collect()))
        .collect()
}

#[test]
fn stop_ends_dependents_first_and_keeps_the_placement_through_reboots_without_an_alarm() {
    let cluster = cluster_after(&[FIRST]);
    let (before, volumes) = (placement(&cluster), cluster.volumes());
    let run = cluster.run(&Command::Stop(&[]));
    let output = &run.assert_success().assert_prints("shop is stopped.").output;
    assert!(output.find("web-2 has stopped").unwrap() < output.find("stopping db-1").unwrap(), "{output}");
    for node in NODES {
        cluster.reboot(node, true);
    }
    cluster.wait(Duration::from_mins(1));
    std::assert_matches!(cluster.containers()[..], []);
    assert_eq!(cluster.ps(), ["db:1 stopped", "web:1 stopped", "web:1 stopped"]);
    assert_eq!(cluster.overview().alarms, []);

    cluster.run(&Command::Start(&[])).assert_success();
    FIRST.assert_runs_on(&cluster);
    assert_eq!(cluster.take_observations().started, ["db:1", "web:1", "web:1"]);
    assert_eq!((placement(&cluster), cluster.volumes()), (before, volumes));
    assert_eq!(cluster.history(), ["deploy: succeeded"]);
}

#[test]
fn stop_affects_only_the_named_service_and_start_also_its_dependencies() {
    let cluster = cluster_after(&[FIRST]);
    cluster.run(&Command::Stop(&["db"])).assert_success();
    assert_eq!(cluster.containers(), ["web:1", "web:1"]);
    cluster.run(&Command::Stop(&["web"])).assert_success();
    cluster.run(&Command::Start(&["web"])).assert_success();
    FIRST.assert_runs_on(&cluster);
    cluster
        .run(&Command::Start(&["migrate"]))
        .assert_failure()
        .assert_prints("`corediscover app run migrate`");
}

#[test]
fn deployment_starts_stopped_services_with_their_own_or_a_new_version() {
    let cluster = stopped(&[FIRST]);
    let (before, other) = (placement(&cluster), cluster.fork());
    cluster.run(&FIRST.deploy()).assert_success().assert_prints("shop is healthy, at revision 1.");
    FIRST.assert_runs_on(&cluster);
    assert_eq!(placement(&cluster), before);

    other.run(&SECOND.deploy()).assert_success();
    SECOND.assert_runs_on(&other);
    assert_eq!(other.take_observations().started, ["db:2", "migrate:2", "web:2", "web:2"]);
}

#[test]
fn failed_deployment_returns_a_stopped_service_to_its_old_version() {
    let cluster = stopped(&[FIRST]);
    cluster.run(&BROKEN.deploy()).assert_failure().assert_prints("shop runs revision 1 again.");
    cluster.run(&Command::Start(&[])).assert_success();
    FIRST.assert_runs_on(&cluster);
}

#[test]
fn scale_restart_and_rollback_start_the_services_that_they_apply_to() {
    let cluster = stopped(&[FIRST, SECOND]);
    let [scaled, restarted] = [cluster.fork(), cluster.fork()];
    let run = scaled.run(&Command::Scale { service: "web", replicas: 3 });
    run.assert_success().assert_prints("db stays stopped. `corediscover app start db`");
    assert_eq!(scaled.containers(), ["web:2"; 3]);
    restarted.run(&Command::Restart { service: "db" }).assert_success();
    assert_eq!(restarted.containers(), ["db:2"]);
    cluster.run(&Command::Rollback(None)).assert_success();
    FIRST.assert_runs_on(&cluster);
}

#[test]
fn stopped_database_moves_with_its_data_and_stays_stopped() {
    let cluster = stopped(&[FIRST]);
    let target = NODES.into_iter().find(|node| Some(*node) != cluster.home("db")).unwrap();
    let run = cluster.run(&Command::Move { service: "db", kind: MoveKind::WithData(target) });
    run.assert_success().assert_prints("db stays stopped.");
    std::assert_matches!(cluster.containers()[..], []);
    cluster
        .run(&Command::Start(&["db"]))
        .assert_success()
        .assert_prints(&format!("db-1 is healthy on {target}"));
}

#[test]
fn stopped_application_can_be_removed() {
    let cluster = stopped(&[FIRST]);
    cluster.run(&Command::RemoveWithVolumes).assert_success();
    assert!(cluster.overview().units.keys().eq(["app-backups.service"]) && cluster.volumes().is_empty());
}

#[test]
fn global_service_stops_without_waiting_for_a_machine_that_is_down() {
    let cluster = TestCluster::new();
    cluster
        .run(&Command::Deploy(json!({"agent": {"image": "agent:1", "deploy": {"mode": "global"}}})))
        .assert_success();
    cluster.power_off("host-3");
    cluster.wait(Duration::from_secs(2));
    cluster.run(&Command::Stop(&[])).assert_success().assert_prints("host-3 sends no heartbeats");
    cluster.power_on("host-3");
    cluster.wait(Duration::from_secs(20));
    std::assert_matches!(cluster.containers()[..], []);
    cluster.run(&Command::Start(&[])).assert_success();
    assert_eq!(cluster.containers(), ["agent:1"; 3]);
}

#[test]
fn stop_can_shorten_the_grace_period_but_not_lengthen_it() {
    let cluster = cluster_after(&[FIRST]);
    cluster
        .run(&Command::StopWithin { seconds: 60 })
        .assert_failure()
        .assert_prints("`stop_grace_period: 60s`");
    FIRST.assert_runs_on(&cluster);
    let run = cluster.run(&Command::StopWithin { seconds: 1 });
    let is_deadline = |step: &&Step| matches!(step, Step::Write(request) if request.ends_with("within 1s"));
    assert_eq!(run.assert_success().steps.iter().filter(is_deadline).count(), 3);
}
