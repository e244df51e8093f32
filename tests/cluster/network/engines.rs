//! The container network across three releases of Docker, with settings so small that it reaches its limits.

use super::container::IMAGE;
use super::status::{Diagnostics, until_connected, until_problem};
use super::workload::Workload;
use super::{DEFAULT, outages, refusal, removal, setup};
use crate::host::Host;
use crate::machines::{DEBIAN_13, Machine, Network, UNSTABLE};
use crate::operator::Operator;
use crate::wait::print_panics_at_once;

/// This range has room for two networks of four machines, with eight addresses in each block.
const RANGE: &str = "10.188.0.0/26";
const SMALL: [&str; 6] =
    ["--network-range", RANGE, "--network-block-prefix", "29", "--network-max-machines", "4"];

#[test]
fn network_spans_docker_20_to_28_and_reports_its_limits() {
    print_panics_at_once();
    let network = Network::new(75);
    // The workload's second machine has the published port, which Docker 28 filters differently.
    let machines = [
        Machine::of_image(DEBIAN_13, &network, 1),
        Machine::of_image(UNSTABLE, &network, 2),
        Machine::blank(&network, 3),
    ];
    setup::boot(&machines);
    let all = machines.each_ref();
    let [middle, newest, oldest] = all;
    let versions = all.map(docker_major_version);
    assert!(matches!(versions, [26, unstable, 20] if unstable >= 28), "{versions:?}");
    let hosts: [&dyn Host; 3] = [middle, newest, oldest];
    let _diagnostics = Diagnostics(&hosts);
    let operator = Operator::new();
    operator.run_ok(&all, &[&["up", "--wait", "4m", "--secure", "--network"][..], &SMALL].concat());
    until_connected(&hosts);

    let workload = Workload::start(hosts);
    workload.check();
    workload.check_nat_and_published_port();
    for machine in [middle, newest] {
        outages::survives_a_reboot(&workload, machine);
        outages::survives_a_restart_of_docker(&workload, machine);
        outages::restores_flushed_rules(&workload, machine);
    }

    all.into_iter().for_each(reports_a_full_block);
    let message = refusal(newest, "corediscover network create third");
    assert!(message.contains("room for 2 networks") && message.contains("--network-range"), "{message}");
    reports_missing_docker(oldest);
    reports_missing_wireguard(oldest);
    until_connected(&hosts);
    workload.check();

    removal::deletes_a_network_once_it_is_unused(&workload);
    newest.shell("corediscover network create third");
    removal::fleet_turns_the_network_off(&operator, &all);
}

fn docker_major_version(machine: &Machine) -> u32 {
    machine.shell("docker version -f '{{.Server.Version}}' | cut -d. -f1").parse().unwrap()
}

/// Fills the machine's block in the default network, where the workload has one container.
fn reports_a_full_block(machine: &Machine) {
    let run = format!("docker run -d --label filler --network {DEFAULT} {IMAGE}");
    let capacity = 1 + (0..8).take_while(|_| machine.try_shell(&run).status.success()).count();
    // The machine has one of the eight addresses, and the first and the last are reserved.
    assert_eq!(capacity, 5, "{}", machine.name);
    until_problem(machine, "full_block", "is full");
    // A full block is a warning, so the command succeeds.
    machine.shell_until("corediscover network status 2>&1", &|report| report.contains("is full"));
    machine.shell("docker rm -f $(docker ps -aq --filter label=filler)");
}

fn reports_missing_docker(machine: &Machine) {
    // The mask keeps units that want Docker from starting it again.
    machine.shell("systemctl mask --runtime --now docker.socket docker.service");
    until_problem(machine, "docker", "Docker");
    refusal(machine, "corediscover network status");
    machine.shell("systemctl unmask --runtime docker.socket docker.service && systemctl start docker");
}

/// Boots the machine without any WireGuard, and then installs `wireguard-go` again, as the fix advises.
fn reports_missing_wireguard(machine: &Machine) {
    setup::hide_kernel_wireguard(machine);
    machine.shell("mv /usr/bin/wireguard* /root");
    machine.reboot();
    until_problem(machine, "device", "wireguard-go");
    refusal(machine, "corediscover network status");
    machine.shell("mv /root/wireguard* /usr/bin");
}
