//! The commands for an application with a scheduled job. The simulated timers never elapse.

use std::time::Duration;

use serde_json::{Value, json};

use super::simulation::{Command, TestCluster};

const UNIT: &str = "app.shop.report@cron-1.service";

/// Without a schedule, `report` is an ordinary service.
fn shop(report: &str, schedule: Option<&str>, web: &str) -> Command {
    let service = |image: &str| -> Value { json!({"image": image, "networks": {"default": null}}) };
    let mut services = json!({"report": service(report), "web": service(web)});
    services["report"]["x-schedule"] = json!(schedule);
    Command::Deploy(services)
}

fn deployed() -> TestCluster {
    let cluster = TestCluster::new();
    let run = cluster.run(&shop("report:1", Some("@daily"), "web:1"));
    run.assert_success().assert_prints("report is scheduled on host-").assert_prints("00:00 UTC");
    cluster
}

#[test]
fn no_command_runs_the_job_and_it_is_not_an_unready_replica() {
    let cluster = deployed();
    let update = cluster.run(&shop("report:2", Some("0 3 * * *"), "web:1"));
    update.assert_success().assert_prints("schedule \"@daily\" -> \"0 3 * * *\"");
    for (command, wanted) in [
        (Command::Restart { service: "report" }, "report:2 scheduled"),
        (Command::Rollback(None), "report:1 scheduled"),
        (Command::Stop(&["report"]), "report:1 stopped"),
        (Command::Start(&[]), "report:1 scheduled"),
        (Command::Scale { service: "report", replicas: 0 }, "web:1 healthy"),
        (Command::Scale { service: "report", replicas: 1 }, "report:1 scheduled"),
    ] {
        cluster.run(&command).assert_success();
        assert_eq!(cluster.ps()[0], wanted, "{command:?}");
        assert_eq!(cluster.overview().alarms, [], "{command:?}");
    }
    assert_eq!(cluster.take_observations().started, ["web:1"]);
    assert_eq!(cluster.overview().applications()["shop"]["report"].total, 0);
    assert!(cluster.history().iter().all(|row| !row.starts_with("found")), "{:?}", cluster.history());
    cluster
        .run(&Command::Scale { service: "report", replicas: 2 })
        .assert_failure()
        .assert_prints("runs once");
    cluster.run(&Command::Remove).assert_success();
    assert!(cluster.overview().units.is_empty());
}

#[test]
fn failed_deployment_also_rolls_back_a_job_without_data() {
    let cluster = deployed();
    let run = cluster.run(&shop("report:2", Some("@hourly"), "web:crashes"));
    run.assert_failure().assert_prints("shop runs revision 1 again");
    assert_eq!(cluster.ps(), ["report:1 scheduled", "web:1 healthy"]);
}

#[test]
fn job_can_become_a_service_and_a_job_again() {
    let cluster = deployed();
    cluster.run(&shop("report:1", None, "web:1")).assert_success();
    assert_eq!(cluster.ps(), ["report:1 healthy", "web:1 healthy"]);
    cluster.run(&Command::Rollback(None)).assert_success();
    assert_eq!(cluster.ps(), ["report:1 scheduled", "web:1 healthy"]);
    assert_eq!(cluster.containers(), ["web:1"]);
}

#[test]
fn job_without_data_is_exclusive_and_leaves_a_dead_machine() {
    let cluster = deployed();
    let nodes = || cluster.overview().units[UNIT].copies.keys().cloned().collect::<Vec<_>>();
    let before = nodes();
    assert!(cluster.overview().units[UNIT].exclusive);
    cluster.power_off(&before[0]);
    cluster.wait(Duration::from_mins(2));
    assert_ne!(nodes(), before);
    assert_eq!(cluster.ps()[0], "report:1 scheduled");
}
