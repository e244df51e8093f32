//! Data in files and directories of the machine.

use super::{IMAGE, exec, prepare};
use crate::deployments::project::{
    Project, WAITS_FOR_DATA, add_disk, container_of, inspect, until_reported, workloads,
};
use crate::deployments::{assert_has, boot};
use crate::host::Host as _;
use crate::machines::{Machine, Network};

#[test]
fn files_and_directories_are_neither_discarded_nor_shared_by_accident() {
    let network = Network::new(50);
    let machines = boot(&network, [1]);
    let (project, [machine]) = (prepare(&machines), &machines);
    pinned_unit_waits_for_its_disk(&project, machine);
    container_does_not_stay_on_the_root_disk(&project, machine);
    second_writer_needs_permission(&project, machine);
    writer_that_was_started_by_hand_is_stopped(&project, machine);
    uploads_are_copied_once(&project, machine);
    changed_file_is_kept(&project, machine);
}

/// Returns the container of the service `db`, whose name depends on whether the service is pinned.
fn container(project: &Project) -> String {
    container_of(&project.until_state("db", "healthy")[0])
}

fn pinned_unit_waits_for_its_disk(project: &Project, machine: &Machine) {
    add_disk(machine, "/mnt/disk");
    machine.shell("mkdir /mnt/disk/x");
    project.workstation.write(
        "keeper.service",
        &format!(
            "[Unit]\nAfter=docker.service\n[Service]\nRestart=always\nRestartSec=1\nExecStartPre=-docker rm -f keeper\n\
             ExecStart=docker run --rm --name keeper -v /mnt/disk/x:/data {IMAGE}\n[X-Fleet]\nPinned=true\n"
        ),
    );
    project.run("fleetctl start keeper");
    exec(machine, "keeper", "echo 42 >/data/row");
    // The executor may notice the missing disk first, and stop the container.
    machine.shell("umount /mnt/disk && { docker kill keeper || true; }");
    until_reported(machine, WAITS_FOR_DATA);
    assert_eq!((workloads(machine), machine.run(&["ls", "-A", "/mnt/disk"])), (Vec::new(), String::new()));
    machine.shell("mount /mnt/disk");
    assert_eq!(exec(machine, "keeper", "cat /data/row"), "42");
    project.run("fleetctl destroy keeper");
}

fn container_does_not_stay_on_the_root_disk(project: &Project, machine: &Machine) {
    const CONTAINER: &str = "app.disk.db.1";
    // Without its data, the container ignores SIGTERM, as an entry point does while it creates a database.
    project.deploy(&format!(
        "name: disk
services:
  db:
    image: {IMAGE}
    command: [sh, -c, '[ -e /data/row ] && trap exit TERM; sleep 1d & wait']
    stop_grace_period: 10m
    volumes: ['/mnt/disk/x:/data']"
    ));
    machine.shell(&format!("umount /mnt/disk && {{ docker kill {CONTAINER} || true; }}"));
    project.until_waiting_for_data("db");
    machine.shell(&format!("docker start {CONTAINER} && touch /mnt/disk/x/debris"));
    machine.until(&["docker", "ps", "--format", "{{.Names}}"], |names| !names.contains(CONTAINER));

    let accept = format!("corediscover app move --without-data db {}", machine.name);
    assert_has(&project.refusal(&accept), "which is not mounted");
    machine.shell(&format!("docker start {CONTAINER} && mount /mnt/disk"));
    project.until_state("db", "healthy");
    assert_eq!(exec(machine, CONTAINER, "cat /data/row"), "42");
    project.run("corediscover app rm");
}

fn second_writer_needs_permission(project: &Project, machine: &Machine) {
    let compose = |application: &str, image: &str, settings: &str| {
        format!(
            "name: {application}\nservices: {{db: {{image: '{image}', volumes: ['/srv/pg:/data'], {settings}}}}}"
        )
    };
    let other_image = "localhost/busybox:2";
    machine.run(&["docker", "tag", IMAGE, other_image]);
    project.deploy(&compose("prod", IMAGE, ""));
    exec(machine, "app.prod.db.1", "echo 42 >/data/row");

    project.write(&compose("staging", other_image, ""));
    let errors = project.refusal("corediscover deploy");
    assert_has(&errors, "/srv/pg");
    assert_has(&errors, "x-shared");
    assert_eq!(workloads(machine), ["app.prod.db.1"]);

    project.deploy(&compose("staging", other_image, "x-shared: [/srv/pg]"));
    assert_eq!(exec(machine, &container(project), "cat /data/row"), "42");
    project.run("corediscover app rm staging; corediscover app rm prod");
}

fn writer_that_was_started_by_hand_is_stopped(project: &Project, machine: &Machine) {
    const SEED: &str = "app.manual.seed.1";
    project.deploy(&format!(
        "name: manual
x-writer: &writer {{image: '{IMAGE}', init: true, volumes: ['/srv/manual:/data']}}
services:
  db: *writer
  seed: {{<<: *writer, command: [sh, -c, '[ ! -e /data/linger ] || exec sleep 1d']}}"
    ));
    project.until_state("seed", "finished");
    machine.shell(&format!("touch /srv/manual/linger && docker start {SEED}"));
    assert_eq!(inspect(machine, SEED, "State.Running"), "true");
    project.run("corediscover app restart db");
    assert_eq!(workloads(machine), ["app.manual.db.1"]);
    project.run("corediscover app rm");
}

/// Each `version` replaces the container.
fn compose(application: &str, volumes: &str, version: u8) -> String {
    format!(
        "name: {application}
services: {{db: {{image: '{IMAGE}', environment: {{VERSION: {version}}}, volumes: [{volumes}]}}}}"
    )
}

fn uploads_are_copied_once(project: &Project, machine: &Machine) {
    const READ: &str = "cat /site/pages/index /notes";
    const UPLOAD: &str = "corediscover deploy --upload ./site --upload ./notes";
    let write = |version| project.write(&compose("uploads", "'./site:/site', './notes:/notes'", version));
    write(1);
    project.run(&format!("mkdir -p site/pages; echo page >site/pages/index; echo note >notes; {UPLOAD}"));
    assert_eq!(exec(machine, &container(project), READ), "page\nnote");
    exec(machine, &container(project), "echo edited | tee /site/pages/index >/notes");

    project.run("echo local | tee site/pages/index site/pages/new >notes");
    for (version, command) in [(2, "corediscover deploy"), (3, UPLOAD)] {
        write(version);
        project.run(command);
        let found = exec(machine, &container(project), &format!("echo $VERSION; ls /site/pages; {READ}"));
        assert_eq!(found, format!("{version}\nindex\nedited\nedited"), "after `{command}`");
    }

    // An upload must not take the place of data that is only missing for a while.
    machine.shell("mv /var/lib/apps/uploads /var/lib/apps/away");
    assert_has(&project.refusal(UPLOAD), "bring the data back");
    machine.shell("test ! -e /var/lib/apps/uploads && mv /var/lib/apps/away /var/lib/apps/uploads");

    machine.run(&["ls", "/var/lib/apps/uploads"]);
    let listing = machine.try_run(&["runuser", "-u", "core", "--", "ls", "/var/lib/apps/uploads"]);
    assert_has(&String::from_utf8_lossy(&listing.stderr), "Permission denied");
    project.run("corediscover app rm --volumes");
}

fn changed_file_is_kept(project: &Project, machine: &Machine) {
    let write = |version| project.write(&compose("sqlite", "'./app.db:/app.db'", version));
    let read = || exec(machine, &container(project), "echo $VERSION; cat /app.db");
    write(1);
    project.run("echo schema >app.db; corediscover deploy");
    let first = container(project);
    exec(machine, &first, "echo row >>/app.db");
    machine.reboot();
    assert_eq!(read(), "1\nschema\nrow", "after a reboot");

    write(2);
    let process = inspect(machine, &first, "State.Pid");
    assert_has(&project.refusal("corediscover deploy"), "--data ./app.db");
    assert_eq!(inspect(machine, &first, "State.Pid"), process);
    project.run("corediscover deploy --data ./app.db");
    assert_eq!(read(), "2\nschema\nrow");
    write(3);
    project.run("corediscover deploy");
    assert_eq!(read(), "3\nschema\nrow");
}
