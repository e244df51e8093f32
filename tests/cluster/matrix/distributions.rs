//! Runs the main job on whole machines of other Debian releases, which have other versions of systemd, Docker,
//! etcd, cloud-init, OpenSSH and HAProxy.

use std::process::Command;

use corediscover_host::files::{MODE_PRIVATE, write_atomic};
use serde_json::Value;

use super::job::{main_job, main_job_with_proxies, until_formed};
use crate::fleet::INSTALLED;
use crate::host::Host;
use crate::machines::{DEBIAN_13, Machine, Network, TIMEOUT, UNSTABLE};
use crate::over_ssh::vagrant_key;
use crate::released::{ProvisionServer, binary};
use crate::wait::{eventually, print_panics_at_once};

/// The image built by `make test-all`.
const DEBIAN_11: &str = "corediscover-node-bullseye";

/// Creates a blank machine from each image.
fn machines(network: &Network, images: &[&str]) -> Vec<Machine> {
    images.iter().zip(1..).map(|(image, number)| Machine::of_image(image, network, number)).collect()
}

fn hosts(machines: &[Machine]) -> Vec<&dyn Host> {
    machines.iter().map(|machine| machine as &dyn Host).collect()
}

/// Boots the machines with user-data that forms the cluster through an etcd on the last machine. The machines
/// from index `first_proxy` on run the proxy. They download the binary from the returned servers.
fn boot_with_user_data(network: &Network, machines: &[Machine], first_proxy: usize) -> [ProvisionServer; 2] {
    let servers = machines.len().min(3).to_string();
    // The releases' versions of etcd are too far apart to form one etcd cluster.
    let last = machines.last().unwrap();
    last.etcd(&[last]);
    let etcd = format!("http://{}:2379", last.address);
    let flags = ["--servers", &servers, "--etcd", &etcd, "--proxy"];
    let without_proxy = ProvisionServer::start(&network.host(), &flags[..4]);
    let with_proxy = ProvisionServer::start(&network.host(), &flags);
    for (index, machine) in machines.iter().enumerate() {
        let server = if index < first_proxy { &without_proxy } else { &with_proxy };
        machine.user_data(&server.get("cloud-init/user-data"));
    }
    machines.iter().for_each(Machine::power_on);
    machines.iter().for_each(Machine::until_running);
    until_formed(&hosts(machines));
    [without_proxy, with_proxy]
}

/// Boots the machines, and runs `fleet up` with `flags` on them.
fn boot_and_fleet_up(machines: &[Machine], flags: &[&str]) {
    machines.iter().for_each(Machine::power_on);
    machines.iter().for_each(Machine::until_running);
    let home = tempfile::tempdir().unwrap();
    let key = home.path().join("key");
    write_atomic(&key, &vagrant_key(), MODE_PRIVATE).unwrap();
    let addresses: Vec<&str> = machines.iter().map(|machine| machine.address.as_str()).collect();
    let fleet = |arguments: &[&str]| {
        let mut command = Command::new(binary());
        command.env_clear().env("HOME", home.path()).args(["fleet", "--accept-new", "--user", "core"]);
        command.arg("--identity").arg(&key).args(["--machines", &addresses.join(",")]);
        command.args(arguments).output().unwrap()
    };
    eventually(TIMEOUT, "all machines accept SSH logins", || {
        fleet(&["list-machines"]).status.success().then_some(())
    });
    let up = fleet(&[&["up", "--wait", "4m"], flags].concat());
    assert!(up.status.success(), "{}", String::from_utf8_lossy(&up.stderr));
}

/// Waits until the resolver forwards queries to the agent with this method.
#[track_caller]
fn until_resolver_mode(host: &dyn Host, mode: &str) {
    host.shell_until(&format!("{INSTALLED} resolved status --json"), &|json| {
        serde_json::from_str::<Value>(json).unwrap()["Mode"] == mode
    });
}

/// A `dns-delegate` file would inherit DNSSEC, so the resolver unit uses the link while DNSSEC is on.
fn dnssec_needs_the_link(host: &dyn Host) {
    let file = "/run/systemd/resolved.conf.d/dnssec.conf";
    let enable = format!("printf '[Resolve]\\nDNSSEC=yes\\n' >{file}");
    until_resolver_mode(host, "delegate");
    host.shell_until("systemctl is-active corediscover-resolved.service", &|_| true);
    for (change, mode) in [(enable, "link"), (format!("rm {file}"), "delegate")] {
        host.shell(&format!(
            "{change} && systemctl reset-failed systemd-resolved && systemctl restart systemd-resolved \
             && systemctl restart corediscover-resolved"
        ));
        until_resolver_mode(host, mode);
    }
}

#[test]
fn debian_11_does_the_main_job_but_refuses_its_old_haproxy() {
    print_panics_at_once();
    let network = Network::new(70);
    let machines = machines(&network, &[DEBIAN_11; 2]);
    boot_and_fleet_up(&machines, &[]);
    until_resolver_mode(&machines[0], "link");

    // The version of `resolvectl` in Debian 11 colours the message that distinguishes a missing name from a failure.
    let status =
        machines[0].try_shell(&format!("{INSTALLED} resolved status --json --domain missing.consul"));
    let status = String::from_utf8_lossy(&status.stdout);
    assert!(status.contains("Machine") && !status.contains("resolve call failed"), "{status}");

    // With Docker on its PATH, the proxy would download HAProxy's image instead.
    let refused = machines[0].try_shell(&format!("timeout 120 env PATH=/usr/sbin {INSTALLED} proxy"));
    let message = String::from_utf8_lossy(&refused.stderr);
    assert_eq!(refused.status.code(), Some(1), "{message}");
    assert!(message.contains("2.2") && message.contains("or later"), "{message}");

    main_job_with_proxies(&hosts(&machines), &[]);
}

#[test]
fn debian_13_does_the_main_job() {
    print_panics_at_once();
    let network = Network::new(71);
    let machines = machines(&network, &[DEBIAN_13]);
    let _servers = boot_with_user_data(&network, &machines, 0);
    until_resolver_mode(&machines[0], "link");
    main_job(&hosts(&machines));
}

#[test]
fn merging_the_system_extension_starts_the_agent_on_debian_13() {
    print_panics_at_once();
    let network = Network::new(74);
    let machine = Machine::of_image(DEBIAN_13, &network, 1);
    machine.write("/root/corediscover", &std::fs::read(binary()).unwrap());
    machine.etcd(&[&machine]);
    machine.power_on();
    machine.until_running();
    machine.shell(
        "/root/corediscover sysext --system _any --servers 1 --etcd http://127.0.0.1:2379 \
         --out /run/extensions/corediscover && systemd-sysext refresh",
    );
    machine.shell_until("getent ahostsv4 consul.service.consul", &|response| {
        response.starts_with(&machine.address)
    });
}

#[test]
fn debian_unstable_does_the_main_job_with_dns_delegation() {
    print_panics_at_once();
    let network = Network::new(72);
    let machines = machines(&network, &[UNSTABLE; 2]);
    boot_and_fleet_up(&machines, &["--proxy"]);
    until_resolver_mode(&machines[0], "delegate");
    dnssec_needs_the_link(&machines[1]);
    main_job(&hosts(&machines));
}

#[test]
fn cluster_of_three_debian_releases_does_the_main_job() {
    print_panics_at_once();
    let network = Network::new(73);
    let machines = machines(&network, &[DEBIAN_11, DEBIAN_13, UNSTABLE]);
    // The HAProxy of Debian 11 is too old.
    let _servers = boot_with_user_data(&network, &machines, 1);
    let hosts = hosts(&machines);
    main_job_with_proxies(&hosts, &hosts[1..]);
}
