//! Registers the containers and pods of a real Podman, and runs the main job on it.

use super::job::main_job;
use super::swarm::{FLEET, fleet_up, until_ports};
use crate::fleet::INSTALLED;
use crate::host::Host;
use crate::machines::{Machine, Network};
use crate::story::{until_resolved, until_resolver_is};
use crate::wait::print_panics_at_once;

/// The images that `make test-all` builds: Debian 13 with Podman 5, and Debian 12 with Podman 4.
const PODMAN_5: &str = "corediscover-node-podman";
const PODMAN_4: &str = "corediscover-node-podman4";
/// Podman's storage is on the machine's volume, where overlayfs works.
const STORAGE: &str = r#"[storage]
driver = "overlay"
runroot = "/run/containers/storage"
graphroot = "/var/lib/docker/podman"
"#;
/// A machine in a container may lack the `pids` controller. Without `dns_servers`, Podman would fall back to
/// public DNS servers, so this names its own bridge, where nothing answers.
const SETTINGS: &str = "[containers]\npids_limit = 0\ndns_servers = [\"10.88.0.1\"]\n";
/// Leaves Podman as the machine's only engine.
const USE_PODMAN: &str = "set -e
systemctl disable --now docker.socket docker.service containerd.service podman.socket podman.service
rm -rf /usr/bin/docker /usr/sbin/dockerd /lib/systemd/system/docker.* /etc/init.d/docker /etc/docker /run/docker.sock
ip link delete docker0
groupdel docker
systemctl enable podman-restart.service";
/// Creates the image `web`, which serves its files on port 80, and the image `side`, which exposes no port.
const IMPORT_IMAGES: &str = r#"set -e
cd /root/image
for program in sh httpd sleep nslookup; do ln -s busybox bin/$program; done
tar -cf ../image.tar .
podman import --change 'CMD ["/bin/httpd","-f","-p","80"]' --change 'EXPOSE 80' ../image.tar web
podman import --change 'CMD ["/bin/sleep","100000"]' ../image.tar side"#;

/// Waits until exactly these services are registered, given as `CONTAINER:PORT` in alphabetical order.
#[track_caller]
fn until_registered(machine: &Machine, services: &[&str]) {
    machine.shell_until("curl -fsS http://127.0.0.1:8500/v1/agent/services", &|body| {
        let found: serde_json::Value = serde_json::from_str(body).unwrap();
        let ids = found.as_object().unwrap().keys();
        let mut ids: Vec<&str> = ids.filter_map(|id| Some(id.split_once(':')?.1)).collect();
        ids.sort_unstable();
        ids == services
    });
}

#[test]
fn podman_5_has_its_pods_registered_and_does_the_main_job() {
    print_panics_at_once();
    let network = Network::new(80);
    let machine = &Machine::of_image(PODMAN_5, &network, 1);
    provision(machine);
    pods(machine);
    states(machine);
    machine.shell("podman kill plain; podman rm -f -t 0 plain");
    main_job(&[machine]);
}

#[test]
fn podman_4_has_its_pods_registered_and_keeps_dns_after_uninstall() {
    print_panics_at_once();
    let network = Network::new(82);
    let machine = &Machine::of_image(PODMAN_4, &network, 1);
    provision(machine);
    pods(machine);
    uninstall_with_a_running_container(machine);
}

/// Returns the part of a line of `output` that follows `start`, up to a backtick or the end of the line.
#[track_caller]
fn command_after<'a>(output: &'a str, start: &str) -> &'a str {
    output.split_once(start).and_then(|(_, rest)| rest.split(['`', '\n']).next()).expect(output)
}

/// Sets up the machine with the commands that `fleet up` and `doctor` print.
fn provision(machine: &Machine) {
    let busybox = std::fs::read("/bin/busybox").expect("the Debian package busybox-static is installed");
    machine.write("/root/image/bin/busybox", &busybox);
    // Debian 12 starts Podman at boot.
    machine.write("/etc/containers/storage.conf", STORAGE.as_bytes());
    machine.write("/etc/containers/containers.conf", SETTINGS.as_bytes());
    machine.power_on();
    machine.until_running();
    machine.shell(USE_PODMAN);
    machine.shell(IMPORT_IMAGES);
    let notes = fleet_up(machine, &[machine]);
    for advice in ["provide it with `", "then repeat this command: "] {
        machine.shell(command_after(&notes, advice));
    }
    fleet_up(machine, &[machine]);
    until_resolver_is(machine, "active");

    machine.shell("podman run -d --stop-signal KILL --name early side");
    let doctor = format!("{INSTALLED} doctor");
    let findings = machine.shell_until(&format!("! {doctor}"), &|findings| findings.contains("dns_servers"));
    machine.shell(&format!("mkdir {}", command_after(&findings, "mkdir ")));
    machine.shell_until(&doctor, &|_| true);
    assert!(findings.contains(command_after(&notes, "restart them: ")), "{notes}");
    assert!(!fleet_up(machine, &[machine]).contains("dns_servers"));
    machine.shell("podman rm -f early");
}

fn uninstall_with_a_running_container(machine: &Machine) {
    let file = "/etc/containers/containers.conf.d/site.conf";
    machine.shell("podman run -d --stop-signal KILL --name late side");
    machine.shell(&format!("cp /etc/containers/containers.conf.d/corediscover.conf {file}"));
    let refusal = machine.shell(&format!("! {INSTALLED} uninstall 2>&1"));
    assert!(refusal.contains("nothing was uninstalled") && refusal.contains(file), "{refusal}");
    machine.shell_until("podman exec late nslookup -type=a consul.service.consul", &|_| true);

    machine.shell(&format!("rm {file} && {INSTALLED} resolved remove --docker && {INSTALLED} uninstall"));
    machine.shell_until("podman exec late nslookup -type=a localhost", &|response| {
        response.contains("127.0.0.1")
    });
    let servers = machine.shell("podman restart late && podman exec late busybox cat /etc/resolv.conf");
    assert!(!servers.contains("169.254.53.1"), "{servers}");
}

fn pods(machine: &Machine) {
    // No other machine can reach this pod, so it is never registered.
    machine.shell("podman network create app && podman pod create --name private --network app");
    machine.shell("podman run -d --pod private --name hidden web");
    machine.shell("podman pod create --name shop -p 8080:80 -p 8081:81 -l SERVICE_TAGS=pod");
    machine.shell("podman run -d --pod shop --name front web");
    machine.shell("podman run -d --pod shop --name admin -l SERVICE_81_NAME=admin side /bin/httpd -f -p 81");
    machine.shell("podman run -d --pod shop --name sidecar side");
    until_registered(machine, &["admin:81", "front:80"]);
    for (service, port) in [("pod.web", "8080"), ("admin", "8081")] {
        until_resolved(machine, &format!("{service}.service.consul"), &[&machine.address]);
        until_ports(machine, service, &[port]);
        let request = format!("curl -fsS -o /dev/null http://{service}.service.consul:{port}/bin/httpd");
        machine.shell_until(&request, &|_| true);
    }
    let status = machine.shell(&format!("{FLEET} --machines {} status", machine.address));
    assert!(status.lines().any(|line| line.contains(" front ") && line.contains(" 20")), "{status}");
    let lookup = "podman exec sidecar nslookup web.service.consul || true";
    machine.shell_until(lookup, &|response| response.contains(&machine.address));

    machine.shell("podman stop -t 0 front");
    until_registered(machine, &["admin:81"]);
    machine.shell("podman pod stop -t 0 shop");
    until_registered(machine, &[]);
    machine.shell("podman pod start shop");
    until_registered(machine, &["admin:81", "front:80"]);
    let explanation = machine.shell(&format!("{INSTALLED} explain hidden 2>&1 || true"));
    assert!(explanation.contains("publish"), "{explanation}");
    machine.shell("podman pod rm -f -t 0 shop private");
    until_registered(machine, &[]);
}

fn states(machine: &Machine) {
    let name = "web.service.consul";
    machine.shell(
        "podman run -d --name plain -p 8090:80 -l SERVICE_DRAIN=maintenance \
         --health-cmd 'sleep 0' --health-interval disable web",
    );
    until_registered(machine, &["plain:80"]);
    machine.shell("podman healthcheck run plain");
    until_resolved(machine, name, &[&machine.address]);

    machine.shell("podman pause plain");
    until_resolved(machine, name, &[]);
    until_registered(machine, &["plain:80"]);
    machine.shell("podman unpause plain");
    until_resolved(machine, name, &[&machine.address]);

    // An initialised container has the health status `reset`, which Docker does not have.
    machine.shell("podman stop -t 0 plain && podman init plain");
    until_registered(machine, &[]);
    let explain = format!("{INSTALLED} explain plain 2>&1 || true");
    machine.shell_until(&explain, &|explanation| explanation.contains("plain is not running"));
    machine.shell("podman start plain && podman healthcheck run plain");
    until_resolved(machine, name, &[&machine.address]);

    // The container's process ignores SIGTERM, like any PID 1 without a handler for it.
    machine.start(&["podman", "stop", "-t", "600", "plain"]);
    until_resolved(machine, name, &[]);
    until_registered(machine, &["plain:80"]);
    assert_eq!(machine.shell("podman inspect -f '{{.State.Status}}' plain"), "stopping");
}
