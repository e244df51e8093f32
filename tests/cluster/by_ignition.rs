//! Machines provisioned by the real Ignition binary before their first boot, without etcd.

use corediscover_host::files::{MODE_PUBLIC, write_atomic};

use crate::host::Host;
use crate::ignition::apply;
use crate::machines::{Machine, Network};
use crate::network::status::{Diagnostics, until_connected};
use crate::released::ProvisionServer;
use crate::story::{until_agreed, until_resolved};
use crate::wait::print_panics_at_once;

#[test]
fn machines_provisioned_by_ignition_form_a_cluster_without_etcd() {
    print_panics_at_once();
    let network = Network::new(3);
    let machines: Vec<Machine> = (1..=4).map(|number| Machine::blank(&network, number)).collect();
    let all: Vec<&Machine> = machines.iter().collect();
    let servers: Vec<&str> = machines[..3].iter().map(|machine| machine.address.as_str()).collect();
    let server = ProvisionServer::start(&network.host(), &["--join", &servers.join(","), "--network"]);
    let work = tempfile::tempdir().unwrap();
    let root = apply(work.path(), &server.get("ignition"));
    // Make systemd treat this as the first boot, so that it enables the units from Ignition. Flatcar's image
    // does the same.
    write_atomic(&root.join("etc/machine-id"), b"uninitialized\n", MODE_PUBLIC).unwrap();
    for machine in &machines {
        machine.copy_in(&root);
        machine.power_on();
    }
    until_agreed(&all, &all[..3]);
    for machine in &all {
        until_resolved(machine, "consul.service.consul", &servers);
    }
    let hosts: Vec<&dyn Host> = machines.iter().map(|machine| machine as &dyn Host).collect();
    let _diagnostics = Diagnostics(&hosts);
    until_connected(&hosts);
}
