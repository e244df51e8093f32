//! Runs the commands of docs/election.md, which the README also shows.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::deployments::Workstation;
use crate::host::Host as _;
use crate::machines::{Machine, Network};
use crate::manual;
use crate::released::binary;
use crate::story::{create_http_image, until_agreed, until_resolved};
use crate::wait::print_panics_at_once;

#[derive(Deserialize)]
struct CloudConfig {
    coreos: CoreOs,
}

#[derive(Deserialize)]
struct CoreOs {
    units: Vec<Unit>,
}

#[derive(Deserialize)]
struct Unit {
    name: String,
    command: String,
    /// The units that are part of CoreOS have no content.
    content: Option<String>,
}

/// Installs and starts the units of the user-data in their order, as coreos-cloudinit does. Debian does not package that
/// program, etcd2 or fleet, so the machine runs its own etcd.
fn apply_cloud_config(machine: &Machine, user_data: &str) {
    machine.shell(&format!("echo COREOS_PRIVATE_IPV4={} >>/etc/environment", machine.address));
    let config: CloudConfig = serde_saphyr::from_str(user_data).unwrap();
    let mut commands = vec!["systemctl daemon-reload".to_owned()];
    for Unit { name, command, content } in config.coreos.units {
        let Some(content) = content else { continue };
        machine.run(&["sh", "-ec", r#"printf %s "$1" >"/etc/systemd/system/$0""#, &name, &content]);
        commands.push(format!("systemctl {command} {name}"));
    }
    machine.start(&["sh", "-ec", &commands.join("\n")]);
}

/// Waits until etcd has the claims of exactly these machines.
#[track_caller]
fn until_claimed(machines: &[&Machine]) {
    let [list_claims] = manual::lines("How the election works");
    let addresses: BTreeMap<String, &String> =
        machines.iter().map(|machine| (machine.machine_id(), &machine.address)).collect();
    let expected: String = addresses
        .iter()
        .map(|(id, address)| format!("/consul.io/bootstrap/machines/{id}\n{address}\n"))
        .collect();
    machines[0].shell_until(&list_claims, &|claims| claims == expected.trim_end());
}

#[test]
fn first_three_machines_become_servers_from_user_data_or_global_units() {
    print_panics_at_once();
    let network = Network::new(27);
    let machines = [1, 2, 3, 4].map(|number| Machine::blank(&network, number));
    let all = machines.each_ref();
    let [one, two, three, four] = all;
    let program = std::fs::read(binary()).unwrap();
    for machine in all {
        machine.etcd(&all);
        machine.write("/opt/bin/corediscover", &program);
    }
    machines.iter().for_each(Machine::power_on);
    machines.iter().for_each(Machine::until_running);
    let workstation = Workstation::new(&machines);

    let [print_user_data] = manual::lines("User-data for CoreOS");
    apply_cloud_config(four, &workstation.run(&format!("command {print_user_data}; cat user-data")));
    until_claimed(&[four]);
    four.shell_until("systemctl status corediscover-agent || true", &|status| status.contains("1 of 3"));

    let [write_units, start_units] = manual::lines("Global units");
    workstation.run(&format!("command {write_units}; COREDISCOVER_MACHINES=host-2,host-3 {start_units}"));
    let servers = [two, three, four];
    until_agreed(&servers, &servers);

    // This machine has the first name and the lowest address, but it comes too late to be a server.
    workstation.run(&format!("COREDISCOVER_MACHINES=host-1,host-2,host-3 {start_units}"));
    until_agreed(&all, &servers);
    until_claimed(&all);

    for machine in [one, four] {
        create_http_image(machine, "redis", 6379);
        machine.shell("docker run -dP redis");
    }
    for machine in all {
        until_resolved(machine, "redis.service.consul", &[&one.address, &four.address]);
    }
}
