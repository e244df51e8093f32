//! `app stop`, `start`, `cp`, `stats` and `logs`, and a workstation that cannot reach every machine.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::Value;

use super::project::{Project, container_of, inspect, workloads};
use super::{assert_has, boot, others};
use crate::host::Host as _;
use crate::machines::{Machine, Network, TIMEOUT};
use crate::manual;
use crate::wait::until_ok;

const DOCKERFILE: &str = r#"FROM scratch
COPY busybox /bin/
RUN ["/bin/busybox", "--install", "/bin"]
COPY version /etc/
CMD ["sh", "-c", "echo ready; trap exit TERM; httpd -f & wait"]
"#;
/// `db` ignores its stop signal.
const COMPOSE: &str = "name: operated
services:
  db:
    build: db
    command: sleep 1d
    stop_grace_period: 1h
    volumes: [data:/data]
  web:
    build: web
    depends_on: [db]
    x-routes: [operated.example.com]
    deploy: {replicas: 3}
volumes:
  data:
";
const DEPLOY: &str = "DOCKER_BUILDKIT=0 corediscover deploy";

/// Removes the images that the test has built on the host.
struct Images;

impl Drop for Images {
    fn drop(&mut self) {
        drop(Command::new("docker").args(["image", "rm", "operated-db", "operated-web"]).output());
    }
}

#[test]
fn application_is_operated_from_a_workstation_that_reaches_one_machine() {
    let network = Network::new(110);
    let machines = boot(&network, [1, 2, 3]);
    let (project, _images) = (Project::new(&machines), Images);
    project.form_cluster();
    project.run("fleetctl grace 10m; mkdir db; cp /bin/busybox db; echo 1 >db/version");
    project.workstation.write("db/Dockerfile", DOCKERFILE);
    project.write(COMPOSE);
    assert_has(&project.run(&format!("cp -r db web; {DEPLOY}")), "web: http://operated.example.com/");

    update_sends_one_layer(&project, &machines);
    documented_commands_work(&project);
    files_are_copied_in_both_directions(&project);
    long_quoted_argument_arrives(&project);
    terminal_reports_how_its_command_has_ended(&project, &machines);
    interrupted_run_leaves_nothing_behind(&project, &machines);
    run_cannot_be_detached(&project);
    stopped_containers_survive_a_reboot(&project, &machines);
    other_machines_are_reached_through_the_first(&project, &machines, &network);
    dead_machine_is_only_noted(&project, &machines);
}

/// From here on, the second machine allows only one SSH session, which the runner has to give up for an upload.
fn update_sends_one_layer(project: &Project, machines: &[Machine]) {
    // Unlike `reload`, `restart` returns only when sshd listens again.
    machines[1].shell("echo 'MaxSessions 1' >/etc/ssh/sshd_config.d/sessions.conf && systemctl restart ssh");
    let output = project.run(&format!("echo 1.1 >web/version; {DEPLOY} 2>&1"));
    assert_eq!(output.matches(" KiB; it had 2 of 3 layers)").count(), machines.len(), "{output}");
    assert_eq!(project.run("corediscover app exec web cat /etc/version").trim(), "1.1");
}

fn documented_commands_work(project: &Project) {
    let [stop, start, copy, stats] = manual::lines("Stopping, copying and measuring");
    assert_has(&project.run(&stop), "web is stopped.");
    assert_has(&project.run("corediscover app list"), "1/1, 3 stopped");
    assert_has(
        &project.refusal("corediscover app -p operated exec web date"),
        "`corediscover app -p operated start web",
    );
    until_ok(TIMEOUT, || {
        let output = project
            .run("command corediscover explain --machines host-1 --ssh-timeout 1m web 2>&1 || echo failed");
        if output.contains("whether it is stopped") && output.ends_with("failed\n") {
            Ok(())
        } else {
            Err(output)
        }
    });
    assert_has(&project.run(&start), "web-3 is healthy");
    assert_eq!(project.run(&format!("{copy}; cat backup/version")), "1.1\n");
    assert_eq!(project.run(&stats).lines().count(), 5);

    let places = |rows: &[Value]| {
        rows.iter().map(|row| format!("{} {}", row["replica"], row["machine"])).collect::<Vec<_>>()
    };
    // Docker omits a sample that takes too long. On some hosts, Debian 13's cannot read the cgroups of nested containers.
    let is_measured = |row: &Value| {
        row["machine"] == "host-2" || (row["pids"] == 2 && row["memory_bytes"].as_u64() > Some(0))
    };
    let rows = until_ok(TIMEOUT, || {
        let output = project.run(&format!("{stats} --json web"));
        let rows: Vec<Value> = serde_json::from_str(&output).unwrap();
        if rows.iter().all(is_measured) { Ok(rows) } else { Err(output) }
    });
    assert_eq!(places(&rows), places(&project.replicas("web")));
    assert_eq!(project.run("corediscover app stats --json | head -2").lines().count(), 2);
    assert_has(&project.run("corediscover app logs web"), " web-2: ready\n");
}

fn files_are_copied_in_both_directions(project: &Project) {
    project.run(
        "mkdir -p 'my files/empty'; head -c 20M /dev/urandom >'my files/large'; ln -s /etc/passwd 'my files/link'
        corediscover app cp 'my files' web:/copied
        corediscover app cp --index 3 web:/copied back
        diff -r --no-dereference 'my files' back
        echo one >note; corediscover app cp --index 2 note web:/copied
        corediscover app cp --index 2 web:/copied/note - | tar -xO | cmp - note
        tar -cz note | corediscover app cp - web:/etc
        corediscover app cp --index 3 web:/etc/. back; cmp note back/note",
    );
    assert_has(&project.refusal("corediscover app cp web:/copied/note missing"), "web-1 on host-");
    project.refusal("tar -c 'my files' | head -c 1M | corediscover app cp - db:/data");
    assert_eq!(project.run("corediscover app exec db ls /data; ls -A | grep -e missing -e -cp- || true"), "");
}

fn long_quoted_argument_arrives(project: &Project) {
    let values = "('a'),".repeat(2000);
    assert_eq!(project.run(&format!(r#"corediscover app exec db printf %s "{values}""#)), values);
}

fn terminal_reports_how_its_command_has_ended(project: &Project, machines: &[Machine]) {
    // At the end of its input, script(1) would type a control character.
    project.run("mkfifo keyboard");
    let in_terminal = |command: &str| {
        project.run(&format!(
            r#"script -qec 'corediscover app --timeout 1m exec db {command}' /dev/null <>keyboard && echo status=0 || echo "status=$?""#
        ))
    };
    let output = in_terminal("tty");
    assert!(output.contains("/dev/pts/") && output.ends_with("\r\nstatus=0\n"), "{output:?}");
    assert_has(&in_terminal("false"), "status=1\n");

    let (home, settings) = (project.home("db", machines), "/etc/ssh/sshd_config.d/idle.conf");
    home.shell(&format!("echo 'ChannelTimeout session:*=10s' >{settings} && systemctl restart ssh"));
    let output = in_terminal("sleep 1000");
    assert!(output.contains("ChannelTimeout") && output.ends_with("status=255\n"), "{output}");
    home.shell(&format!("rm {settings} && systemctl restart ssh"));
}

fn interrupted_run_leaves_nothing_behind(project: &Project, machines: &[Machine]) {
    let run = r#"corediscover app --timeout 1m run web sh -c "trap exit TERM; echo ready; sleep 1d & wait""#;
    // Killing script(1) closes its terminal. If its shell ignores the hangup, the command gets no signal.
    for (command, signal) in [
        (format!("env {run}"), "INT"),
        (format!("env --default-signal=HUP script -qec '{run}' /dev/null"), "KILL"),
        (format!("env --ignore-signal=HUP script -qec '{run}; exit' /dev/null"), "KILL"),
    ] {
        project.run_until_ready_and_kill(&command, signal);
        until_ok(TIMEOUT, || {
            let mut left = project.run("corediscover fleet list-unit-files");
            left.extend(machines.iter().map(|machine| machine.run(&["docker", "ps", "--all"])));
            if left.contains("run-") { Err(left) } else { Ok(()) }
        });
    }
}

fn run_cannot_be_detached(project: &Project) {
    let output = project.run(
        r#": >shown
        { until grep -q ready shown; do sleep 0.2; done; printf '\020\021\n'; until grep -q status= shown; do sleep 0.2; done; } |
          script -qec 'corediscover app --timeout 1m run web sh -c "echo ready; read keys; exit 5"; echo status=$?' /dev/null >shown
        cat shown"#,
    );
    assert!(output.contains("status=5") && !output.contains("warning"), "{output}");
}

fn stopped_containers_survive_a_reboot(project: &Project, machines: &[Machine]) {
    let (home, container) = (project.home("db", machines), container_of(&project.replicas("db")[0]));
    let id = inspect(home, &container, "Id");
    let output = project.run("corediscover app stop -t 1");
    assert!(output.rfind("web-").unwrap() < output.find("stopping db-1").unwrap(), "{output}");
    assert!(machines.iter().all(|machine| workloads(machine).is_empty()));
    project.run("corediscover app cp note db:/outside-the-volume");
    home.shut_down();
    home.power_on();
    home.until_running();
    project.until("", |row| row["state"] == "stopped" && row["reason"] == "");
    home.until(&["corediscover", "status"], |text| text.contains("3 voters, 1 may fail"));
    std::assert_matches!(workloads(home)[..], []);

    assert_has(&project.run(DEPLOY), "operated is healthy, at revision 2.");
    assert_eq!(inspect(home, &container, "Id"), id);
    assert_eq!(project.run("corediscover app exec db cat /outside-the-volume"), "one\n");
}

fn other_machines_are_reached_through_the_first(project: &Project, machines: &[Machine], network: &Network) {
    let first = &machines[0];
    let isolated = others(&machines[1..], project.home("db", machines))[0];
    let block =
        |source: &str| format!("INPUT -p tcp -s {source} --dport 22 -j REJECT --reject-with tcp-reset");
    for machine in others(machines, first) {
        machine.shell(&format!("iptables -I {}", block(&network.host())));
    }
    project.run(&format!(
        "sed -i /StrictHostKeyChecking/d .ssh/config; ssh-keygen -F {} -f .ssh/known_hosts >first",
        first.address
    ));
    let deploy =
        |version| format!("echo {version} >web/version; {DEPLOY} --machines host-1 --known-hosts first");
    let output = project.run(&format!("{} 2>&1", deploy(2)));
    assert_has(&output, "added the host key of host-3");
    assert!(!output.contains("error:"), "{output}");
    let placement = || {
        let rows = project.run("corediscover app --machines host-1 ps --json web");
        let rows: Vec<Value> = serde_json::from_str(&rows).unwrap();
        rows.iter().map(|row| row["machine"].to_string()).collect::<BTreeSet<_>>()
    };
    assert_eq!(placement().len(), 3);

    // A colleague remembers only the machine that it can reach, but can name the others.
    let list = project.run(
        "export XDG_CONFIG_HOME=$HOME/colleague; unset COREDISCOVER_MACHINES
        command corediscover cluster add --timeout 1m --known-hosts first host-1
        corediscover fleet undrain host-3; command corediscover cluster list",
    );
    assert!(list.ends_with("default  host-1\n"), "{list}");

    isolated.shell(&format!("iptables -I {}", block(&first.address)));
    assert_has(&project.refusal(&deploy(3)), &format!("web would not run on {}", isolated.name));
    assert_eq!(placement().len(), 3);
    isolated.shell(&format!("iptables -D {}", block(&first.address)));
    for machine in others(machines, first) {
        machine.shell(&format!("iptables -D {}", block(&network.host())));
    }
}

fn dead_machine_is_only_noted(project: &Project, machines: &[Machine]) {
    let home = project.home("db", machines);
    let victim = others(machines, home)[0];
    project.run("fleetctl grace 10s");
    victim.power_off();
    home.until(&["corediscover", "fleet", "list-machines"], |text| !text.contains(&victim.address));
    let logs = project.run(&format!("corediscover app --machines {} logs web 2>&1", home.name));
    assert_has(&logs, &format!("note: the lines from {} are missing", victim.name));
    assert!(!logs.contains("cannot connect"), "{logs}");
    // This command lists all three machines.
    let output = project.run(&format!("{DEPLOY} 2>&1"));
    assert!(output.contains("at revision 4") && !output.contains("error:"), "{output}");
}
