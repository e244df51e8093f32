//! Data that no key of a file names is kept too, and idle data costs nothing.

use serde_json::Value;

use crate::deployments::postgres::database::{IMAGE, import_image};
use crate::deployments::project::{Project, container_of, field_has, inspect, until_reported};
use crate::deployments::{assert_has, boot, others};
use crate::host::Host as _;
use crate::machines::{Machine, Network, TIMEOUT};
use crate::wait::eventually;

fn compose(version: u32) -> String {
    format!(
        "name: shop
x-idle: &idle {{image: '{IMAGE}', init: true, command: [sleep, 1d], environment: {{VERSION: {version}}}}}
services:
  idle: {{<<: *idle, volumes: ['data:/data'], x-backup: {{every: 10s, pause: 1m}}}}
  sqlite: {{<<: *idle, volumes: ['./app.db:/app.db']}}
  notes: {{<<: *idle, volumes: ['./notes.txt:/notes.txt']}}
  report: {{<<: *idle, volumes: ['reports:/reports'], command: [sh, -c, 'echo run >>/reports/log'], x-schedule: '@yearly'}}
volumes: {{data: {{}}, reports: {{}}}}
"
    )
}

#[test]
fn unlisted_data_stays_with_its_service_and_idle_data_needs_no_backup() {
    let network = Network::new(135);
    let machines = boot(&network, [1, 3]);
    machines.iter().for_each(import_image);
    let project = Project::new(&machines);
    project.form_cluster();
    project.run(r"printf 'SQLite format 3\0rows\n' >app.db && echo first >notes.txt");
    project.deploy(&compose(1));
    idle_data_gets_no_new_backup(&project, project.home("idle", &machines));
    docker_stop_keeps_a_service_with_data_stopped(&project, project.home("idle", &machines));
    changed_files_survive_a_drain(&project, &machines);
    unit_with_a_volume_is_pinned(&project);
    data_of_a_scheduled_job_is_restored(&project, project.home("report", &machines));
    move_is_refused_while_a_command_uses_the_data(&project, &machines);

    project.run("corediscover app exec idle sh -c 'echo 2 >/data/file'");
    project.write(&compose(2));
    project.run("corediscover deploy --data ./notes.txt");
    assert_eq!(project.run("corediscover app exec notes busybox cat /notes.txt"), "first\nmore\n");
    let home = project.home("idle", &machines);
    assert_has(&inspect(home, "app.shop.idle.1", "HostConfig.LogConfig"), "max-size:20m");
    home.shell_until("corediscover status --json || true", &|status| {
        status.contains(r#""IsBeforeUpdate": true"#)
    });
}

fn idle_data_gets_no_new_backup(project: &Project, home: &Machine) {
    let ids = || {
        Vec::from_iter(
            project.backups().into_iter().filter(|row| row["service"] == "idle").map(|row| row["id"].clone()),
        )
    };
    project.run("corediscover app exec idle sh -c 'echo 1 >/data/file'");
    // A file that was changed shortly before a capture is copied once more.
    let settled = eventually(TIMEOUT, "an attempt finds the data unchanged", || {
        let before = ids();
        let status: String = home.shell("corediscover status --json || true").split_whitespace().collect();
        let is_confirmed = |id: &Value| status.contains(&format!(r#""UnchangedSince":{id}"#));
        (before.iter().any(is_confirmed) && before == ids()).then_some(before)
    });
    project.run("corediscover app exec idle sh -c 'echo changed >/data/file'");
    eventually(TIMEOUT, "a change is backed up", || (ids() != settled).then_some(()));
}

fn docker_stop_keeps_a_service_with_data_stopped(project: &Project, home: &Machine) {
    let container = container_of(&project.replicas("idle")[0]);
    home.run(&["docker", "stop", &container]);
    project.until("idle", |row| field_has(row, "reason", "waits for `docker start`"));
    until_reported(home, "app.shop.idle@1.service");
    home.shell("! corediscover status");
    assert_eq!(inspect(home, &container, "State.Running"), "false");
    home.run(&["docker", "start", &container]);
    let process = inspect(home, &container, "State.Pid");
    project.until_state("idle", "healthy");
    assert_eq!(inspect(home, &container, "State.Pid"), process, "the started container is not restarted");
    home.shell_until("corediscover status", &|_| true);
}

fn changed_files_survive_a_drain(project: &Project, machines: &[Machine]) {
    project.run("corediscover app exec sqlite sh -c 'echo more >>/app.db' && corediscover app backup sqlite");
    project.run("corediscover app exec notes sh -c 'echo more >>/notes.txt'");
    let home = project.home("notes", machines);
    until_reported(home, "has changed a sent file");
    project.run(&format!("fleetctl drain {0} --partial || true; fleetctl undrain {0}", home.name));
    assert_eq!(project.run("corediscover app exec notes busybox cat /notes.txt"), "first\nmore\n");
    assert_has(&project.run("corediscover app exec sqlite busybox cat /app.db"), "rows\nmore");
}

fn unit_with_a_volume_is_pinned(project: &Project) {
    let unit =
        format!("[Service]\nExecStart=/usr/bin/docker run --rm --init -v rows:/data {IMAGE} sleep 1d\n");
    project.workstation.write("store.service", &unit);
    assert_has(&project.run("fleetctl start store.service 2>&1"), "so it is pinned there");
    assert_has(
        &project.run("fleetctl submit --replace store.service 2>&1; fleetctl destroy store 2>&1"),
        "pinned",
    );
}

fn data_of_a_scheduled_job_is_restored(project: &Project, home: &Machine) {
    const RUN: &str = "systemctl start app.shop.report@cron-1.service && cat /var/lib/docker/volumes/shop_reports/_data/log";
    assert!(
        !home.shell("corediscover status || true").contains("the backups of shop/report fail"),
        "no backup is due before the first run"
    );
    assert_eq!(home.shell(RUN), "run");
    project.run("corediscover app backup report");
    assert_eq!(
        home.shell(&format!("echo mistake >/var/lib/docker/volumes/shop_reports/_data/log; {RUN}")),
        "mistake\nrun"
    );
    let id = project
        .backups()
        .into_iter()
        .rfind(|row| row["service"] == "report" && row["manual"] == true)
        .unwrap()["id"]
        .clone();
    project.run(&format!("corediscover app restore report --yes --at {id}"));
    assert_eq!(home.shell(RUN), "run\nrun");
}

fn move_is_refused_while_a_command_uses_the_data(project: &Project, machines: &[Machine]) {
    let home = project.home("idle", machines);
    let (process, target) = (inspect(home, "app.shop.idle.1", "State.Pid"), &others(machines, home)[0].name);
    let output = project.run(&format!(
        "corediscover app run idle sh -c 'echo ready; until [ -e /data/done ]; do sleep 0.2; done' >run.log </dev/null &
        until grep -q ready run.log; do sleep 0.2; done
        corediscover app move idle {target} 2>&1 || true
        corediscover app exec idle sh -c ': >/data/done'; wait"
    ));
    assert_has(&output, "nothing was moved, because `app run idle` is using the data");
    assert_eq!(inspect(home, "app.shop.idle.1", "State.Pid"), process);
}
