//! Runs the examples in docs/network.md.

use super::DEFAULT;
use super::container::IMAGE;
use super::workload::Workload;
use crate::machines::Machine;
use crate::manual;
use crate::operator::Operator;

/// Runs a `fleet` command of the page on `machines` instead of the hosts that it names.
fn run_fleet(operator: &Operator, machines: &[&Machine], line: &str) {
    let arguments = line.strip_prefix("corediscover fleet ").unwrap();
    let words: Vec<&str> = arguments.split(' ').filter(|word| !word.starts_with("host-")).collect();
    operator.run_ok(machines, &words);
}

pub(super) fn turn_on(operator: &Operator, machines: &[&Machine]) {
    let [up, _, _] = manual::lines("Connecting two containers");
    run_fleet(operator, machines, &up);
}

pub(super) fn turn_off(operator: &Operator, machines: &[&Machine]) {
    let [off] = manual::lines("Turning the network off");
    run_fleet(operator, machines, &off);
}

pub(super) fn container_is_reached_in_both_networks(workload: &Workload<'_>) {
    let [_, serve, fetch] = manual::lines("Connecting two containers");
    // The workload has already created the network.
    let [_, connect] = manual::lines("Separate networks");
    let [status] = manual::lines("Checking the network");
    let [one, two, _] = workload.hosts;
    one.shell(&serve.replace("nginx", IMAGE));
    one.shell("docker exec hello sh -c 'echo welcome >/www/index.html'");
    two.shell_until(&fetch.replace("busybox", IMAGE), &|page| page == "welcome");
    one.shell(&connect);
    let from_shop = "docker exec db timeout 10 wget -qO- http://hello.shop.network.consul/";
    two.shell_until(from_shop, &|page| page == "welcome");
    one.shell_until(&status, &|report| report.contains(DEFAULT) && report.contains(two.name()));
    one.shell("docker rm -f hello");
}
