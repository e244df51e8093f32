//! Volumes that are pruned, deleted, redefined or left behind by a move.

use super::{IMAGE, exec, prepare};
use crate::deployments::project::{
    Project, VOLUME_HOLDER, WAITS_FOR_DATA, inspect, prune_without, until_held, until_reported, workloads,
};
use crate::deployments::{assert_has, boot, others};
use crate::host::Host as _;
use crate::machines::{Machine, Network};

/// The service `db` appends a line to `starts` in its volume at each start.
fn compose(application: &str, volume: &str) -> String {
    format!(
        "name: {application}
services:
  db:
    image: {IMAGE}
    init: true
    command: [sh, -c, 'echo start >>/data/starts; exec sleep 1d']
    volumes: ['data:/data']
volumes: {{data: {{{volume}}}}}"
    )
}

#[test]
fn services_never_start_on_an_empty_or_stale_volume() {
    let network = Network::new(49);
    let machines = boot(&network, [1, 2]);
    let project = prepare(&machines);
    project.deploy(&compose("kept", ""));
    let home = project.home("db", &machines);
    exec(home, "app.kept.db.1", "echo 42 >/data/row");
    volume_without_replicas_survives_a_prune(&project, home);
    deleted_volume_makes_the_service_wait(&project, home);
    changed_driver_options_are_refused(&project, &machines);
    restored_unit_does_not_start_on_a_stale_copy(&project, &machines);
}

fn volume_without_replicas_survives_a_prune(project: &Project, home: &Machine) {
    until_held(home, "kept_data");
    let id = inspect(home, "app.kept.db.1", "Id");
    project.run("corediscover app scale db=0");
    prune_without(home, &id);
    project.run("corediscover app scale db=1");
    assert_eq!(exec(home, "app.kept.db.1", "cat /data/row"), "42");
}

fn deleted_volume_makes_the_service_wait(project: &Project, home: &Machine) {
    // Both containers return by themselves, so this may take several attempts.
    let delete = format!("docker rm --force app.kept.db.1 {VOLUME_HOLDER}; docker volume rm kept_data");
    home.shell_until(&delete, &|_| true);
    project.until_waiting_for_data("db");
    until_reported(home, WAITS_FOR_DATA);
    home.shell("test ! -e /var/lib/docker/volumes/kept_data/_data/starts");

    project.run(&format!("corediscover app move --without-data db {}", home.name));
    project.until_state("db", "healthy");
    home.until(&["docker", "exec", "app.kept.db.1", "sh", "-c", "ls -A /data"], |files| files == "starts");
    project.run("corediscover app rm --volumes");
    assert!(!home.run(&["docker", "volume", "ls"]).contains("kept_data"), "no container holds it any more");
}

fn changed_driver_options_are_refused(project: &Project, machines: &[Machine]) {
    for machine in machines {
        machine.shell("mkdir /srv/1 /srv/2");
    }
    let with_device =
        |device: &str| compose("options", &format!("driver_opts: {{type: none, o: bind, device: {device}}}"));
    project.deploy(&with_device("/srv/1"));
    let home = project.home("db", machines);
    let process = inspect(home, "app.options.db.1", "State.Pid");
    project.write(&with_device("/srv/2"));
    assert_has(&project.refusal("corediscover deploy"), "options_data");
    assert_eq!(inspect(home, "app.options.db.1", "State.Pid"), process);
    assert_eq!(home.run(&["ls", "-A", "/srv/2"]), "");
    project.run("corediscover app rm");
}

fn restored_unit_does_not_start_on_a_stale_copy(project: &Project, machines: &[Machine]) {
    const CONTAINER: &str = "app.moved.db.1";
    const STARTS: &str = "/var/lib/docker/volumes/moved_data/_data/starts";
    project.deploy(&compose("moved", ""));
    let old = project.home("db", machines);
    let new = others(machines, old)[0];
    let starts = old.until(&["cat", STARTS], |starts| !starts.is_empty());
    old.shell("corediscover snapshot save /root/before-the-move.snap");
    project.run(&format!("corediscover app move db {}", new.name));
    assert_eq!(exec(new, CONTAINER, "echo 42 >/data/row; hostname"), "moved-db-1");
    project.run("corediscover app rm");

    let restored =
        old.try_run(&["corediscover", "snapshot", "restore", "-only-units", "/root/before-the-move.snap"]);
    assert_has(&String::from_utf8_lossy(&restored.stderr), &format!("its data has moved to {}", new.name));
    project.run("corediscover deploy");
    assert_eq!(exec(new, CONTAINER, "cat /data/row"), "42");
    assert_eq!((workloads(old), old.run(&["cat", STARTS])), (Vec::new(), starts));
}
