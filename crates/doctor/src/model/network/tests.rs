//! Tests the findings about the container network.

use corediscover_catalog::network::Settings;
use corediscover_network::model::status::{
    DeviceStatus, Implementation, PeerStatus, Problem, ProblemKind, Status,
};
use corediscover_resolver::model::firewall::{Firewall, dropping_forward_chains};

use super::echo::Outcome;
use super::firewall::{self, Firewalld, ForwardChain, TunnelPort};
use super::peers::{self, Facts, LiveMember};
use crate::model::gossip_port::LocalMachine;
use crate::model::{Check, Finding, Level};

const CHAINS: &str = r#"{"nftables": [
    {"chain": {"family": "ip", "table": "filter", "name": "FORWARD", "hook": "forward", "policy": "drop"}},
    {"chain": {"family": "ip6", "table": "own", "name": "routed", "hook": "forward", "policy": "drop"}},
    {"chain": {"family": "inet", "table": "own", "name": "open", "hook": "forward", "policy": "accept"}},
    {"chain": {"family": "inet", "table": "own", "name": "routed", "hook": "forward", "policy": "drop"}},
    {"chain": {"family": "inet", "table": "own", "name": "incoming", "hook": "input", "policy": "drop"}}]}"#;

fn port(firewall: Firewall) -> TunnelPort {
    let machine =
        LocalMachine { firewall, others: vec!["10.0.0.0/24".to_owned()], ..LocalMachine::default() };
    TunnelPort { number: 9000, machine, has_firewalld: false }
}

fn member(number: u8) -> LiveMember {
    LiveMember { name: format!("m{number}"), incarnation: format!("i{number}") }
}

/// Checks the peers m1 and m2.
fn check_peers(outcomes: [Outcome; 2], members: Option<&[LiveMember]>) -> Check {
    let peers = [1, 2].map(|number| PeerStatus {
        node: member(number).name,
        incarnation: member(number).incarnation,
        endpoint: ([10, 0, 0, number], 9000).into(),
        address: [10, 188, number, 1].into(),
        seconds_since_handshake: Some(1),
        received_bytes: 0,
        sent_bytes: 0,
    });
    let outcomes = peers.iter().map(|peer| peer.address).zip(outcomes).collect();
    peers::judge(&Facts { peers: &peers, members, outcomes: Some(&outcomes), port: port(Firewall::Iptables) })
}

fn only(mut check: Check, level: Level) -> Finding {
    assert_eq!(check.findings.iter().map(|finding| finding.level).collect::<Vec<_>>(), [level], "{check:?}");
    check.findings.remove(0)
}

#[test]
fn local_problems_keep_their_message_fix_and_severity() {
    for (kind, level) in [(ProblemKind::Overlap, Level::Error), (ProblemKind::FullBlock, Level::Warning)] {
        let problems = vec![Problem { kind, message: "message".to_owned(), fix: "run `command`".to_owned() }];
        let finding = only(super::judge(&Status { problems, ..Status::default() }), level);
        assert_eq!([finding.symptom, finding.fix], ["message", "command"]);
    }
}

#[test]
fn an_instruction_with_alternatives_becomes_a_comment() {
    assert_eq!(super::shell_line("run `a`, or\n`b`"), "# run `a`, or; `b`");
}

#[test]
fn the_port_is_listed_only_while_the_device_exists() {
    let mut status = Status { settings: Some(Settings::default()), ..Status::default() };
    assert_eq!(super::open_port(&status), None);
    status.device = Some(DeviceStatus { implementation: Implementation::Kernel, mtu: 1420 });
    assert!(super::open_port(&status).unwrap().to_string().starts_with("WireGuard (UDP) on 0.0.0.0:8303"));
}

#[test]
fn a_silent_peer_is_an_error_only_if_it_is_known_to_be_alive() {
    let (outcomes, members) = ([Outcome::Healthy, Outcome::Silent], [1, 2].map(member));
    assert!(check_peers([Outcome::Healthy; 2], Some(&members)).is_fine());
    let finding = only(check_peers(outcomes, Some(&members)), Level::Error);
    assert!(finding.symptom.ends_with("from m2 through the tunnel on UDP port 9000"), "{finding:?}");
    assert!(finding.fix.starts_with("iptables -I INPUT -s 10.0.0.0/24 -p udp --dport 9000 -j ACCEPT # "));
    assert!(finding.fix.contains("security groups"));
    only(check_peers(outcomes, None), Level::Warning);
}

#[test]
fn suggests_force_leave_for_a_peer_that_is_down_or_was_reinstalled() {
    for other in [member(3), LiveMember { incarnation: "new".to_owned(), ..member(2) }] {
        let check = check_peers([Outcome::Healthy, Outcome::Silent], Some(&[member(1), other]));
        assert!(only(check, Level::Warning).fix.starts_with("corediscover force-leave m2 # only if"));
    }
}

#[test]
fn suggests_the_mtu_that_works_for_all_peers() {
    let finding = only(check_peers([1312, 1200].map(Outcome::Limited), None), Level::Error);
    assert!(finding.symptom.contains("MTU") && finding.symptom.contains("m1, m2"));
    assert!(
        finding.fix.contains("COREDISCOVER_NETWORK_MTU=1200") && finding.fix.contains("--network-mtu 1200")
    );
}

#[test]
fn an_inconclusive_probe_is_reported_as_not_checked() {
    let check = check_peers([Outcome::Healthy, Outcome::Inconclusive], None);
    assert!(check.findings.is_empty() && check.not_checked[0].contains("m2"));
}

#[test]
fn opens_only_udp_in_each_firewall() {
    assert_eq!(port(Firewall::Ufw).allow(), "ufw prepend allow from 10.0.0.0/24 to any port 9000 proto udp");
    assert_eq!(
        port(Firewall::of_chains(CHAINS)).allow(),
        "nft 'insert rule inet own incoming ip saddr 10.0.0.0/24 udp dport 9000 accept'"
    );
    let command = TunnelPort { has_firewalld: true, ..port(Firewall::Iptables) }.allow();
    assert!(
        command.contains("'rule family=ipv4 source address=10.0.0.0/24 port port=9000 protocol=udp accept'")
    );
}

#[test]
fn a_native_forward_chain_must_accept_both_directions() {
    let check = |rules: &str| {
        let chains = dropping_forward_chains(CHAINS).unwrap().into_iter();
        let chains: Vec<_> = chains.map(|chain| ForwardChain { chain, rules: rules.to_owned() }).collect();
        firewall::judge(None, &chains)
    };
    let finding = only(check("policy drop;\nct state established,related accept"), Level::Error);
    assert_eq!(finding.fix.matches("nft 'insert rule inet own routed ").count(), 2);
    let incoming = "\t\tiifname \"wg-corediscover\" accept\n";
    for other in ["", "jump custom", "oifname != \"wg-corediscover\" accept", "oifname \"wg0\" accept"] {
        let finding = only(check(&format!("{incoming}{other}")), Level::Warning);
        assert!(
            finding.fix.starts_with("nft 'insert rule inet own routed oifname \"wg-corediscover\" accept' #")
        );
    }
    for other in
        [r#"oifname "wg-corediscover" accept"#, r#"oifname { "wg*", "tun0" } counter accept comment "VPN""#]
    {
        assert!(check(&format!("{incoming}{other}")).is_fine(), "{other}");
    }
}

#[test]
fn firewalld_is_reported_unless_it_forwards_to_containers() {
    let public = || Firewalld { zone: "public\n  target: default\n".to_owned(), ..Firewalld::default() };
    let finding = only(firewall::judge(Some(&public()), &[]), Level::Error);
    assert!(finding.fix.contains("--zone=trusted --change-interface=wg-corediscover"));
    for forwarding in [
        Firewalld { zone: "trusted (active)\n  target: ACCEPT\n".to_owned(), ..public() },
        Firewalld { policies: "docker-forwarding\n  ingress-zones: ANY\n".to_owned(), ..public() },
        Firewalld { configuration: "FirewallBackend=iptables\n".to_owned(), ..public() },
    ] {
        assert!(firewall::judge(Some(&forwarding), &[]).is_fine(), "{forwarding:?}");
    }
}
