//! Replicas that finish, hang or crash late, and the images that they need.

use std::time::Duration;

use serde_json::{Value, json};

use super::simulation::{Command, TestCluster};
use super::{FIRST, SECOND, Shop, cluster_after};

const MINUTE: Duration = Duration::from_mins(1);

fn alarms(cluster: &TestCluster) -> Vec<String> {
    cluster.overview().alarms.into_iter().map(|alarm| alarm.message).collect()
}

#[test]
fn script_that_exits_with_status_0_has_finished_and_does_not_run_again() {
    let (cluster, deploy) =
        (TestCluster::new(), Command::Deploy(json!({"seed": {"image": "seed:finishes"}})));
    cluster.run(&deploy).assert_success().assert_prints("seed-1 has finished");
    cluster.wait(MINUTE);
    cluster.run(&deploy).assert_success().assert_prints("is up to date");
    assert_eq!(cluster.ps(), ["seed:finishes finished"]);
    assert_eq!(cluster.take_observations().started, ["seed:finishes"]);
    assert_eq!(alarms(&cluster), [""; 0]);
}

#[test]
fn public_service_that_exits_with_status_0_does_not_replace_a_working_one() {
    let web = |image| {
        Command::Deploy(
            json!({"web": {"image": image, "networks": {"default": null}, "x-routes": ["example.com"]}}),
        )
    };
    let cluster = TestCluster::new();
    cluster.run(&web("web:1")).assert_success();
    cluster.run(&web("web:finishes")).assert_failure();
    assert_eq!(cluster.ps(), ["web:1 healthy"]);
}

#[test]
fn hung_replicas_are_restarted_one_at_a_time() {
    let cluster = cluster_after(&[FIRST]);
    cluster.hang("web");
    let mut restarts = Vec::new();
    for second in 0..60 {
        cluster.wait(Duration::from_secs(1));
        restarts.extend(cluster.take_observations().started.iter().map(|_| second));
        assert!(!(3..10).contains(&second) || alarms(&cluster).len() == 2, "both replicas have an alarm");
    }
    assert!(matches!(restarts[..], [first, second] if second >= first + 3), "{restarts:?}");
    FIRST.assert_runs_on(&cluster);
}

#[test]
fn hung_database_is_restarted_only_if_it_opts_in() {
    for (opts_in, state) in [(Value::Null, "db:1 failed"), (true.into(), "db:1 healthy")] {
        let (cluster, volume) =
            (TestCluster::new(), json!({"type": "volume", "source": "data", "target": "/data"}));
        let services = json!({"db": {"image": "db:1", "volumes": [volume], "x-restart-unhealthy": opts_in}});
        cluster.run(&Command::Deploy(services)).assert_success();
        cluster.hang("db");
        cluster.wait(MINUTE);
        assert_eq!(cluster.ps(), [state]);
    }
}

#[test]
fn commands_name_a_hung_replica_that_they_have_not_touched_and_do_not_wait_for_it() {
    let cluster = cluster_after(&[FIRST]);
    cluster.hang("db");
    cluster.wait(Duration::from_secs(5));
    for command in [Command::Scale { service: "web", replicas: 3 }, Shop { web: "web:2", ..FIRST }.deploy()] {
        let run = cluster.run(&command);
        run.assert_success()
            .assert_prints("db-1: its healthcheck fails")
            .assert_prints("shop is not fully healthy");
    }
    cluster.hang("web");
    cluster.wait(Duration::from_secs(2));
    cluster.run(&Command::Scale { service: "web", replicas: 3 }).assert_success();
}

#[test]
fn update_that_crashes_within_the_monitored_time_is_undone() {
    let web = |image| {
        Command::Deploy(json!({"web": {"image": image, "deploy": {"update_config": {"monitor": "1m30s"}}}}))
    };
    let cluster = TestCluster::new();
    cluster.run(&web("web:1")).assert_success();
    cluster.run(&web("web:crashes-later")).assert_failure().assert_prints("shop runs revision 1 again.");
    assert_eq!(cluster.ps(), ["web:1 healthy"]);
    cluster.run(&web("web:2")).assert_success().assert_prints("as update_config.monitor requests");
}

#[test]
fn spare_machine_has_the_image_of_a_movable_service_until_no_revision_uses_it() {
    let cluster = cluster_after(&[FIRST, SECOND]);
    assert_eq!(["web", "db"].map(|repository| cluster.image_holders(repository)), [2, 1]);
    cluster.run(&Command::Remove).assert_success();
    assert_eq!(["web", "db"].map(|repository| cluster.image_holders(repository)), [0, 0]);
}

#[test]
fn repeated_deployment_restarts_a_global_service_only_if_no_copy_runs() {
    let cluster = TestCluster::new();
    let deploy = Command::Deploy(json!({"agent": {"image": "agent:1", "deploy": {"mode": "global"}}}));
    cluster.run(&deploy).assert_success();
    cluster.crash_on("host-2");
    cluster.wait(Duration::from_secs(5));
    cluster.take_observations();
    cluster
        .run(&deploy)
        .assert_failure()
        .assert_prints("host-2: ")
        .assert_prints("To restart only the failed copy");
    assert_eq!(cluster.take_observations().started, [""; 0]);

    cluster.crash_on("host-1");
    cluster.crash_on("host-3");
    cluster.wait(Duration::from_secs(5));
    cluster.run(&deploy).assert_success();
    assert_eq!(cluster.ps(), ["agent:1 healthy"; 3]);
}
