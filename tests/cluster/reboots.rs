//! Machines provisioned from user-data reboot one at a time after an update, without interrupting DNS.
//! Afterwards `fleet apply` changes one of their settings. The container network survives both.

use std::process::Command;

use corediscover_host::files::write_atomic;
use serde_json::Value;

use crate::host::Host;
use crate::machines::{Machine, Network, TIMEOUT};
use crate::network::status::{Diagnostics, until_connected};
use crate::over_ssh::vagrant_key;
use crate::released::{ProvisionServer, binary};
use crate::story::{RequestLoop, create_http_image, until_agreed, until_resolved};
use crate::wait::{eventually, print_panics_at_once};

const PROGRAM: &str = "/opt/bin/corediscover";
const NAME: &str = "redis.service.consul";
const UNIT: &str = "corediscover-reboot.service";

/// Requests a reboot on all machines at once, and powers each one on again after it has shut down.
fn all_reboot(machines: &[&Machine]) {
    for machine in machines {
        machine.run(&["touch", "/run/reboot-required"]);
    }
    let mut left = machines.to_vec();
    while !left.is_empty() {
        let first = eventually(TIMEOUT, "the next machine reboots", || {
            left.iter().position(|machine| machine.is_off())
        });
        let rebooted = left.remove(first);
        assert!(!left.iter().any(|machine| machine.is_off()), "two machines reboot at the same time");
        rebooted.power_on();
        rebooted.until_running();
    }
}

/// `fleet apply` changes the DNS port of machines that `fleet` did not set up, without modifying their unit
/// files.
fn change_dns_port(machines: &[&Machine]) {
    let home = tempfile::tempdir().unwrap();
    let key = home.path().join("key");
    write_atomic(&key, &vagrant_key(), 0o600).unwrap();
    let units = || {
        let text =
            |machine: &&Machine| machine.run(&["cat", "/etc/systemd/system/corediscover-agent.service"]);
        machines.iter().map(text).collect::<Vec<_>>()
    };
    let before = units();
    let mut command = Command::new(binary());
    command.env_clear().env("HOME", home.path()).env("PATH", "/usr/bin:/bin");
    command.args(["fleet", "--accept-new", "--identity"]).arg(&key).args(["apply", "--set", "dns-port=8653"]);
    let hosts = machines.iter().map(|machine| format!("core@{}", machine.address));
    let output = command.args(hosts).output().unwrap();
    let (change, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{change}{stderr}");
    assert_eq!(change.matches(": dns_port: 8600 -> 8653\n").count(), machines.len(), "{change}{stderr}");
    assert_eq!(units(), before);
    for machine in machines {
        machine.until(&[PROGRAM, "resolved", "status", "--json", "--dns-port", "8653"], |text| {
            serde_json::from_str::<Value>(text).is_ok_and(|status| status["Works"] == true)
        });
    }
}

#[test]
fn all_machines_reboot_after_an_update_without_failed_dns_queries() {
    print_panics_at_once();
    let network = Network::new(13);
    let machines: Vec<Machine> = (1..=3).map(|number| Machine::blank(&network, number)).collect();
    let [one, two, three] = &machines[..] else { panic!("three machines") };
    let all_machines = [one, two, three];
    let addresses = all_machines.map(|machine| machine.address.as_str());
    let server = ProvisionServer::start(&network.host(), &["--join", &addresses.join(","), "--network"]);
    let user_data = server.get("cloud-init/user-data");
    for machine in all_machines {
        machine.user_data(&user_data);
        machine.power_on();
    }
    until_resolved(one, "consul.service.consul", &addresses);
    until_agreed(&all_machines, &all_machines);
    for machine in all_machines {
        create_http_image(machine, "redis", 6379);
        machine.run(&["docker", "run", "-dP", "--restart", "always", "redis"]);
        machine.run(&[PROGRAM, "units", "--only", UNIT, "--out", "/etc/systemd/system"]);
        machine.run(&["systemctl", "enable", "--now", UNIT]);
    }
    for machine in all_machines {
        until_resolved(machine, NAME, &addresses);
    }

    for (asking, rebooting) in [(one, &[two, three][..]), (two, &[one])] {
        let questions = RequestLoop::start(asking, NAME);
        all_reboot(rebooting);
        until_resolved(asking, NAME, &addresses);
        let lock = ["curl", "-sS", "http://127.0.0.1:8500/v1/operator/reboot-lock"];
        asking.until(&lock, |text| text == "null");
        questions.assert_no_failures();
    }
    change_dns_port(&all_machines);
    let hosts: [&dyn Host; 3] = [one, two, three];
    let _diagnostics = Diagnostics(&hosts);
    until_connected(&hosts);
}
