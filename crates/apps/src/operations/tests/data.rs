//! The commands' refusals and messages about data. The model test checks that the data itself is safe.

use std::time::Duration;

use serde_json::{Value, json};

use super::simulation::{Command, MoveKind, Terminal, TestCluster};
use super::{BROKEN, FIRST, SECOND, cluster_after};

const SETTLING_TIME: Duration = Duration::from_secs(20);

fn database(kind: &str, sources: &[&str]) -> Value {
    let mounts = sources
        .iter()
        .enumerate()
        .map(|(at, source)| json!({"type": kind, "source": source, "target": format!("/{at}")}));
    json!({"image": "db:1", "volumes": mounts.collect::<Vec<_>>()})
}

/// A service with writable paths that can run only on `host-1`.
fn on_first_machine(image: &str, paths: &[&str]) -> Value {
    let mut service = database("bind", paths);
    service["image"] = image.into();
    service["deploy"] = json!({"placement": {"constraints": ["node.hostname==host-1"]}});
    service
}

fn other_node(cluster: &TestCluster) -> &'static str {
    if cluster.home("db") == Some("host-3") { "host-2" } else { "host-3" }
}

#[test]
fn service_whose_volume_has_vanished_waits_until_the_operator_accepts_that() {
    let cluster = cluster_after(&[FIRST]);
    let home = cluster.home("db").unwrap();
    cluster.lose_volumes(home);
    cluster.wait(SETTLING_TIME);
    assert_eq!(cluster.ps()[0], "db:1 waiting");
    let alarm = cluster.overview().alarms.remove(0);
    assert!(
        alarm.cause.contains(&format!("`corediscover app -p shop move --without-data db {home}`")),
        "{alarm:?}"
    );
    cluster.run(&SECOND.deploy()).assert_failure().assert_prints("docker volume shop_data does not exist");

    cluster.accept_loss(&["shop_data"], &[home]);
    let run = cluster.run(&Command::Move { service: "db", kind: MoveKind::WithoutData(home) });
    run.assert_success().assert_prints("has no data in docker volume shop_data, so it starts empty");
    FIRST.assert_runs_on(&cluster);
}

#[test]
fn service_starts_by_itself_when_its_disk_is_back() {
    let cluster = TestCluster::new();
    cluster.run(&Command::Deploy(json!({"db": database("bind", &["/mnt/disk/pg"])}))).assert_success();
    for (has_disk, state) in [(false, "db:1 waiting"), (true, "db:1 healthy")] {
        cluster.reboot(cluster.home("db").unwrap(), has_disk);
        cluster.wait(SETTLING_TIME);
        assert_eq!(cluster.ps(), [state]);
    }
}

#[test]
fn second_application_writes_to_a_path_only_if_it_declares_the_path_shared() {
    let (cluster, mut db) = (TestCluster::new(), database("bind", &["/srv/pg"]));
    cluster.run(&Command::Deploy(json!({"db": db}))).assert_success();
    let staging = |db: &Value| {
        Terminal::new(&cluster).for_application("staging").run(&Command::Deploy(json!({"db": db})))
    };
    db["image"] = "db:2".into();
    staging(&db).assert_failure().assert_prints("the service db of shop already writes to /srv/pg");
    // Without a replica, the test's own rule against second writers stays out of the way.
    (db["x-shared"], db["scale"]) = (json!(["/srv/pg"]), 0.into());
    staging(&db).assert_success();
}

#[test]
fn only_another_program_may_write_below_the_path_of_an_application() {
    let cluster = TestCluster::new();
    cluster.run(&Command::Deploy(json!({"db": on_first_machine("db:1", &["/srv/pg"])}))).assert_success();
    let staging = |image: &str| {
        let services = json!({"db": on_first_machine(image, &["/srv/pg/17"])});
        Terminal::new(&cluster).for_application("staging").run(&Command::Deploy(services))
    };
    staging("db:2").assert_failure().assert_prints("the service db of shop already writes to /srv/pg/17");
    staging("web:1").assert_success();
}

#[test]
fn move_is_refused_while_the_source_waits_for_its_data() {
    let cluster = cluster_after(&[FIRST]);
    let (home, target) = (cluster.home("db").unwrap(), other_node(&cluster));
    cluster.lose_volumes(home);
    cluster.wait(SETTLING_TIME);
    let run = cluster.run(&Command::Move { service: "db", kind: MoveKind::WithData(target) });
    run.assert_failure().assert_prints(&format!("{home} does not have the data of"));
    assert_eq!(cluster.home("db"), Some(home));
}

#[test]
fn move_is_refused_while_a_path_inside_the_moved_directory_is_missing() {
    let cluster = TestCluster::new();
    let services =
        json!({"db": database("bind", &["/srv/shop/pg"]), "backup": database("bind", &["/srv/shop"])});
    cluster.run(&Command::Deploy(services)).assert_success();
    let (home, target) = (cluster.home("db").unwrap(), other_node(&cluster));
    cluster.lose_path(home, "/srv/shop/pg");
    cluster.wait(SETTLING_TIME);
    let run = cluster.run(&Command::Move { service: "db", kind: MoveKind::WithData(target) });
    run.assert_failure().assert_prints("/srv/shop/pg does not exist");
}

#[test]
fn removed_application_does_not_return_on_other_files_at_its_path() {
    let (cluster, deploy) =
        (TestCluster::new(), Command::Deploy(json!({"db": database("bind", &["/srv/pg"])})));
    cluster.run(&deploy).assert_success();
    let home = cluster.home("db").unwrap();
    cluster.run(&Command::RemoveWithVolumes).assert_success();
    cluster.replace_path(home, "/srv/pg");
    cluster
        .run(&deploy)
        .assert_failure()
        .assert_prints("/srv/pg is not the data with which the unit last ran");
}

#[test]
fn move_without_data_leaves_the_copy_that_another_application_reads() {
    let cluster = TestCluster::new();
    cluster.put_data("host-1", "/srv/pg");
    cluster.run(&Command::Deploy(json!({"db": database("bind", &["/srv/pg"])}))).assert_success();
    let mut reader = on_first_machine("web:1", &["/srv/pg", "/srv/reports"]);
    reader["volumes"][0]["read_only"] = true.into();
    let reports = |command: Command| Terminal::new(&cluster).for_application("reports").run(&command);
    reports(Command::Deploy(json!({"reader": reader}))).assert_success();

    cluster.accept_loss(&["/srv/pg"], &["host-2"]);
    let run = cluster.run(&Command::Move { service: "db", kind: MoveKind::WithoutData("host-2") });
    run.assert_success()
        .assert_prints("app.reports.reader@1.service stays on host-1, and keeps the copy of /srv/pg");
    reports(Command::Restart { service: "reader" }).assert_success();
}

#[test]
fn restored_unit_does_not_start_on_the_copy_that_a_move_has_left() {
    let cluster = cluster_after(&[FIRST]);
    let (snapshot, target) = (cluster.snapshot(), other_node(&cluster));
    cluster.run(&Command::Move { service: "db", kind: MoveKind::WithData(target) }).assert_success();
    cluster.run(&Command::Remove).assert_success();
    let skipped = cluster.restore_units(&snapshot);
    assert!(
        skipped.iter().any(|reason| reason.contains(&format!("its data has moved to {target}"))),
        "{skipped:?}"
    );
    cluster.run(&FIRST.deploy()).assert_success();
    assert_eq!(cluster.home("db"), Some(target));
}

#[test]
fn move_without_data_takes_along_the_services_that_share_the_volume() {
    let (cluster, db) = (TestCluster::new(), database("volume", &["data"]));
    cluster.run(&Command::Deploy(json!({"db": db, "worker": db}))).assert_success();
    let target = other_node(&cluster);
    cluster.accept_loss(&["shop_data"], &[target]);
    cluster.run(&Command::Move { service: "db", kind: MoveKind::WithoutData(target) }).assert_success();
    assert_eq!(cluster.home("worker"), Some(target));
}

#[test]
fn replacing_every_service_of_a_project_without_a_name_needs_a_confirmation() {
    let (cluster, services) = (cluster_after(&[FIRST]), json!({"wiki": database("volume", &["data"])}));
    cluster.run(&Command::Deploy(services.clone())).assert_failure().assert_prints("give it its own `name:`");
    FIRST.assert_runs_on(&cluster);
    cluster.run(&Command::DeployConfirmed { services, without_data: None }).assert_success();
}

#[test]
fn project_that_only_has_the_same_database_needs_a_confirmation_but_a_rename_does_not() {
    let (cluster, db) = (TestCluster::new(), database("volume", &["data"]));
    let deploy =
        |name: &str, image: &str| cluster.run(&Command::Deploy(json!({"db": db, name: {"image": image}})));
    deploy("blog", "blog:1").assert_success();
    deploy("wiki", "wiki:1").assert_failure().assert_prints("give it its own `name:`");
    assert_eq!(cluster.containers(), ["blog:1", "db:1"]);
    deploy("site", "blog:2").assert_success();
}

#[test]
fn commands_start_from_what_runs_after_the_record_was_deleted_or_restored() {
    let cluster = cluster_after(&[FIRST]);
    let snapshot = cluster.snapshot();
    cluster.run(&SECOND.deploy()).assert_success();
    cluster.restore(&snapshot);
    cluster.run(&Command::Scale { service: "web", replicas: 3 }).assert_success();
    assert_eq!(cluster.containers(), ["db:2", "web:2", "web:2", "web:2"]);
    cluster.delete_record();
    cluster.run(&super::Shop { db: "db:2", ..BROKEN }.deploy()).assert_failure();
    assert_eq!(cluster.containers(), ["db:2", "web:2", "web:2", "web:2"]);
}

#[test]
fn plan_names_the_volume_that_a_rename_leaves_behind() {
    let cluster = TestCluster::new();
    cluster.run(&Command::Deploy(json!({"db": database("volume", &["data"])}))).assert_success();
    let home = cluster.home("db").unwrap();
    let run = cluster.run(&Command::Deploy(json!({"db": database("volume", &["other"])})));
    run.assert_prints(&format!(
        "It stays on {home}. To keep using it, mount a volume that has `name: shop_data`"
    ));
}

#[test]
fn changed_driver_options_are_refused() {
    let run = cluster_after(&[FIRST]).run(&Command::Deploy(json!({"db": database("volume", &["bound"])})));
    run.assert_failure().assert_prints("has the volume shop_data with another driver or other `driver_opts`");
}

#[test]
fn paths_with_data_on_different_machines_are_refused() {
    let cluster = TestCluster::new();
    cluster.put_data("host-1", "/srv/a");
    cluster.put_data("host-3", "/srv/b");
    let run = cluster.run(&Command::Deploy(json!({"db": database("bind", &["/srv/a", "/srv/b"])})));
    run.assert_failure().assert_prints("/srv/b is on host-3, where the service cannot run");
}

#[test]
fn new_data_gets_no_machine_while_a_live_one_cannot_be_searched() {
    let cluster = TestCluster::new();
    cluster.set_ssh("host-2", false);
    cluster
        .run(&FIRST.deploy())
        .assert_failure()
        .assert_prints("host-2 may already have docker volume shop_data");
}

#[test]
fn hints_for_an_outdated_copy_name_the_machine_with_the_current_data() {
    let cluster = cluster_after(&[FIRST]);
    let (home, target) = (cluster.home("db").unwrap(), other_node(&cluster));
    cluster.run(&Command::Move { service: "db", kind: MoveKind::WithData(target) }).assert_success();
    cluster.pin_all_to(home);
    cluster.wait(SETTLING_TIME);
    let failure = |command: Command| cluster.run(&command).assert_failure().output.clone();
    for output in [
        cluster.troubles(),
        cluster.overview().alarms.remove(0).cause,
        failure(SECOND.deploy()),
        failure(Command::Restart { service: "db" }),
        failure(Command::Move { service: "db", kind: MoveKind::WithData(target) }),
    ] {
        assert!(
            output.contains(&format!("`corediscover app -p shop move --without-data db {target}`")),
            "{output}"
        );
        assert_eq!(output.matches("--without-data db").count(), 1, "{output}");
    }
    // The cluster's oracle panics if the database starts on the old copy.
    cluster.run(&Command::Move { service: "db", kind: MoveKind::WithoutData(target) }).assert_success();
    assert_eq!(cluster.ps()[0], "db:1 healthy");
}

#[test]
fn alarm_for_a_lost_machine_offers_the_move_that_starts_a_service_without_backups_elsewhere() {
    let cluster = TestCluster::new();
    cluster.run(&FIRST.deploy_without_backups()).assert_success();
    let (home, target) = (cluster.home("db").unwrap(), other_node(&cluster));
    cluster.power_off(home);
    cluster.wait(Duration::from_mins(10));
    let alarms = format!("{:?}", cluster.overview().alarms);
    assert!(alarms.contains("`corediscover app -p shop move --without-data db HOST`"), "{alarms}");
    assert!(!alarms.contains("unpin"), "{alarms}");
    cluster.accept_loss(&["shop_data"], &[target]);
    cluster.run(&Command::Move { service: "db", kind: MoveKind::WithoutData(target) }).assert_success();
    assert_eq!(cluster.ps()[0], "db:1 healthy");
}

#[test]
fn removal_warns_that_compose_would_start_on_the_copy_that_a_move_has_left() {
    let cluster = cluster_after(&[FIRST]);
    let unmoved = cluster.fork().run(&Command::Remove);
    assert!(!unmoved.assert_success().output.contains("warning"), "{}", unmoved.output);
    let (home, target) = (cluster.home("db").unwrap(), other_node(&cluster));
    cluster.run(&Command::Move { service: "db", kind: MoveKind::WithData(target) }).assert_success();
    cluster.run(&Command::Remove).assert_success().assert_prints(&format!(
        "shop_data is on {target}, so `docker compose up` on {home} would start on an outdated copy"
    ));
}

#[test]
fn deployment_without_data_warns_that_the_service_waits_for_an_unmounted_disk() {
    let (cluster, services) = (TestCluster::new(), json!({"db": database("bind", &["/mnt/disk/pg"])}));
    cluster.run(&Command::Deploy(services.clone())).assert_success();
    let home = cluster.home("db").unwrap();
    cluster.reboot(home, false);
    cluster.replace_path(home, "/mnt/disk/pg");
    cluster.wait(SETTLING_TIME);
    let run = cluster.run(&Command::DeployConfirmed { services, without_data: Some("db") });
    run.assert_failure().assert_prints("which is not mounted, so the service waits. Mount the disk");
    assert!(!run.output.contains("is used from now on"), "{}", run.output);
}
