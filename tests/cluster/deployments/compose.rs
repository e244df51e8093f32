//! The application in examples/guestbook, on secured machines.

use std::os::unix::fs::symlink;
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde_json::Value;

use super::{Workstation, assert_has, boot, holder, others};
use crate::host::Host as _;
use crate::machines::{Machine, Network, TIMEOUT};
use crate::manual;
use crate::story::RequestLoop;
use crate::wait::eventually;

const IMAGE: &str = "corediscover-test-guestbook:1";
const PASSWORD: &str = "guestbook-secret-4417";
/// A wildcard makes HAProxy compile a regular expression, which the sandbox of its unit must allow.
const DOMAIN: &str = "*.example.com";
const GET: &str = "curl -fsS --max-time 30 -H Host:guestbook.example.com http://127.0.0.1";

/// Runs scripts in the project's directory, without a list of machines.
struct Operator {
    workstation: Workstation,
    /// The tests build images with the same names on the host, so they cannot run in parallel.
    _images: MutexGuard<'static, ()>,
}

impl Operator {
    fn new(machines: &[Machine]) -> Self {
        static IMAGES: Mutex<()> = Mutex::new(());
        let images = IMAGES.lock().unwrap_or_else(PoisonError::into_inner);
        let workstation = Workstation::new(machines);
        symlink(crate::compose::program(), workstation.home.path().join("docker-compose")).unwrap();
        workstation.run(&format!(
            "cp -r {}/examples/guestbook .
            printf '%s\\n' BASE_IMAGE={IMAGE} REDIS_IMAGE={IMAGE} DB_PASSWORD={PASSWORD} 'DOMAIN={DOMAIN}' >guestbook/.env
            umask 022; mkdir -p root/bin; install -d -o 999 -g 999 root/data; install -d -m 1777 root/tmp
            cp /usr/bin/redis-server /usr/bin/redis-cli /bin/busybox root/bin
            for name in sh cat date echo httpd nc printf sed sleep tr wget; do ln -s busybox root/bin/$name; done
            ldd /usr/bin/redis-server /usr/bin/redis-cli | grep -o '/[^ ]*lib[^ ]*\\|/lib[^ ]*' | sort -u |
              xargs cp --dereference --parents -t root
            tar -C root -c . | docker import - {IMAGE}
            fleetctl up --apps; fleetctl grace 10s",
            env!("CARGO_MANIFEST_DIR")
        ));
        Self { workstation, _images: images }
    }

    #[track_caller]
    fn expect(&self, code: i32, script: &str) -> String {
        self.workstation.expect(
            code,
            &format!("unset COREDISCOVER_MACHINES; export DOCKER_BUILDKIT=0; cd guestbook\n{script}"),
        )
    }

    #[track_caller]
    fn run(&self, script: &str) -> String {
        self.expect(0, script)
    }

    fn replicas(&self, service: &str) -> Vec<Value> {
        serde_json::from_str(&self.run(&format!("corediscover app ps --json {service}"))).unwrap()
    }

    fn query(&self, command: &str) -> String {
        self.run(&format!("corediscover app exec worker redis {command}")).trim().to_owned()
    }
}

impl Drop for Operator {
    fn drop(&mut self) {
        let images = ["guestbook-web", "guestbook-worker", "guestbook-migrate", IMAGE];
        drop(Command::new("docker").args(["image", "rm"]).args(images).output());
    }
}

#[test]
fn application_survives_updates_an_interruption_and_dead_machines() {
    let network = Network::new(31);
    let machines = boot(&network, [1, 2, 3, 4]);
    let operator = Operator::new(&machines);

    let output = operator.run("corediscover deploy");
    assert_has(&output, "migrate has finished");
    assert_has(&output, &format!("web: http://{DOMAIN}/"));
    assert_has(&operator.run("corediscover deploy --no-build"), "guestbook is up to date, at revision 1");
    let home = operator.replicas("db")[0]["machine"].clone();
    let home = machines.iter().find(|machine| home == machine.name).unwrap();
    let client = others(&machines, home)[0];
    client.shell_until(&format!("{GET}/"), &|page| page.contains("Guestbook"));
    client.shell(&format!("for entry in 1 2 3 4 5; do {GET}/cgi-bin/sign; done"));
    client.shell_until(&format!("{GET}/cgi-bin/count"), &|count| count == "5");
    client.until(&["corediscover", "explain", "guestbook"], |text| !text.contains("NXDOMAIN"));
    mistakes_change_nothing(&operator);

    let request = format!("{GET}/");
    let requests = RequestLoop::repeat(client, "/run/requests", &request.split(' ').collect::<Vec<_>>());
    interrupted_update_is_finished(&operator, client);
    broken_version_is_rolled_back(&operator, client);
    requests.assert_no_failures();

    // A request fails if its replica's machine dies while serving it, so this client retries.
    let request = format!("{GET}/ --retry 5 --retry-all-errors && sleep 0.5");
    let requests = RequestLoop::repeat(client, "/run/retried", &["sh", "-c", &request]);
    second_application_is_isolated(&operator, client);
    second_application_is_operated(&operator, &machines);
    operator.run("corediscover app rm other");
    web_replicas_leave_a_dead_machine(&operator, &machines, [home, client]);

    client.shell_until(&format!("{GET}/cgi-bin/sign"), &|page| page == "Thank you.");
    home.power_off();
    client.shell_until("! corediscover explain guestbook-db 2>&1", &|text| {
        text.contains("pinned to this machine")
    });
    home.power_on();
    client.shell_until(&format!("{GET}/cgi-bin/count"), &|count| count == "6");
    let [move_db, remove, remove_volumes] = manual::lines("Data");
    operator.run(&move_db.replace("host-3", &client.name));
    client.shell_until(&format!("{GET}/cgi-bin/count"), &|count| count == "6");
    requests.assert_no_failures();

    assert_has(&operator.run(&remove), &format!("keeping docker volume guestbook_data on {}", client.name));
    assert_has(&operator.run(&format!("{remove_volumes} 2>&1")), &format!("still exists on {}", home.name));
    assert!(!client.run(&["docker", "volume", "ls"]).contains("guestbook_data"));
}

/// This scenario is short enough to run after each edit.
#[test]
fn guestbook_keeps_its_entries_through_an_update() {
    let network = Network::new(28);
    let machines = boot(&network, [1, 3]);
    let operator = Operator::new(&machines);
    operator.run("corediscover deploy");
    machines[0].shell_until(&format!("{GET}/cgi-bin/sign"), &|page| page == "Thank you.");
    operator.run("echo second >app/www/index.html; corediscover deploy");
    for machine in &machines {
        assert_eq!(machine.shell(&format!("{GET}/")), "second");
        machine.shell_until(&format!("{GET}/cgi-bin/count"), &|count| count == "1");
    }
}

fn mistakes_change_nothing(operator: &Operator) {
    for (change, message) in [
        ("ports: ['22:8080']", "port 22/tcp is already in use"),
        ("mem_reservation: 900G", "no machine can run it"),
    ] {
        operator.workstation.write("guestbook/mistake.yaml", &format!("services: {{web: {{{change}}}}}"));
        let errors = operator.expect(1, "corediscover deploy -f compose.yaml -f mistake.yaml");
        assert_has(&errors, message);
        assert_has(&errors, "nothing was changed");
    }
    assert_eq!(operator.run("corediscover app history").lines().count(), 2);
}

fn interrupted_update_is_finished(operator: &Operator, client: &Machine) {
    // SIGKILL leaves the lease behind.
    operator.run(
        "echo second >app/www/index.html
        command corediscover deploy --timeout 1m >progress &
        until grep -qs 'starting web-2' progress; do kill -0 $!; sleep 0.1; done
        kill -KILL $!",
    );
    assert_has(&operator.run("corediscover app history"), "unfinished");
    let result: Value = serde_json::from_str(&operator.run("corediscover deploy --json")).unwrap();
    assert_eq!((&result["revision"], &result["outcome"]), (&2.into(), &"succeeded".into()), "{result}");
    assert_eq!(operator.replicas("web").len(), 3);
    assert_eq!([(); 6].map(|()| client.shell(&format!("{GET}/"))), ["second"; 6]);
    assert_eq!(operator.query("INCRBY migrations 0"), "2", "the job runs once for each revision");
}

fn broken_version_is_rolled_back(operator: &Operator, client: &Machine) {
    operator
        .workstation
        .write("guestbook/broken.yaml", "services: {web: {command: [sh, -c, 'echo no such table; exit 3']}}");
    let errors = operator.expect(1, "corediscover deploy --no-build -f compose.yaml -f broken.yaml");
    assert_has(&errors, "| no such table");
    assert!(!errors.contains(PASSWORD));
    assert_has(&operator.run("corediscover app history"), "rolled back: web-1: ");
    let states: Vec<Value> = operator.replicas("web").into_iter().map(|row| row["state"].clone()).collect();
    assert_eq!(states, ["healthy"; 3]);
    assert_eq!(client.shell(&format!("{GET}/")), "second");
    assert_has(&operator.run("corediscover app logs web"), "no such table");
}

fn second_application_is_isolated(operator: &Operator, client: &Machine) {
    assert_has(
        &operator.expect(1, "corediscover deploy -p other"),
        "the service web of guestbook already has",
    );
    let service =
        format!("{{image: '{IMAGE}', init: true, command: [redis-server, --protected-mode, 'no']}}");
    let sidecar =
        format!("{{image: '{IMAGE}', init: true, command: [sleep, 1d], network_mode: 'service:db'}}");
    let file = format!("name: other\nservices: {{db: {service}, web: {service}, sidecar: {sidecar}}}");
    operator.workstation.write("guestbook/other.yaml", &file);
    second_application_is_deployed_from_ci(operator);
    // The first application's database would ask for a password.
    assert_eq!(operator.run("corediscover app -p other run web redis-cli -h db ping"), "PONG\n");
    let address = client.shell("getent ahostsv4 guestbook-db.service.consul | head -n 1 | cut -d ' ' -f 1");
    let connect = format!("sh -c 'echo QUIT | nc -w 3 {address} 6379'");
    assert_has(&operator.run(&format!("corediscover app exec web {connect}")), "+OK");
    operator.expect(1, &format!("corediscover app -p other exec web {connect}"));
}

fn second_application_is_deployed_from_ci(operator: &Operator) {
    let [add_signer, deploy] = manual::lines("Deploying from CI");
    operator.run(
        "ssh-keygen -qt ed25519 -N '' -f deploy_key; cp ~/.ssh/known_hosts .
        for host in host-{1..4}; do
          fleetctl --machines $host ssh --stdin $host '(echo; cat) >>.ssh/authorized_keys' <deploy_key.pub
        done",
    );
    operator.run(&add_signer.replace("host-3", "host-3,host-4"));
    operator.run(&deploy.replace("-p shop", "-p other -f other.yaml"));
    let result: Value = serde_json::from_str(&operator.run("cat result.json")).unwrap();
    assert_eq!(result["outcome"], "succeeded", "{result}");
}

fn second_application_is_operated(operator: &Operator, machines: &[Machine]) {
    let machine = holder(machines, "app.other.db@1.service");
    machine.shell("docker kill app.other.db.1");
    // The sidecar has to join the network namespace of the new container.
    machine.shell_until("docker exec app.other.sidecar.1 redis-cli ping", &|text| text == "PONG");

    let [list, logs, exec, scale, history, rollback] = manual::lines("Operating an application");
    let on_other = |line: &str| operator.run(&line.replace(" app ", " app -p other "));
    assert_has(&on_other(&logs), "Ready to accept connections");
    assert_has(&on_other(&exec), "UTC");
    on_other(&scale);
    assert_has(&on_other(&history), "succeeded");
    assert_eq!(operator.replicas("web -p other").len(), 2);
    on_other(&rollback);
    assert_eq!(operator.replicas("web -p other").len(), 1);
    assert_has(&operator.run(&list), "db,sidecar,web");
}

fn web_replicas_leave_a_dead_machine(operator: &Operator, machines: &[Machine], spared: [&Machine; 2]) {
    let replicas = operator.replicas("web");
    let has_replica = |machine: &Machine| replicas.iter().any(|row| row["machine"] == machine.name);
    let mut candidates =
        machines.iter().filter(|machine| spared.iter().all(|other| other.name != machine.name));
    let victim = candidates.find(|machine| has_replica(machine)).unwrap();
    victim.power_off();
    let list = format!("corediscover app --machines {} ps --json web", spared[1].name);
    spared[1].until(&["corediscover", "fleet", "list-units"], |text| !text.contains(&victim.address));
    eventually(TIMEOUT, "three replicas are healthy on the other machines", || {
        let rows: Vec<Value> = serde_json::from_str(&operator.run(&list)).unwrap();
        rows.iter().all(|row| row["state"] == "healthy" && row["machine"] != victim.name).then_some(())
    });
    victim.power_on();
    spared[1]
        .until(&["corediscover", "fleet", "list-machines", "--no-legend"], |text| text.lines().count() == 4);
    spared[1].until(&["corediscover", "status"], |text| text.contains("3 voters, 1 may fail"));
}
