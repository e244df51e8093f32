//! The container network keeps working through reboots, restarts and the loss of the cluster.

use super::status::{topology, until_connected, until_problem};
use super::workload::Workload;
use super::{DEFAULT, UNIT, in_parallel};
use crate::host::Host;
use crate::machines::Machine;

/// Removes the network's chains and all jumps to them, as the reload of a firewall does.
pub(super) const FLUSH_RULES: &str =
    r#"rules=$(iptables-save) && echo "$rules" | grep -v COREDISCOVER | iptables-restore -w"#;
const LIST_RULES: &str = "iptables-save | grep '^-A.*COREDISCOVER' | sort";
/// Stops the agent, and keeps it from starting at boot or as another unit's dependency.
const DISABLE_AGENT: &str = r"set -e; dir=/etc/systemd/system/corediscover-agent.service.d; mkdir -p $dir
    printf '[Unit]\nConditionPathExists=!/root/no-agent\n' >$dir/50-test.conf; touch /root/no-agent
    systemctl daemon-reload; systemctl stop corediscover-agent";
const ENABLE_AGENT: &str = "rm /root/no-agent && systemctl start --no-block corediscover-agent";

pub(super) fn survives_a_reboot(workload: &Workload<'_>, machine: &Machine) {
    let before = topology(machine);
    machine.reboot();
    workload.check();
    assert_eq!(topology(machine), before, "a machine keeps its key and its blocks");
}

pub(super) fn survives_a_restart_of_docker(workload: &Workload<'_>, machine: &Machine) {
    // Docker's unit allows only three starts per minute.
    machine.shell("systemctl reset-failed docker && systemctl restart docker");
    workload.check();
    workload.check_nat_and_published_port();
}

pub(super) fn restores_flushed_rules(workload: &Workload<'_>, machine: &Machine) {
    until_connected(&workload.hosts);
    let before = machine.shell(LIST_RULES);
    assert_ne!(before, "");
    machine.shell(FLUSH_RULES);
    machine.shell_until(LIST_RULES, &|rules| rules == before);
    workload.check();
}

pub(super) fn turns_forwarding_on_again(workload: &Workload<'_>, machine: &Machine) {
    machine.shell("sysctl net.ipv4.ip_forward=0");
    machine.shell_until("sysctl -n net.ipv4.ip_forward", &|value| value == "1");
    workload.check_connectivity();
}

pub(super) fn resolves_names_after_a_failed_restart(workload: &Workload<'_>, machine: &Machine) {
    let directory = format!("/run/systemd/system/{UNIT}.d");
    machine.shell(&format!(
        r"mkdir -p {directory} && printf '[Service]\nExecStart=\nExecStart=/bin/false\n' >{directory}/50-test.conf"
    ));
    machine.shell(&format!("systemctl daemon-reload && ! systemctl restart {UNIT}"));
    machine.shell_until("ss -lnu 'sport = 53'", &|sockets| !sockets.contains("169.254.53.1%"));
    workload.check_names();
    machine.shell(&format!("rm -r {directory} && systemctl daemon-reload && systemctl restart {UNIT}"));
}

/// The unit fails with an invalid setting, but first restores the network, as it must after a reboot.
pub(super) fn survives_an_invalid_setting(workload: &Workload<'_>, machine: &Machine) {
    let file = "/etc/corediscover/network.env";
    machine.shell(&format!("echo 'COREDISCOVER_NETWORK_MTU=1300 # VPN' >{file}"));
    machine.shell(&format!(
        "systemctl stop {UNIT} && ip link delete wg-corediscover && ! systemctl start {UNIT}"
    ));
    machine.shell_until(&format!("journalctl -u {UNIT}"), &|log| log.contains(file));
    workload.check_connectivity();
    machine.shell(&format!("systemctl stop {UNIT} && rm {file} && systemctl start {UNIT}"));
}

/// A VPN client's routing rule must not make the first machine send the containers' traffic unencrypted.
pub(super) fn drops_traffic_that_would_bypass_the_tunnel(workload: &Workload<'_>) {
    let [one, two, _] = workload.hosts;
    let (target, counter) = (workload.web.address(DEFAULT), "POSTROUTING -d 10.188.0.0/14 -o eth0");
    one.shell(&format!(
        "iptables -w -t mangle -A {counter} && ip route add default via {} table 52 && ip rule add to 10.188.0.0/14 lookup 52",
        two.address()
    ));
    until_problem(one, "device", "routing rule");
    workload.client.shell(&format!("! timeout 1 wget -qO- http://{target}/secret"));
    one.shell(&format!("! curl -sm 1 http://{target}/secret"));
    let counters = one.shell("iptables-save -c -t mangle && ip rule delete lookup 52");
    assert!(counters.contains(&format!("[0:0] -A {counter}")), "{counters}");
    one.shell(&format!("iptables -w -t mangle -D {counter}"));
    workload.check_connectivity();
}

/// Existing containers keep their larger MTU, and must learn the new one from ICMP messages.
pub(super) fn follows_a_lower_mtu(workload: &Workload<'_>) {
    in_parallel(&workload.hosts, |host| {
        host.shell("ip link set eth0 mtu 1400");
        host.shell_until("cat /sys/class/net/wg-corediscover/mtu", &|mtu| mtu == "1320");
    });
    workload.check_large_transfer();
}

/// Traffic needs neither the agents nor the network's units, and `rebooted` comes up from its local state.
pub(super) fn survives_the_loss_of_all_agents(workload: &Workload<'_>, rebooted: &Machine) {
    let on_all_machines = |script: &str| in_parallel(&workload.hosts, |host| drop(host.shell(script)));
    let before = topology(rebooted);
    // The server stops last, so that it removes the clients from the catalog.
    for host in workload.hosts.iter().rev() {
        host.shell(DISABLE_AGENT);
    }
    for host in workload.hosts {
        until_problem(host, "cluster", "agent");
    }
    workload.check_connectivity();

    // The boot does not finish, because the resolver unit waits for the agent.
    rebooted.shut_down();
    rebooted.power_on();
    rebooted.until(&["systemctl", "is-active", "docker"], |_| true);
    workload.check_connectivity();

    on_all_machines(&format!("systemctl stop {UNIT}"));
    workload.check_by_address();
    on_all_machines(&format!("! systemctl is-active corediscover-agent {UNIT}"));

    on_all_machines(&format!("{ENABLE_AGENT} && systemctl start {UNIT}"));
    until_connected(&workload.hosts);
    workload.check_names();
    assert_eq!(topology(rebooted), before, "stopped agents keep their blocks");
}
