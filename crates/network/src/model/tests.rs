//! Tests of the plan, and of the changes that follow from it.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use corediscover_catalog::network::{Peer, Settings, Topology};
use serde_json::{Value, json};

use super::firewall::Rules;
use super::peers::{self, DevicePeer, PeerChange};
use super::plan::Plan;
use super::routing::Routing;

/// The plan of the first of two machines.
fn plan(networks: &[&str]) -> Plan {
    let peers = [1_u8, 2].map(|number| Peer {
        incarnation: number.to_string(),
        node: format!("host-{number}"),
        public_key: STANDARD.encode([number; 32]),
        endpoint: ([192, 0, 2, number], 8303).into(),
        slot: number.into(),
    });
    let networks = networks.iter().map(ToString::to_string).zip(0..).collect();
    let topology = Topology { settings: Some(Settings::default()), networks, peers: peers.to_vec() };
    Plan::new(&topology, &peers[0].public_key).unwrap().unwrap()
}

fn routing(links: Value, routes: Value) -> Routing {
    Routing { links: serde_json::from_value(links).unwrap(), routes: serde_json::from_value(routes).unwrap() }
}

/// The output of `iptables-save` on a machine that has only our rules.
fn saved_rules(plan: &Plan) -> String {
    Rules::parse("").unwrap().changes(plan).replace("-I ", "-A ")
}

#[test]
fn network_that_reuses_a_subnet_does_not_reuse_its_bridge() {
    let (before, after) = (plan(&["corediscover", "old"]), plan(&["corediscover", "new"]));
    assert_eq!(before.networks[1].block, after.networks[1].block);
    assert!(!after.has_bridge(&before.networks[1].bridge));
}

#[test]
fn connected_peer_keeps_its_learned_endpoint_and_only_gains_blocks() {
    let (before, after) = (plan(&["corediscover"]), plan(&["corediscover", "shop"]));
    let endpoint = "198.51.100.7:40000".parse().unwrap();
    let device = |seconds| {
        let blocks = before.peers[0].blocks.clone();
        let peer = DevicePeer {
            endpoint: Some(endpoint),
            blocks,
            seconds_since_handshake: Some(seconds),
            ..DevicePeer::default()
        };
        BTreeMap::from([([2; 32], peer)])
    };
    let set = |plan: &Plan, endpoint| PeerChange::Set {
        key: [2; 32],
        endpoint,
        blocks: plan.peers[0].blocks.clone(),
        replaces_blocks: false,
    };
    assert_eq!(peers::changes(&before, &device(10)), []);
    assert_eq!(peers::changes(&after, &device(10)), [set(&after, endpoint)]);
    assert_eq!(peers::changes(&before, &device(600)), [set(&before, before.peers[0].row.endpoint)]);
}

#[test]
fn released_peer_is_removed() {
    let device = BTreeMap::from([([9; 32], DevicePeer::default())]);
    assert_eq!(peers::changes(&plan(&["corediscover"]), &device)[0], PeerChange::Remove([9; 32]));
}

#[test]
fn only_specific_foreign_routes_overlap() {
    for (route, overlaps) in [
        (json!({"dst": "default", "dev": "eth0"}), false),
        (json!({"dst": "0.0.0.0/1", "dev": "tun0"}), false),
        (json!({"dst": "10.192.0.0/16", "dev": "eth0"}), false),
        (json!({"dst": "10.188.0.0/14", "type": "unreachable", "protocol": "83"}), false),
        (json!({"dst": "10.188.0.0/19", "dev": "br-core00abcdef"}), false),
        (json!({"dst": "10.0.0.0/8", "dev": "eth1"}), true),
        (json!({"dst": "10.191.255.1", "dev": "tun0", "table": "52"}), true),
    ] {
        let found = routing(json!([]), json!([route])).overlap(Settings::default().range);
        assert_eq!(found.is_some(), overlaps, "{route}");
    }
}

#[test]
fn mtu_follows_the_advertised_interface_or_else_the_default_route() {
    let links = json!([
        {"ifname": "lo", "mtu": 65536, "flags": ["LOOPBACK"], "addr_info": [{"local": "192.0.2.9"}]},
        {"ifname": "eth0", "mtu": 1500},
        {"ifname": "eth1", "mtu": 1450, "addr_info": [{"local": "192.0.2.1"}]},
    ]);
    let routing = routing(links, json!([{"dst": "default", "dev": "eth0"}]));
    assert_eq!(routing.fitting_mtu([192, 0, 2, 1].into()), Some(1370));
    assert_eq!(routing.fitting_mtu([192, 0, 2, 9].into()), Some(1420));
}

#[test]
fn removal_spares_foreign_links_with_similar_names() {
    let links = json!([{"ifname": "br-core"}, {"ifname": "br-core00abcdef"}, {"ifname": "wg0"}]);
    assert_eq!(routing(links, json!([])).removal(), ["link delete br-core00abcdef"]);
}

#[test]
fn obsolete_bridge_gives_up_an_address_that_a_peer_now_has() {
    let links =
        json!([{"ifname": "br-core00abcdef", "addr_info": [{"local": "10.188.0.129", "prefixlen": 19}]}]);
    let commands = routing(links, json!([])).changes(&plan(&["corediscover"]), None);
    assert_eq!(commands.last().unwrap(), "address delete 10.188.0.129/19 dev br-core00abcdef");
}

#[test]
fn any_missing_rule_is_noticed() {
    let plan = plan(&["corediscover", "shop"]);
    let saved = saved_rules(&plan);
    assert_eq!(Rules::parse(&saved).unwrap().changes(&plan), "");
    for rule in saved.lines().filter(|line| line.starts_with("-A")) {
        assert_ne!(Rules::parse(&saved.replace(rule, "")).unwrap().changes(&plan), "", "{rule}");
    }
}

#[test]
fn jump_moves_above_a_rule_that_would_skip_the_isolation() {
    let plan = plan(&["corediscover"]);
    let saved = format!("*filter\n-A DOCKER-USER -s 10.0.0.0/8 -j RETURN\n{}", saved_rules(&plan));
    assert_eq!(
        Rules::parse(&saved).unwrap().changes(&plan),
        "*filter\n-D DOCKER-USER -j COREDISCOVER-FORWARD\n-I DOCKER-USER -j COREDISCOVER-FORWARD\nCOMMIT\n"
    );
}

#[test]
fn unreadable_table_is_not_mistaken_for_an_empty_one() {
    assert!(Rules::parse("# Table `filter' is incompatible, use 'nft' tool.\n").is_err());
    assert!(Rules::parse("# Table `mangle' is incompatible, use 'nft' tool.\n").is_ok());
}
