//! Deployments that change only a part of an application, and what they print and record.

use std::time::Duration;

use super::simulation::{Command, TestCluster};
use super::{FIRST, SECOND, Shop, cluster_after};

fn deploy_only(service: &'static str, shop: Shop) -> Command {
    Command::DeployService { services: shop.services(), service }
}

#[test]
fn named_service_changes_and_the_others_keep_their_versions() {
    let cluster = cluster_after(&[FIRST]);
    let run = cluster.run(&deploy_only("web", SECOND));
    run.assert_success()
        .assert_prints("image web:1 -> web:2")
        .assert_prints("the changes to db, migrate are not deployed");
    Shop { web: "web:2", ..FIRST }.assert_runs_on(&cluster);
    assert_eq!(cluster.history(), ["deploy: succeeded", "deploy web: succeeded"]);

    cluster.run(&SECOND.deploy()).assert_success().assert_prints("migrate has finished");
    cluster.wait(Duration::from_secs(5));
    SECOND.assert_runs_on(&cluster);
}

#[test]
fn named_service_needs_its_dependencies() {
    let run = TestCluster::new().run(&deploy_only("web", FIRST));
    run.assert_failure().assert_prints("`corediscover deploy migrate web`");
}

#[test]
fn web_is_deployed_and_rolled_back_while_the_machine_of_the_database_is_dead() {
    let cluster = cluster_after(&[FIRST]);
    cluster.power_off(cluster.home("db").unwrap());
    cluster.wait(Duration::from_mins(5));
    cluster
        .run(&Shop { web: "web:2", ..FIRST }.deploy())
        .assert_success()
        .assert_prints("db is left as it is");
    cluster.run(&deploy_only("web", Shop { web: "web:3", ..SECOND })).assert_success();
    cluster.run(&Command::Rollback(None)).assert_success().assert_prints("db is left as it is");
    assert_eq!(cluster.ps()[1..], ["web:2 healthy"; 2]);
    cluster.run(&SECOND.deploy()).assert_failure().assert_prints("its data is on");
}
