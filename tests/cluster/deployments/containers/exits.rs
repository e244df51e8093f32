//! Containers that finish or crash, and the events that must not restart a container.

use super::{IMAGE, exec, prepare};
use crate::deployments::assert_has;
use crate::deployments::project::{Project, container_of, field_has, inspect, until_reported};
use crate::host::Host as _;
use crate::machines::{Machine, Network, WITH_NEEDRESTART};
use crate::story::import_busybox;
use crate::wait::print_panics_at_once;

/// Boots one machine that has needrestart.
fn boot(network: &Network) -> [Machine; 1] {
    print_panics_at_once();
    let machine = Machine::of_image(WITH_NEEDRESTART, network, 1);
    machine.power_on();
    machine.until_running();
    [machine]
}

#[test]
fn exits_are_told_apart_and_only_crashes_restart_a_container() {
    let network = Network::new(46);
    let machines = boot(&network);
    let (project, [machine]) = (prepare(&machines), &machines);
    crashes_are_shown(&project, machine);
    needrestart_spares_the_replicas(machine);
    output_is_discarded_on_request(&project, machine);
    late_crash_is_rolled_back(&project, machine);
    failed_start_replaces_the_cause_of_a_crash(&project, machine);
    server_returns_after_a_signal_from_the_machine(&project, machine);
    seed_scripts_run_once(&project, machine);
}

fn crashes_are_shown(project: &Project, machine: &Machine) {
    project.deploy(&format!(
        "name: crashes
services:
  web:
    image: {IMAGE}
    init: true
    command: [sh, -c, 'until [ -s /order ]; do sleep 0.2; done; order=$$(cat /order); rm /order; eval \"$$order\"']
    mem_limit: 32m
    memswap_limit: 32m"
    ));
    let [row] = &project.replicas("web")[..] else { panic!("the service has one replica") };
    assert!(row["restarts"] == 0 && row["uptime_seconds"].is_u64(), "{row}");
    let container = container_of(row);
    let id = inspect(machine, &container, "Id");
    let crashes = [("exit 3", "exit status 3"), ("x=x; while :; do x=$x$x; done", "out of memory")];
    for ((order, cause), restarts) in crashes.into_iter().zip(1..) {
        // The container may end before `docker exec` has returned.
        exec(machine, &container, "true");
        machine.try_run(&["docker", "exec", &container, "sh", "-c", r#"echo "$0" >/order"#, order]);
        project.until("web", |row| row["restarts"] == restarts && field_has(row, "last_exit", cause));
        assert_has(&project.run("corediscover app ps"), cause);
    }
    exec(machine, &container, "true");
    assert_eq!(inspect(machine, &container, "Id"), id, "a crash keeps the container");
}

fn needrestart_spares_the_replicas(machine: &Machine) {
    machine.shell_until("test -e /etc/needrestart/conf.d/corediscover.conf", &|_| true);
    machine.shell(
        r#"binary=$(readlink -f "$(command -v corediscover)") && cp -p "$binary" "$binary.new" && mv "$binary.new" "$binary""#,
    );
    assert_has(&machine.shell("needrestart -r l -b -l"), "NEEDRESTART-SVC: app.");
    let runs = || machine.shell("systemctl show --property=InvocationID,ActiveState 'app.crashes.*'");
    let before = runs();
    assert_has(&before, "ActiveState=active");
    machine.shell("needrestart -r a -l");
    assert_eq!(runs(), before, "needrestart leaves the replica running");
}

fn output_is_discarded_on_request(project: &Project, machine: &Machine) {
    // The shell computes the number, so that only the output contains it.
    project.deploy(&format!(
        "name: logs
x-printer: &printer
  image: {IMAGE}
  init: true
  command: [sh, -c, 'echo $$WORD-$$((6 * 7)); echo $$WORD-$$((6 * 7)) >&2; touch /printed; sleep 1d']
  healthcheck: {{test: 'test -e /printed', interval: 1s, timeout: 1m, start_period: 4m}}
services:
  quiet: {{<<: *printer, environment: {{WORD: discarded}}, logging: {{driver: none}}}}
  loud: {{<<: *printer, environment: {{WORD: stored}}, depends_on: {{quiet: {{condition: service_healthy}}}}}}"
    ));
    let journal = machine.until(&["journalctl", "--output=cat"], |journal| journal.contains("stored-42"));
    assert!(!journal.contains("discarded-42"));
    project.run("corediscover app rm");
}

fn late_crash_is_rolled_back(project: &Project, machine: &Machine) {
    let compose =
        |settings: &str| format!("name: monitored\nservices: {{web: {{image: '{IMAGE}', {settings}}}}}");
    project.deploy(&compose("environment: {VERSION: good}"));
    project.write(&compose(
        "init: true, command: [sh, -c, 'sleep 30; exit 1'], deploy: {update_config: {monitor: 3m}}",
    ));
    project.refusal("corediscover deploy");
    assert_has(&project.run("corediscover app history"), "rolled back");
    let [row] = &project.until_state("web", "healthy")[..] else { panic!("the service has one replica") };
    assert_eq!(exec(machine, &container_of(row), "echo $VERSION"), "good");
    project.run("corediscover app rm");
}

fn failed_start_replaces_the_cause_of_a_crash(project: &Project, machine: &Machine) {
    const PRUNED: &str = "localhost/pruned:1";
    import_busybox(machine, PRUNED, &["ENV NAME=pruned"]);
    project.deploy(&format!(
        "name: pruned
services:
  web: {{image: '{PRUNED}', init: true, command: [sh, -c, 'until [ -e /crash ]; do sleep 0.2; done; exit 3']}}"
    ));
    let container = container_of(&project.replicas("web")[0]);
    machine.try_run(&["docker", "exec", &container, "sh", "-c", "touch /crash"]);
    project.until("web", |row| field_has(row, "reason", "status 3"));
    // Docker removes an image only while its container is stopped.
    machine.shell_until(&format!("docker rmi --force {}", inspect(machine, &container, "Image")), &|_| true);
    machine.shell(&format!("docker rm --force {container}"));
    project.until("web", |row| field_has(row, "reason", "cannot be started"));
    until_reported(machine, "it did not come from a registry");
    import_busybox(machine, PRUNED, &["ENV NAME=pruned"]);
    project.until_state("web", "healthy");
    project.run("corediscover app rm");
}

fn server_returns_after_a_signal_from_the_machine(project: &Project, machine: &Machine) {
    project.deploy(&format!(
        "name: signalled\nservices: {{db: {{image: '{IMAGE}', healthcheck: {{test: 'true', interval: 1s, timeout: 1m}}}}}}"
    ));
    let row = &project.replicas("db")[0];
    let process = inspect(machine, &container_of(row), "State.Pid");
    // This stands for ten minutes of passing the healthcheck.
    let status = format!("/run/corediscover-runs/{}", row["unit"].as_str().unwrap());
    machine.shell(&format!(r#"sed -i -E 's/"since": *[0-9]+/"since": 0/' {status} && kill {process}"#));
    project.until("db", |row| row["state"] == "healthy" && row["restarts"] == 1);
    project.run("corediscover app rm");
}

fn seed_scripts_run_once(project: &Project, machine: &Machine) {
    const SEEDS: [&str; 3] = ["quick", "slow", "retried"];
    project.deploy(&format!(
        "name: seeds
x-seed: &seed
  image: {IMAGE}
  init: true
  command: [sh, -c, 'echo run >>/out/runs; until [ -e /out/finish ]; do sleep 0.2; done']
services:
  quick: {{<<: *seed, volumes: ['/srv/quick:/out'], command: [sh, -c, 'echo run >>/out/runs']}}
  slow: {{<<: *seed, volumes: ['/srv/slow:/out']}}
  retried: {{<<: *seed, volumes: ['/srv/retried:/out'], restart: on-failure}}
  web: {{image: '{IMAGE}'}}"
    ));
    let runs_when_finished = || {
        SEEDS.map(|seed| {
            project.until_state(seed, "finished");
            machine.run(&["cat", &format!("/srv/{seed}/runs")]).lines().count()
        })
    };
    machine.shell("touch /srv/slow/finish /srv/retried/finish");
    assert_eq!(runs_when_finished(), [1, 1, 1]);

    // A reboot stops `web` from outside, so it has not finished, although it exits with status 0.
    let web = container_of(&project.replicas("web")[0]);
    machine.reboot();
    exec(machine, &web, "true");
    project.until_state("web", "healthy");
    assert_eq!(runs_when_finished(), [1, 1, 1], "a reboot does not repeat them");

    project.run("corediscover app restart quick");
    machine.shell_until("cat /srv/quick/runs", &|runs| runs.lines().count() > 1);
    assert_eq!(runs_when_finished(), [2, 1, 1]);
}
