//! Tests a machine whose firewall drops outgoing gossip, while RPC still works.

use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::netns::{Network, beside};
use crate::support::{bare_command, eventually};

#[test]
fn dns_follows_the_catalog_and_status_names_the_firewall() {
    let _turn = beside();
    let network = Network::new(2, 1);
    let start = |number: usize, flags: &[&str]| {
        let (name, launcher) = (format!("m{number}"), network.launcher(number));
        Machine::agent_at(&name, network.address(number), launcher, flags).started()
    };
    let address = network.address(0).to_string();
    let mut server = start(0, &["-server", "-bootstrap"]);
    let client = start(1, &["-retry-join", &address]);
    let _inside = network.enter();
    formed(&[&server, &client], 2);
    let launcher = network.launcher(1);
    for protocol in ["udp", "tcp"] {
        let rule = ["iptables", "-w", "-I", "OUTPUT", "-p", protocol, "--dport", "8301", "-j", "DROP"];
        assert!(bare_command(&launcher[0]).args(&launcher[1..]).args(rule).status().unwrap().success());
    }
    let is_failed = || client.command(&["members", "-status=failed"]).1.contains("m0");
    let resolves = || client.dig(&["consul.service.consul"]) == [address.as_str()];
    eventually(TIMEOUT, "DNS lists the server while gossip marks it as failed", || {
        (is_failed() && resolves() && is_failed()).then_some(())
    });
    eventually(TIMEOUT, "`status` blames the firewall and not the server", || {
        let status = client.command(&["status"]).1;
        let lines = ["m1 is cut off from gossip: its firewall drops", "the server m0 is running"];
        lines.iter().all(|line| status.contains(line)).then_some(())
    });
    server.kill();
    eventually(TIMEOUT, "without a leader, DNS follows gossip again", || (!resolves()).then_some(()));
}
