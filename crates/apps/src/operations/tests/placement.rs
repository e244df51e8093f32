//! The machines on which services land.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::simulation::{Command, MoveKind, TestCluster};

fn machines_of(cluster: &TestCluster, service: &str) -> BTreeSet<String> {
    let overview = cluster.overview();
    let units = overview.application_units().filter(|(name, _)| name.service == service);
    units.flat_map(|(_, unit)| unit.current().map(|(node, _)| node.clone())).collect()
}

fn reading(path: &str) -> Value {
    json!({"image": "web:1", "scale": 2, "volumes": [{"type": "bind", "source": path, "target": "/films", "read_only": true}]})
}

#[test]
fn replicas_with_their_own_volumes_spread() {
    let (cluster, volumes) = (TestCluster::new(), json!([{"type": "volume", "target": "/cache"}]));
    cluster
        .run(&Command::Deploy(json!({"web": {"image": "web:1", "scale": 3, "volumes": volumes}})))
        .assert_success();
    assert_eq!(machines_of(&cluster, "web").len(), 3);
}

#[test]
fn service_runs_where_its_path_is() {
    let cluster = TestCluster::new();
    cluster.put_data("host-3", "/srv/films");
    let run =
        cluster.run(&Command::Deploy(json!({"web": reading("/srv/films"), "other": reading("/srv/music")})));
    run.assert_success().assert_prints("no machine has content in /srv/music");
    cluster.run(&Command::Scale { service: "web", replicas: 3 }).assert_success();
    assert_eq!(machines_of(&cluster, "web"), ["host-3".to_owned()].into());
}

#[test]
fn application_that_stays_together_scales_rolls_back_and_moves_as_a_whole() {
    let cluster = TestCluster::new();
    let deploy = |web: &str| {
        let socket = json!({"type": "bind", "source": "/var/run/docker.sock", "target": "/s"});
        let db =
            json!({"image": "db:1", "volumes": [{"type": "volume", "source": "data", "target": "/data"}]});
        cluster.run(&Command::Deploy(
            json!({"db": db, "proxy": {"image": "proxy:1", "volumes": [socket]}, "web": {"image": web}}),
        ))
    };
    deploy("web:1").assert_success();
    deploy("web:crashes").assert_failure();
    assert_eq!(cluster.containers(), ["db:1", "proxy:1", "web:1"]);

    let target = if cluster.home("db") == Some("host-3") { "host-2" } else { "host-3" };
    cluster.run(&Command::Move { service: "proxy", kind: MoveKind::WithData(target) }).assert_success();
    for replicas in [0, 2] {
        cluster.run(&Command::Scale { service: "web", replicas }).assert_success();
    }
    for service in ["db", "proxy", "web"] {
        assert_eq!(machines_of(&cluster, service), [target.to_owned()].into(), "{service}");
    }
}

#[test]
fn build_is_for_the_architecture_of_the_machines() {
    let cluster = TestCluster::new();
    let run = cluster.run(&Command::Deploy(json!({"web": {"build": {}}})));
    run.assert_prints("this computer is arm64").assert_prints("the build for linux/amd64");
    let run = cluster.run(&Command::Deploy(json!({"web": {"build": {}, "platform": "linux/arm64"}})));
    run.assert_failure().assert_prints("it would be built for arm64, but the machines are amd64");
    assert!(!run.output.contains("building"), "{}", run.output);
}

#[test]
fn image_that_lacks_the_requested_platform_is_refused() {
    let cluster = TestCluster::new();
    let deploy =
        |platform| cluster.run(&Command::Deploy(json!({"web": {"image": "web:1", "platform": platform}})));
    deploy("linux/arm64").assert_failure().assert_prints("has got web:1 for amd64");
    deploy("linux/amd64").assert_success();
}

#[test]
fn changed_platform_of_a_deployed_image_is_reported() {
    let cluster = TestCluster::new();
    let deploy =
        |platform| cluster.run(&Command::Deploy(json!({"web": {"image": "web:1", "platform": platform}})));
    deploy("linux/amd64").assert_success();
    let unchanged = deploy("linux/amd64");
    assert!(!unchanged.output.contains("platform"), "{}", unchanged.output);
    deploy("linux/arm64")
        .assert_success()
        .assert_prints("asks for the platform linux/arm64, but keeps web:1");
}

#[test]
fn volume_name_that_compose_reads_as_a_drive_letter_is_explained() {
    // This is Compose's output for `d:/d` and `e:/e:ro`.
    for mount in [
        json!({"type": "volume", "target": "d:/d"}),
        json!({"type": "bind", "source": "e:/e", "target": "ro"}),
    ] {
        let deploy = Command::Deploy(json!({"web": {"image": "web:1", "volumes": [mount]}}));
        TestCluster::new()
            .run(&deploy)
            .assert_failure()
            .assert_prints("a volume name of at least two characters");
    }
}

#[test]
fn unreachable_machine_is_not_taken_for_one_that_lacks_a_path() {
    let cluster = TestCluster::new();
    cluster.put_data("host-1", "/srv/media");
    cluster.set_ssh("host-3", false);
    let mount = json!({"type": "bind", "source": "/srv/media", "target": "/media", "read_only": true});
    let run = cluster.run(&Command::Deploy(json!({"web": {"image": "web:1", "volumes": [mount]}})));
    run.assert_failure().assert_prints("web would not run on host-3, although that machine works");
    std::assert_matches!(cluster.containers()[..], []);
}
