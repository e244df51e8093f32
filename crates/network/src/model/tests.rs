//! Tests of the plan, and of the changes that follow from it.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use corediscover_base::dns::{RecordType, wire};
use corediscover_catalog::network::{Peer, Settings, Topology};
use corediscover_registration::directory::{Asker, Directory, Names};
use serde_json::{Value, json};

use super::essential_chains;
use super::firewall::Rules;
use super::memory::Memory;
use super::peers::{self, DevicePeer, PeerChange};
use super::plan::Plan;
use super::queries::Query;
use super::routing::Routing;
use super::stable::Targets;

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
    Routing {
        links: serde_json::from_value(links).unwrap(),
        routes: serde_json::from_value(routes).unwrap(),
        rules: Vec::new(),
    }
}

/// The output of `iptables-save` on a machine that has only our rules.
fn saved_rules(plan: &Plan) -> String {
    changes("", plan).replace("-I ", "-A ")
}

fn changes(saved: &str, plan: &Plan) -> String {
    Rules::parse(saved).unwrap().changes(&essential_chains(plan, &Targets::new())).unwrap()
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
    assert_eq!(changes(&saved, &plan), "");
    for rule in saved.lines().filter(|line| line.starts_with("-A")) {
        assert_ne!(changes(&saved.replace(rule, ""), &plan), "", "{rule}");
    }
}

#[test]
fn jump_moves_above_a_rule_that_would_skip_the_isolation() {
    let plan = plan(&["corediscover"]);
    let saved = format!("*filter\n-A DOCKER-USER -s 10.0.0.0/8 -j RETURN\n{}", saved_rules(&plan));
    assert_eq!(
        changes(&saved, &plan),
        "*filter\n-D DOCKER-USER -j COREDISCOVER-FORWARD\n-I DOCKER-USER -j COREDISCOVER-FORWARD\nCOMMIT\n"
    );
}

#[test]
fn unreadable_table_is_not_mistaken_for_an_empty_one() {
    assert!(Rules::parse("# Table `filter' is incompatible, use 'nft' tool.\n").is_err());
    assert!(Rules::parse("# Table `mangle' is incompatible, use 'nft' tool.\n").is_ok());
}

#[test]
fn change_of_one_replica_replaces_one_rule() {
    let plan = plan(&["corediscover", "shop"]);
    let mut targets: Targets =
        plan.networks[1].pool().addresses().map(|address| (address, [10, 188, 32, 2].into())).collect();
    let script = |saved: &str, targets: &Targets| {
        Rules::parse(saved).unwrap().changes(&essential_chains(&plan, targets)).unwrap()
    };
    let saved = script("", &targets).replace("-I ", "-A ");
    targets.insert([10, 188, 32, 64].into(), [10, 188, 32, 3].into());
    assert_eq!(targets.len(), 254);
    assert_eq!(
        script(&saved, &targets),
        "*nat\n-D COREDISCOVER-STABLE-1 -d 10.188.32.64/32 -j DNAT --to-destination 10.188.32.2\n\
         -A COREDISCOVER-STABLE-1 -d 10.188.32.64/32 -j DNAT --to-destination 10.188.32.3\nCOMMIT\n"
    );
}

#[test]
fn chain_of_a_deleted_network_is_removed() {
    let script = changes(&saved_rules(&plan(&["corediscover", "shop"])), &plan(&["corediscover"]));
    assert!(script.contains("-F COREDISCOVER-STABLE-1\n-X COREDISCOVER-STABLE-1\n"), "{script}");
}

/// One container on `host-2`, whose agent is away.
fn stored_directory() -> Directory {
    serde_json::from_str(include_str!("../../../../tests/fixtures/network-2/directory.json")).unwrap()
}

#[test]
fn container_is_remembered_until_its_returning_agent_has_had_time_to_register_it() {
    let (mut memory, mut before) = (Memory::default(), stored_directory());
    for (second, is_alive, count) in
        [(0, false, 1), (900, false, 1), (901, true, 1), (915, true, 1), (916, true, 0)]
    {
        let agents_alive = [("host-2".to_owned(), is_alive)].into();
        let mut next = Directory { containers: Vec::new(), agents_alive, ..stored_directory() };
        memory.complete(&mut next, &before, Duration::from_secs(second));
        assert_eq!(next.containers.len(), count, "at {second} s");
        before = next;
    }
}

#[test]
fn response_fits_the_clients_buffer_and_unknown_names_are_forwarded() {
    let mut directory = stored_directory();
    let api = directory.services.get_mut("shop").unwrap().get_mut("api").unwrap();
    api.definition.stable_count = 200;
    api.addresses.insert("shop_default".to_owned(), (0..200).map(Ipv4Addr::from_bits).collect());
    let (names, asker) = (Names::new(&directory), directory.asker("shop_default", [10, 188, 32, 9].into()));
    let query = |name: &str, kind| Query::parse(&wire::encode_query(&name.parse().unwrap(), kind)).unwrap();
    let addresses = query("API", RecordType::A);
    let response = addresses.encode(&addresses.answer(&names, &asker).unwrap());
    assert!((1200..=1232).contains(&response.len()), "{}", response.len());
    assert_eq!(query("api", RecordType::AAAA).answer(&names, &asker).unwrap().answers, []);
    assert!(query("api.example.com", RecordType::A).answer(&names, &asker).is_none());
    assert!(query("api", RecordType::A).answer(&names, &Asker::default()).is_none());
}
