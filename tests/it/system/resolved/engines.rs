//! Tests `resolved status` while the resolver serves containers, but their engine gives them another DNS server.

use serde_json::json;

use super::machine::Machine;
use super::{put, status};

/// Mock of the docker command. A restart gives the container the current DNS server.
const DOCKER: &str = "#!/bin/sh
case $* in
  ps*) echo 1 2 ;;
  inspect*) cat /tmp/containers.json ;;
  'restart early') echo nameserver 169.254.53.1 >/tmp/early.conf ;;
esac
";

/// Asserts that `status` fails with this cause, and runs the fix that it prints.
#[track_caller]
fn fix(machine: &Machine, cause: &str) {
    let found = status(machine);
    assert!(found["Works"] == false && found["Container"].as_str().unwrap().contains(cause), "{found}");
    machine.run(&["sh", "-c", found["ContainerFix"].as_str().unwrap()]);
}

#[test]
fn status_fails_with_a_fix_until_containers_use_the_resolver() {
    let (machine, _elsewhere) = Machine::boot();
    let _agent = machine.start_agent();
    put(&machine, "/etc/systemd/system/docker.service", "[Service]\nExecStart=/usr/bin/sleep infinity\n");
    put(&machine, "/tmp/bin/docker", DOCKER);
    // All directories in PATH are read-only or belong to the host, so cover one of them.
    machine.run(&["sh", "-c", "chmod +x /tmp/bin/docker && touch /tmp/bin/corediscover"]);
    machine.run(&["mount", "--bind", "/opt/bin/corediscover", "/tmp/bin/corediscover"]);
    machine.run(&["mount", "--rbind", "/tmp/bin", "/opt/bin"]);
    let containers = json!([
        {"Name": "/early", "ResolvConfPath": "/tmp/early.conf", "HostConfig": {"Dns": []}},
        {"Name": "/own", "ResolvConfPath": "/tmp/own.conf", "HostConfig": {"Dns": ["10.99.0.53"]}},
    ]);
    put(&machine, "/tmp/containers.json", &containers.to_string());
    for path in ["/tmp/early.conf", "/tmp/own.conf"] {
        put(&machine, path, "nameserver 10.99.0.53\n");
    }
    machine.run(&["sh", "-c", "systemctl daemon-reload && systemctl start docker"]);
    machine.resolved(&["apply", "--docker", "--restart-docker", "idle"]);
    fix(&machine, "dockerd has not been restarted");
    fix(&machine, "were started before Docker's DNS setting changed: early");
    put(&machine, "/etc/docker/daemon.json", "{}");
    fix(&machine, "does not list 169.254.53.1");
    assert_eq!(status(&machine)["Works"], true);

    machine.run(&["sh", "-c", "systemctl stop docker && ln -s /run/podman/podman.sock /run/docker.sock"]);
    fix(&machine, "Podman does not give containers");
    assert_eq!(status(&machine)["Works"], true);
    machine.run(&["truncate", "--size=2M", "/etc/containers/containers.conf"]);
    let errors = machine.output(&["corediscover", "resolved", "remove", "--docker"]).stderr;
    let errors = String::from_utf8_lossy(&errors);
    assert!(errors.contains("/etc/containers/containers.conf is larger than the limit"), "{errors}");
}
