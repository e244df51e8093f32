//! Tests of commands that run to their end.

use super::simulation::{Command, Step, TestCluster};
use super::{BROKEN, FIRST, SECOND, Shop, cluster_after};

#[test]
fn first_deployment_starts_services_in_the_order_of_their_dependencies() {
    let cluster = TestCluster::new();
    cluster.run(&FIRST.deploy()).assert_success().assert_prints("shop is healthy, at revision 1.");
    FIRST.assert_runs_on(&cluster);
    assert_eq!(cluster.take_observations().started, ["db:1", "migrate:1", "web:1", "web:1"]);
    assert_eq!(cluster.history(), ["deploy: succeeded"]);
}

#[test]
fn same_commands_give_the_same_units_on_the_same_machines() {
    let [one, other] = [(); 2].map(|()| cluster_after(&[FIRST, SECOND]));
    assert_eq!(one.overview().units, other.overview().units);
}

#[test]
fn unchanged_deployment_writes_nothing() {
    let cluster = cluster_after(&[FIRST]);
    let run = cluster.run(&FIRST.deploy());
    run.assert_success().assert_prints("shop is up to date, at revision 1.");
    assert!(!run.steps.iter().any(Step::is_write), "{:?}", run.steps);
}

#[test]
fn update_keeps_all_web_servers_available_and_the_database_on_its_volume() {
    let cluster = cluster_after(&[FIRST]);
    let volumes = cluster.volumes();
    cluster.run(&SECOND.deploy()).assert_success();
    SECOND.assert_runs_on(&cluster);
    let observations = cluster.take_observations();
    assert_eq!(observations.started, ["db:2", "migrate:2", "web:2", "web:2"]);
    assert_eq!(observations.fewest_serving["web"], 2);
    assert_eq!(cluster.volumes(), volumes);
}

#[test]
fn missing_image_is_reported_before_anything_changes() {
    let cluster = cluster_after(&[FIRST]);
    let units = cluster.overview().units;
    let run = cluster.run(&Shop { web: "web:missing", ..SECOND }.deploy());
    run.assert_failure().assert_prints("nothing was changed").assert_prints("cannot pull web:missing");
    assert_eq!(cluster.overview().units, units);
    std::assert_matches!(cluster.take_observations().started[..], []);
    assert_eq!(cluster.history(), ["deploy: succeeded"]);
    FIRST.assert_runs_on(&cluster);
}

#[test]
fn crashing_update_is_undone_and_its_log_is_printed() {
    let cluster = cluster_after(&[FIRST]);
    let run = cluster.run(&BROKEN.deploy());
    run.assert_failure().assert_prints("| this is web:crashes").assert_prints("shop runs revision 1 again.");
    FIRST.assert_runs_on(&cluster);
    assert_eq!(cluster.take_observations().fewest_serving["web"], 2);
    assert_eq!(cluster.history(), ["deploy: succeeded", "deploy: rolled back"]);
}

#[test]
fn update_whose_healthcheck_fails_is_undone() {
    let cluster = cluster_after(&[FIRST]);
    let run = cluster.run(&Shop { web: "web:unhealthy", ..FIRST }.deploy());
    run.assert_failure().assert_prints("its healthcheck fails");
    FIRST.assert_runs_on(&cluster);
    assert_eq!(cluster.take_observations().fewest_serving["web"], 2);
}

#[test]
fn failed_job_keeps_its_dependents_from_being_updated() {
    let cluster = cluster_after(&[FIRST]);
    cluster.run(&Shop { migrate: "migrate:crashes", web: "web:2", ..FIRST }.deploy()).assert_failure();
    FIRST.assert_runs_on(&cluster);
    assert_eq!(cluster.take_observations().started, ["migrate:crashes"]);
}

#[test]
fn failed_update_does_not_downgrade_a_database_without_backups() {
    let cluster = TestCluster::new();
    cluster.run(&FIRST.deploy_without_backups()).assert_success();
    let run = cluster.run(&Shop { db: "db:2", ..BROKEN }.deploy_without_backups());
    run.assert_failure().assert_prints("the new version of db stays");
    Shop { db: "db:2", ..FIRST }.assert_runs_on(&cluster);
}

#[test]
fn rollback_restores_the_previous_revision_without_running_its_job() {
    let cluster = cluster_after(&[FIRST, SECOND]);
    cluster.run(&Command::Rollback(None)).assert_success();
    FIRST.assert_runs_on(&cluster);
    let observations = cluster.take_observations();
    assert_eq!(observations.started, ["db:1", "web:1", "web:1"]);
    assert_eq!(observations.fewest_serving["web"], 2);
    assert_eq!(cluster.history(), ["deploy: succeeded", "deploy: succeeded", "rollback 1: succeeded"]);
}

#[test]
fn scaling_adds_and_removes_replicas_without_restarting_the_others() {
    let cluster = cluster_after(&[FIRST]);
    cluster.run(&Command::Scale { service: "web", replicas: 3 }).assert_success();
    assert_eq!(cluster.containers(), ["db:1", "web:1", "web:1", "web:1"]);
    cluster.run(&Command::Scale { service: "web", replicas: 1 }).assert_success();
    assert_eq!(cluster.containers(), ["db:1", "web:1"]);
    assert_eq!(cluster.take_observations().started, ["web:1"]);
}

#[test]
fn database_cannot_be_scaled_to_two_writers() {
    let cluster = cluster_after(&[FIRST]);
    let run = cluster.run(&Command::Scale { service: "db", replicas: 2 });
    run.assert_failure().assert_prints("its replicas would write to the same files");
    FIRST.assert_runs_on(&cluster);
}

#[test]
fn restart_stops_one_replica_at_a_time() {
    let cluster = cluster_after(&[FIRST]);
    cluster.run(&Command::Restart { service: "web" }).assert_success();
    FIRST.assert_runs_on(&cluster);
    let observations = cluster.take_observations();
    assert_eq!(observations.started, ["web:1", "web:1"]);
    assert!(observations.fewest_serving["web"] >= 1);
}

#[test]
fn stand_in_serves_while_the_only_replica_restarts() {
    let cluster = cluster_after(&[FIRST]);
    cluster.run(&Command::Scale { service: "web", replicas: 1 }).assert_success();
    cluster.take_observations();
    cluster.run(&Command::Restart { service: "web" }).assert_success();
    assert_eq!(cluster.containers(), ["db:1", "web:1"]);
    let observations = cluster.take_observations();
    assert_eq!(observations.started, ["web:1", "web:1"]);
    assert_eq!(observations.fewest_serving["web"], 1);
}

#[test]
fn database_restarts_without_a_stand_in() {
    let cluster = cluster_after(&[FIRST]);
    cluster.run(&Command::Restart { service: "db" }).assert_success();
    FIRST.assert_runs_on(&cluster);
    assert_eq!(cluster.take_observations().started, ["db:1"]);
}

#[test]
fn removal_keeps_the_volume_for_the_next_deployment() {
    let cluster = cluster_after(&[FIRST]);
    let volumes = cluster.volumes();
    cluster.run(&Command::Remove).assert_success().assert_prints("keeping docker volume shop_data");
    std::assert_matches!(cluster.containers()[..], []);
    assert_eq!(cluster.volumes(), volumes);
    cluster.run(&SECOND.deploy()).assert_success();
    SECOND.assert_runs_on(&cluster);
}

#[test]
fn removal_with_volumes_leaves_nothing() {
    let cluster = cluster_after(&[FIRST]);
    cluster.run(&Command::RemoveWithVolumes).assert_success();
    std::assert_matches!(cluster.containers()[..], []);
    std::assert_matches!(cluster.volumes()[..], []);
    assert_eq!(Vec::from_iter(cluster.overview().units.into_keys()), ["app-backups.service"]);
    cluster.run(&Command::Remove).assert_failure().assert_prints("the cluster has no application shop");
}
