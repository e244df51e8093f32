//! The container network on whole machines, from `fleet up --network` to its removal.

mod access;
mod container;
mod discovery;
mod doctor;
mod documented;
mod engines;
mod outages;
mod removal;
pub(crate) mod setup;
pub(crate) mod status;
pub(crate) mod workload;

use self::status::{Diagnostics, until_connected};
use self::workload::Workload;
use crate::host::Host;
use crate::machines::{Machine, Network};
use crate::operator::Operator;
use crate::wait::print_panics_at_once;

/// The network that always exists.
const DEFAULT: &str = "corediscover";
/// The network that [`Workload::start`] creates.
const SHOP: &str = "shop";
const UNIT: &str = "corediscover-network.service";
const API: &str = "http://127.0.0.1:8500/v1";

#[test]
fn containers_communicate_encrypted_and_isolated_through_outages() {
    let network = Network::new(29);
    print_panics_at_once();
    let machines = [1, 2, 3].map(|number| Machine::blank(&network, number));
    setup::boot(&machines);
    let all = machines.each_ref();
    let [one, two, three] = all;
    let hosts: [&dyn Host; 3] = [one, two, three];
    let _diagnostics = Diagnostics(&hosts);

    // The first machine is the only server. The others leave the catalog whenever their agents stop.
    let operator = Operator::new();
    operator.run_ok(&[one, two], &["up", "--secure", "--proxy"]);
    status::assert_removed(one);
    documented::turn_on(&operator, &[one, two]);
    operator.run_ok(&all, &["up", "--servers", "1"]);
    until_connected(&hosts);

    let workload = Workload::start(hosts);
    workload.check();
    workload.check_nat_and_published_port();
    documented::container_is_reached_in_both_networks(&workload);
    discovery::uses_container_addresses(&workload);
    access::callers_without_a_token_are_refused(one);

    outages::survives_a_reboot(&workload, two);
    outages::drops_traffic_that_would_bypass_the_tunnel(&workload);
    outages::survives_a_restart_of_docker(&workload, two);
    outages::restores_flushed_rules(&workload, two);
    outages::turns_forwarding_on_again(&workload, two);
    outages::survives_the_loss_of_all_agents(&workload, two);
    outages::survives_an_invalid_setting(&workload, two);
    outages::resolves_names_after_a_failed_restart(&workload, two);
    outages::follows_a_lower_mtu(&workload);
    doctor::finds_each_fault(three);

    removal::is_refused_while_containers_are_attached(&workload, &operator, &all);
    removal::deletes_a_network_once_it_is_unused(&workload);
    removal::uninstall_releases_the_peer(three, &hosts[..2]);
    workload.client.until_fetches_by_name(&workload.web, DEFAULT);
    removal::fleet_turns_the_network_off(&operator, &[one, two]);
}

/// Runs a script that must exit with status 1, and returns its stderr.
#[track_caller]
fn refusal(host: &dyn Host, script: &str) -> String {
    let output = host.try_shell(script);
    assert_eq!(output.status.code(), Some(1), "{}: {script}: {output:?}", host.name());
    String::from_utf8(output.stderr).unwrap()
}

/// Calls `action` on all items at the same time.
fn in_parallel<T: Sync>(items: &[T], action: impl Fn(&T) + Sync) {
    std::thread::scope(|scope| {
        for item in items {
            scope.spawn(|| action(item));
        }
    });
}
