//! The firewall rules that isolate the networks, and that connect them to the outside.

use corediscover_catalog::network::{DEVICE, RESOLVER};

use super::firewall::{Chain, DOCKER_USER};
use super::plan::{BRIDGE_PREFIX, Network, Plan};
use super::{client_address, stable};

const REFUSE_NEW: &str =
    "-m conntrack ! --ctstate RELATED,ESTABLISHED -j REJECT --reject-with icmp-net-unreachable";

pub(crate) fn chains(plan: &Plan) -> Vec<Chain> {
    vec![
        stable::rejection(plan),
        // Nothing jumps to DOCKER-USER before Docker has started, after a flush, or if Docker uses nftables.
        Chain::new("filter", "FORWARD", &[DOCKER_USER, "FORWARD"], forward(plan)),
        Chain::new("filter", "INPUT", &["INPUT"], input(plan)),
        Chain::new("filter", "OUTPUT", &["OUTPUT"], output(plan)),
        Chain::new("nat", "POSTROUTING", &["POSTROUTING"], postrouting(plan)),
        Chain::new("raw", "PREROUTING", &["PREROUTING"], prerouting(plan)),
    ]
}

/// Traffic between containers and the outside returns from this chain, so Docker's and the operator's rules decide on it.
fn forward(plan: &Plan) -> Vec<String> {
    let range = plan.settings.range;
    let mut rules = vec![stable::jump_to_rejection()];
    for Network { subnet, block, bridge, .. } in &plan.networks {
        rules.extend([
            format!("-s {subnet} -d {block} -i {DEVICE} -o {bridge} -j ACCEPT"),
            format!("-s {block} -d {subnet} -i {bridge} -o {DEVICE} -j ACCEPT"),
            format!("-i {bridge} -o {bridge} -j ACCEPT"),
        ]);
    }
    for Network { bridge, .. } in plan.networks.iter().filter(|network| network.is_internal()) {
        rules.push(format!("-i {bridge} {REFUSE_NEW}"));
    }
    // For a network without its masquerading, Docker forwards a connection to a port that this machine publishes
    // directly to the other bridge, where its own isolation would drop the connection.
    let published = format!("-m conntrack --ctstate DNAT --ctorigsrc {range} ! --ctorigdst 127.0.0.0/8");
    rules.extend([
        format!("-i {DEVICE} -j DROP"),
        format!("-o {DEVICE} -j DROP"),
        // Policy routing, as VPN clients use it, can send the range past our routes and thus past WireGuard.
        format!("-d {range} ! -o {BRIDGE_PREFIX}+ -j DROP"),
        format!("-o docker0 {published} -j ACCEPT"),
        format!("-o br-+ {published} -j ACCEPT"),
        format!("-d {range} -m conntrack ! --ctstate RELATED,ESTABLISHED,DNAT -j DROP"),
    ]);
    rules
}

/// Remote containers must not reach this machine's own ports past the firewalls between the machines. `doctor` needs ICMP.
fn input(plan: &Plan) -> Vec<String> {
    let mut rules = vec![
        format!("-i {DEVICE} -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT"),
        format!("-i {DEVICE} -p icmp -j ACCEPT"),
        format!("-i {DEVICE} -j DROP"),
        format!("-d {RESOLVER}/32 -i {BRIDGE_PREFIX}+ -p udp -m udp --dport 53 -j ACCEPT"),
    ];
    // As with Docker, the machine itself is reachable from an internal network, but only at its address there.
    for network in plan.networks.iter().filter(|network| network.is_internal()) {
        rules.push(format!("! -d {}/32 -i {} {REFUSE_NEW}", network.gateway(), network.bridge));
    }
    // Queries over TCP bypass our resolver, so an internal network must not send them.
    rules.push(format!("-d {RESOLVER}/32 -i {BRIDGE_PREFIX}+ -p tcp -m tcp --dport 53 -j ACCEPT"));
    rules
}

/// The machine's own connections to containers must not bypass WireGuard either.
fn output(plan: &Plan) -> Vec<String> {
    let range = plan.settings.range;
    vec![
        stable::jump_to_rejection(),
        format!("-o {DEVICE} -j RETURN"),
        "-o lo -j RETURN".to_owned(),
        format!("-d {range} ! -o {BRIDGE_PREFIX}+ -j DROP"),
    ]
}

fn postrouting(plan: &Plan) -> Vec<String> {
    let range = plan.settings.range;
    let mut rules = client_address::translations(plan);
    rules.extend([
        format!("-o {DEVICE} -j ACCEPT"),
        format!("-s {range} ! -d {range} ! -o {BRIDGE_PREFIX}+ -j MASQUERADE"),
        // The responses from a published port must pass this machine, which reverses the translation.
        format!("-s {range} -m conntrack --ctstate DNAT -j MASQUERADE"),
    ]);
    rules
}

/// Drops forged source addresses. Such packets could otherwise pass as part of a connection between two containers.
fn prerouting(plan: &Plan) -> Vec<String> {
    let range = plan.settings.range;
    let mut rules = vec![
        format!("! -s {range} -j RETURN"),
        // Docker 28 appends a rule for each container, which drops packets that do not come from the container's bridge.
        format!("-d {range} -i {DEVICE} -j ACCEPT"),
    ];
    rules.extend(
        plan.networks.iter().map(|Network { block, bridge, .. }| format!("-s {block} -i {bridge} -j RETURN")),
    );
    rules.push("! -i lo -j DROP".to_owned());
    rules
}
