//! Deleting a network, removing a machine, and turning the container network off.

use serde_json::json;

use super::container::Container;
use super::status::{assert_removed, topology, until_connected};
use super::workload::Workload;
use super::{DEFAULT, SHOP, documented, refusal};
use crate::host::Host;
use crate::machines::Machine;
use crate::operator::Operator;

pub(super) fn is_refused_while_containers_are_attached(
    workload: &Workload<'_>,
    operator: &Operator,
    machines: &[&Machine],
) {
    let (code, _, message) = operator.fleet(machines, &["up", "--no-network"]);
    assert!(code == 1 && message.contains("container"), "{code}: {message}");
    until_connected(&workload.hosts);
    workload.check_names();
}

pub(super) fn deletes_a_network_once_it_is_unused(workload: &Workload<'_>) {
    let host = workload.both.host;
    let (list, delete) = ("corediscover network list", format!("corediscover network delete {SHOP}"));
    // Now only containers on other machines use the network.
    workload.both.remove();
    let message = refusal(host, &delete);
    assert!(message.contains(SHOP) && message.contains("force"), "{message}");
    assert!(host.shell(list).contains(SHOP));

    workload.cart.remove();
    workload.db.remove();
    host.shell_until(&delete, &|_| true);
    host.shell_until(list, &|table| table.contains(DEFAULT) && !table.contains(SHOP));
    for host in workload.hosts {
        let networks = "docker network ls --filter label=corediscover.network --format '{{.Name}}'";
        host.shell_until(networks, &|names| names == DEFAULT);
        host.shell_until("ip -brief link", &|links| links.matches("br-core").count() == 1);
    }
}

pub(super) fn uninstall_releases_the_peer(machine: &Machine, remaining: &[&dyn Host]) {
    let attached = Container::run(machine, "straggler", DEFAULT, "");
    let report = machine.shell("corediscover uninstall 2>&1");
    assert!(report.contains(attached.name), "the disconnected container must be named: {report}");
    assert_removed(machine);
    until_connected(remaining);
    assert_eq!(topology(remaining[0])["Peers"].as_array().unwrap().len(), remaining.len());
}

pub(super) fn fleet_turns_the_network_off(operator: &Operator, machines: &[&Machine]) {
    for machine in machines {
        machine.shell("docker ps -aq | xargs -r docker rm -f");
    }
    documented::turn_off(operator, machines);
    // A later run must not turn the network on again.
    operator.run_ok(machines, &["up"]);
    for machine in machines {
        assert_removed(*machine);
        machine.shell("! systemctl is-enabled corediscover-network");
    }
    assert_eq!(topology(machines[0])["Peers"], json!([]));
}
