//! Tests the generated units and recovery from interrupted runs, on a machine with the real systemd.

use std::fs;
use std::process::Stdio;

use super::machine::Machine;
use super::{assert_resolves, put};
use crate::registrator::engine::Engine;
use crate::support::etcd::tls_file;
use crate::support::machine::TIMEOUT;
use crate::support::{Running, corediscover, eventually};

#[test]
fn next_run_completes_an_interrupted_run() {
    let (machine, _elsewhere) = Machine::boot();
    let _agent = machine.start_agent();
    let before = machine.settings();
    // This `systemctl` kills its caller, to simulate a power failure or an interrupt by the user.
    let script = "#!/bin/sh\ncase $1 in try-*) kill -KILL $PPID;; *) exec /usr/bin/systemctl \"$@\";; esac\n";
    put(&machine, "/tmp/cut/systemctl", script);
    machine.run(&["chmod", "755", "/tmp/cut/systemctl"]);
    let cut = |words: &[&str]| {
        let mut all = vec!["env", "PATH=/tmp/cut:/usr/sbin:/usr/bin", "/opt/bin/corediscover", "resolved"];
        all.extend(words);
        assert!(!machine.output(&all).status.success(), "{words:?}");
    };
    cut(&["apply", "--mode", "drop-in"]);
    assert!(!machine.output(&["getent", "hosts", "web.service.consul"]).status.success());
    assert_eq!(machine.resolved(&["apply", "--mode", "drop-in"]), "restarted the resolver");
    assert_resolves(&machine, "web.service.consul", "10.1.2.3");
    assert_eq!(machine.resolved(&["apply", "--mode", "drop-in"]), "");

    cut(&["remove"]);
    assert!(machine.output(&["getent", "hosts", "web.service.consul"]).status.success());
    assert_eq!(machine.resolved(&["remove"]), "restarted the resolver");
    assert_eq!(machine.settings(), before);

    // Interrupt the restart of dockerd in the same way.
    put(&machine, "/etc/systemd/system/docker.service", "[Service]\nExecStart=/usr/bin/sleep infinity\n");
    machine.run(&["systemctl", "daemon-reload"]);
    machine.run(&["systemctl", "start", "docker"]);
    machine.resolved(&["apply"]);
    let script = "#!/bin/sh\ncase \"$1 $2\" in 'try-restart docker.service') kill -KILL $PPID;; *) exec /usr/bin/systemctl \"$@\";; esac\n";
    put(&machine, "/tmp/cut/systemctl", script);
    cut(&["apply", "--docker", "--restart-docker", "always"]);
    assert_eq!(machine.resolved(&["apply", "--docker", "--restart-docker", "always"]), "restarted dockerd");
}

#[test]
fn restarts_dockerd_even_if_it_reached_its_start_limit() {
    let (machine, _elsewhere) = Machine::boot();
    let unit =
        "[Unit]\nStartLimitBurst=1\nStartLimitIntervalSec=1h\n[Service]\nExecStart=/usr/bin/sleep infinity\n";
    put(&machine, "/etc/systemd/system/docker.service", unit);
    machine.run(&["systemctl", "daemon-reload"]);
    machine.run(&["systemctl", "start", "docker"]);
    let done = machine.resolved(&["apply", "--docker", "--restart-docker", "always"]);
    assert!(done.ends_with("restarted dockerd"), "{done}");
    assert_eq!(machine.run(&["systemctl", "is-active", "docker"]), "active");
}

/// Runs `corediscover` with a `systemctl` that behaves as in systemd 219: no `--value` and no `InvocationID`.
fn run_on_old_systemd(machine: &Machine, words: &[&str]) -> (String, String) {
    let script = "#!/bin/sh\ncase \"$*\" in\n*--value*) exit 1 ;;\n\
                  show*) /usr/bin/systemctl \"$@\" | sed /^InvocationID=/d ;;\n\
                  *) exec /usr/bin/systemctl \"$@\" ;;\nesac\n";
    put(machine, "/tmp/old/systemctl", script);
    machine.run(&["chmod", "755", "/tmp/old/systemctl"]);
    let program = ["env", "PATH=/tmp/old:/usr/sbin:/usr/bin", "/opt/bin/corediscover"];
    let output = machine.output(&[&program[..], words].concat());
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    (text(output.stdout), text(output.stderr))
}

#[test]
fn detects_a_dockerd_restart_on_old_systemd() {
    let (machine, _elsewhere) = Machine::boot();
    put(&machine, "/etc/systemd/system/docker.service", "[Service]\nExecStart=/usr/bin/sleep infinity\n");
    machine.run(&["systemctl", "daemon-reload"]);
    machine.run(&["systemctl", "start", "docker"]);
    let apply = || run_on_old_systemd(&machine, &["resolved", "apply", "--docker"]);
    for _ in 0..2 {
        let (done, messages) = apply();
        assert!(
            messages.contains("note: dockerd only reads this setting when it starts"),
            "{done}{messages}"
        );
    }
    machine.run(&["systemctl", "restart", "docker"]);
    let (done, messages) = apply();
    assert!(
        done.is_empty() && !messages.contains("dockerd") && !messages.contains("error: "),
        "{done}{messages}"
    );
}

#[test]
fn doctor_shows_the_resolver_units_error_on_old_systemd() {
    let (machine, _elsewhere) = Machine::boot();
    let _agent = machine.start_agent();
    machine.resolved(&["apply"]);
    put(&machine, "/etc/systemd/system/docker.service", "[Service]\nExecStart=/usr/bin/sleep infinity\n");
    let unit = "[Service]\nType=oneshot\nRemainAfterExit=yes\n\
                ExecStart=/bin/sh -c \"echo 'error: Docker sleeps' >&2\" sh --docker\n";
    put(&machine, "/etc/systemd/system/corediscover-resolved.service", unit);
    machine.run(&["systemctl", "daemon-reload"]);
    machine.run(&["systemctl", "start", "corediscover-resolved"]);
    eventually(TIMEOUT, "the journal has the unit's error", || {
        machine.run(&["journalctl", "--no-pager"]).contains("error: Docker sleeps").then_some(())
    });
    let (report, _) = run_on_old_systemd(&machine, &["doctor"]);
    assert!(report.contains("the unit reported `error: Docker sleeps`"), "{report}");
}

#[test]
fn registers_units_without_docker_and_containers_once_docker_starts() {
    let (machine, _elsewhere) = Machine::boot();
    let _agent = machine.start_agent();
    let dir = tempfile::tempdir_in(machine.path("/tmp")).unwrap();
    let name = dir.path().file_name().unwrap().to_str().unwrap();
    let host = format!("DOCKER_HOST=unix:///tmp/{name}/docker.sock");
    let words = ["env", host.as_str(), "/opt/bin/corediscover", "registrator", "consul://127.0.0.1:8500"];
    let output = machine.output(&words);
    let messages = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && messages.contains("cannot reach Docker at "), "{messages}");

    let unit = "[Service]\nExecStart=/usr/bin/sleep infinity\nX-Corediscover-Service=sleeper:9999\n";
    put(&machine, "/etc/systemd/system/sleeper.service", unit);
    machine.run(&["systemctl", "daemon-reload"]);
    machine.run(&["systemctl", "start", "sleeper"]);
    let _registrator = Running::start("the registrator", machine.command(&words).stdout(Stdio::null()));
    let has = |service: &str, port: u16| {
        let name = format!("{service}.service.consul");
        let found = machine.run(&["dig", "+short", "-p", "8601", "@127.0.0.1", &name, "SRV"]);
        found.contains(&format!(" {port} "))
    };
    eventually(TIMEOUT, "the unit is registered", || has("sleeper", 9999).then_some(()));

    let engine = Engine::start_in(dir);
    engine.run();
    let (_, port) = engine.services().into_iter().next().unwrap();
    eventually(TIMEOUT, "the container is registered", || has("web", port).then_some(()));
    machine.run(&["systemctl", "stop", "sleeper"]);
    eventually(TIMEOUT, "the unit is deregistered", || (!has("sleeper", 9999)).then_some(()));
    assert!(has("web", port));
}

#[test]
fn resolver_serves_containers_before_docker_starts_at_boot() {
    let (machine, _elsewhere) = Machine::boot();
    let dir = tempfile::tempdir().unwrap();
    let units = corediscover().args(["units", "--systemd", "--out"]).arg(dir.path()).output().unwrap();
    assert!(units.status.success());
    for unit in ["corediscover-containers.service", "corediscover-resolved.service"] {
        fs::copy(dir.path().join(unit), machine.path("/etc/systemd/system").join(unit)).unwrap();
    }
    // A mock dockerd whose containers send a query immediately.
    let ask = "/usr/bin/dig +short +tries=1 +time=60 @169.254.53.1 localhost";
    let docker = format!(
        "[Service]\nExecStartPre=/bin/sh -c '{ask} >/tmp/asked'\nExecStart=/usr/bin/sleep infinity\n"
    );
    put(&machine, "/etc/systemd/system/docker.service", &docker);
    let boot = "[Unit]\nWants=docker.service corediscover-resolved.service corediscover-containers.service\n";
    put(&machine, "/etc/systemd/system/boot.target", boot);
    machine.run(&["systemctl", "daemon-reload"]);

    // Docker's settings contain no DNS address, so nothing is restored.
    assert_eq!(machine.resolved(&["restore"]), "");
    assert!(!machine.output(&["ip", "link", "show", "cdns0"]).status.success());

    put(&machine, "/etc/docker/daemon.json", "{\n  \"dns\": [\"169.254.53.1\"]\n}\n");
    machine.run(&["systemctl", "start", "boot.target"]);
    eventually(TIMEOUT, "docker has started", || {
        machine.output(&["systemctl", "is-active", "docker"]).status.success().then_some(())
    });
    let journal = || machine.run(&["journalctl", "--no-pager"]);
    assert_eq!(machine.text("/tmp/asked").unwrap(), "127.0.0.1\n", "{}", journal());
    let state =
        machine.run(&["systemctl", "show", "--property=Result", "--value", "corediscover-containers"]);
    assert_eq!(state, "success");
    assert_eq!(machine.resolved(&["restore"]), "", "a second restore changes nothing");
    eventually(TIMEOUT, "the journal reports the new link", || {
        let log = machine.run(&["journalctl", "--no-pager", "-u", "corediscover-containers"]);
        log.contains("created the link cdns0").then_some(())
    });
}

#[test]
fn agent_unit_can_read_root_only_etcd_credentials() {
    let (machine, _elsewhere) = Machine::boot();
    let dir = tempfile::tempdir().unwrap();
    let written = corediscover()
        .args(["units", "--systemd", "--etcd", "https://10.99.0.53:2379"])
        .args([
            "--etcd-ca",
            "/etc/etcd/ca.pem",
            "--etcd-cert",
            "/etc/etcd/a.pem",
            "--etcd-key",
            "/etc/etcd/a.key",
            "--etcd-user-file",
            "/etc/etcd/user",
        ])
        .arg("--out")
        .arg(dir.path())
        .output()
        .unwrap();
    assert!(written.status.success(), "{}", String::from_utf8_lossy(&written.stderr));
    let unit = "corediscover-agent.service";
    fs::copy(dir.path().join(unit), machine.path("/etc/systemd/system").join(unit)).unwrap();
    for (name, file) in [("ca.pem", "ca.pem"), ("a.pem", "client.pem"), ("a.key", "client-key.pem")] {
        let path = format!("/etc/etcd/{name}");
        put(&machine, &path, &fs::read_to_string(tls_file(file)).unwrap());
        machine.run(&["chmod", "600", &path]);
    }
    put(&machine, "/etc/etcd/user", "cd:secret\n");
    machine.run(&["chmod", "600", "/etc/etcd/user"]);
    machine.run(&["ip", "link", "add", "eth9", "type", "veth", "peer", "name", "eth8"]);
    machine.run(&["ip", "address", "add", "10.98.0.1/24", "dev", "eth9"]);
    machine.run(&["ip", "link", "set", "eth9", "up"]);
    put(&machine, "/etc/environment", "COREOS_PRIVATE_IPV4=10.98.0.1\n");
    machine.run(&["systemctl", "daemon-reload"]);
    machine.run(&["systemctl", "--no-block", "start", unit]);
    let log = || machine.run(&["journalctl", "--no-pager", "-u", unit]);
    // No etcd listens at that address. If the agent gets as far as waiting for it, everything else works.
    eventually(TIMEOUT, "the agent tries to reach etcd", || {
        log().contains("etcd at https://10.99.0.53:2379 cannot be used").then_some(())
    });
    assert!(!log().contains("cannot read"), "{}", log());
    let owner = machine.run(&["stat", "-L", "-c", "%a %U", "/run/corediscover-etcd"]);
    assert!(owner.starts_with("700 ") && owner != "700 root", "no other user may read the key: {owner}");
    machine.run(&["systemctl", "stop", unit]);
    assert!(!machine.path("/run/private/corediscover-etcd").exists());
}
