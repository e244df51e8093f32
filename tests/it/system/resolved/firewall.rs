//! Tests `resolved apply --docker` on a machine whose firewall drops incoming packets, as after `ufw enable`.

use super::machine::Machine;
use super::put;
use crate::support::eventually;
use crate::support::machine::TIMEOUT;

const DAEMON: &str = "/etc/docker/daemon.json";

/// Runs `apply --docker`, and returns whether it succeeded and its output.
fn apply(machine: &Machine) -> (bool, String) {
    let output = machine.output(&["corediscover", "resolved", "apply", "--docker"]);
    let messages = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8(messages).unwrap())
}

/// Adds rules with `iptables`, which is installed with Docker.
fn firewall(machine: &Machine, rules: &[&str]) {
    // Debian's alternatives are in /etc, which the machine does not share.
    machine.run(&["mkdir", "/etc/alternatives"]);
    machine.run(&["ln", "-s", "/usr/sbin/iptables-nft", "/etc/alternatives/iptables"]);
    for rule in rules {
        let words: Vec<&str> = ["iptables", "-w"].into_iter().chain(rule.split(' ')).collect();
        machine.run(&words);
    }
}

/// Extracts the command from the error's hint.
#[track_caller]
fn hint(messages: &str) -> &str {
    let (_, hint) = messages.split_once("hint: run `").unwrap_or_else(|| panic!("no hint: {messages}"));
    hint.split_once('`').unwrap().0
}

fn links(machine: &Machine) -> Vec<String> {
    let table = machine.run(&["ip", "-brief", "link"]);
    table.lines().filter_map(|line| line.split_whitespace().next().map(str::to_owned)).collect()
}

/// Creates Docker's bridge as dockerd does while no container is running.
fn bridge(machine: &Machine) {
    for line in [
        "ip link add docker0 type bridge",
        "ip address add 172.17.0.1/16 dev docker0",
        "ip link set docker0 up",
    ] {
        machine.run(&line.split(' ').collect::<Vec<_>>());
    }
}

#[test]
fn docker_is_not_configured_if_a_firewall_blocks_the_resolver() {
    let (machine, _elsewhere) = Machine::boot();
    let _agent = machine.start_agent();
    firewall(&machine, &["-A INPUT -i lo -j ACCEPT", "-P INPUT DROP"]);
    let daemon = "{\n    \"dns\": [\"10.0.0.2\"]\n}\n";
    put(&machine, DAEMON, daemon);

    // If Docker's default bridge does not exist, user-defined networks are tested.
    let (done, messages) = apply(&machine);
    assert!(
        !done
            && messages.contains("traffic that arrives on br-…")
            && messages.contains("hint: run `iptables -I "),
        "{messages}"
    );
    bridge(&machine);
    let (done, messages) = apply(&machine);
    assert!(!done, "{messages}");
    for part in [
        "containers cannot reach the resolver at 169.254.53.1:53, so Docker was not configured to use it",
        "a firewall on this machine blocks traffic that arrives on docker0",
        "hint: run `iptables -I INPUT -i docker0 -d 169.254.53.1 ",
    ] {
        assert!(messages.contains(part), "`{part}` is not in {messages}");
    }
    assert_eq!(machine.text(DAEMON).unwrap(), daemon);
    assert_eq!(
        machine.run(&["dig", "+short", "@169.254.53.1", "web.service.consul"]),
        "10.1.2.3",
        "the resolver answers on loopback"
    );
    assert_eq!(links(&machine), ["lo", "up0", "cdns0", "docker0"], "the probe's links are removed");

    // If ufw is enabled, the hint has ufw commands.
    put(&machine, "/etc/ufw/ufw.conf", "ENABLED=yes\nLOGLEVEL=low\n");
    let (_, with_ufw) = apply(&machine);
    assert_eq!(
        hint(&with_ufw),
        "ufw allow in on docker0 to 169.254.53.1 port 53 && ufw allow in on br-+ to 169.254.53.1 port 53"
    );
    put(&machine, "/etc/ufw/ufw.conf", "ENABLED=no\n");

    // Apply the rules from the hint. Rules for docker0 alone would leave out user-defined networks.
    let rules = hint(&messages);
    let (for_docker0, _) = rules.split_once(" && iptables -I INPUT -i br-+ ").unwrap();
    machine.run(&["sh", "-ec", for_docker0]);
    let (done, only_docker0) = apply(&machine);
    assert!(!done && only_docker0.contains("traffic that arrives on br-…"), "{only_docker0}");
    assert_eq!(machine.text(DAEMON).unwrap(), daemon);
    assert_eq!(hint(&only_docker0), rules);
    machine.run(&["sh", "-ec", rules]);
    let (done, messages) = apply(&machine);
    assert!(done, "{messages}");
    assert_eq!(
        machine.text(DAEMON).unwrap(),
        daemon.replace("[\"10.0.0.2\"]", "[\"169.254.53.1\", \"10.0.0.2\"]")
    );
    assert_eq!(links(&machine), ["lo", "up0", "cdns0", "docker0"], "the probe's links are removed");
    assert_eq!(machine.resolved(&["apply", "--docker"]), "");
}

#[test]
fn the_hint_for_nftables_uses_the_blocking_chain() {
    let (machine, _elsewhere) = Machine::boot();
    let _agent = machine.start_agent();
    bridge(&machine);
    // Docker leaves an iptables chain that accepts packets, but nftables still drops them.
    firewall(&machine, &["-P INPUT ACCEPT"]);
    let own = "table inet own {\n chain incoming {\n  type filter hook input priority 0; policy drop;\n  \
               ct state established,related accept\n  iifname \"lo\" accept\n }\n}\n";
    put(&machine, "/etc/nftables.conf", own);
    machine.run(&["nft", "-f", "/etc/nftables.conf"]);

    let (done, messages) = apply(&machine);
    assert!(!done && messages.contains("(/etc/nftables.conf)"), "{messages}");
    let rules = hint(&messages);
    assert!(rules.starts_with("nft 'insert rule inet own incoming iifname \"docker0\" "), "{rules}");
    machine.run(&["sh", "-ec", rules]);
    let (done, messages) = apply(&machine);
    assert!(done, "{messages}");
}

#[test]
fn firewall_probe_does_not_take_a_container_address() {
    let (machine, _elsewhere) = Machine::boot();
    let _agent = machine.start_agent();
    bridge(&machine);
    for line in [
        "ip netns add box",
        "ip link add out type veth peer name eth0 netns box",
        "ip link set out master docker0 up",
        "ip -n box address add 172.17.255.254/16 dev eth0",
        "ip -n box link set eth0 up",
    ] {
        machine.run(&line.split(' ').collect::<Vec<_>>());
    }
    let neighbour = ["ip", "-4", "neighbour", "show", "172.17.255.254"];
    eventually(TIMEOUT, "the container is in the neighbour table", || {
        machine.output(&[
            "ip",
            "netns",
            "exec",
            "box",
            "dig",
            "+tries=1",
            "+time=1",
            "@172.17.0.1",
            "localhost",
        ]);
        machine.run(&neighbour).contains("lladdr").then_some(())
    });
    let hardware = || machine.run(&neighbour).split_whitespace().nth(4).map(str::to_owned);
    let before = hardware();
    let (done, messages) = apply(&machine);
    assert!(done, "{messages}");
    assert_eq!(hardware(), before, "the probe must not claim the container's address");
}
