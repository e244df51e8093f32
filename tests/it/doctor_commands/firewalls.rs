//! Tests the rules that `doctor` prints for each firewall.

use corediscover_catalog::sync::Blocked;
use corediscover_doctor::model::cluster::{self, Disagreement};
use corediscover_doctor::model::gossip_port::CutOff;
use corediscover_doctor::model::open_docker;
use corediscover_doctor::model::resolver::{self, Answer, ContainerLookup};
use corediscover_resolver::model::firewall::Firewall;

use super::{assert_fixes_run, names, on_m1, view_with};

#[test]
fn firewall_fixes_match_the_direction_and_ip_version() {
    let cut_off = |blocked, firewall, others: &str| {
        let found = CutOff { node: "m1".to_owned(), blocked, text: "m1 is cut off".to_owned() };
        let view = view_with(vec![Disagreement::CutOff(found)]);
        cluster::judge(&on_m1(Ok(view), firewall, others))
    };
    let nft = |family: &str, table: &str, name: &str| {
        format!(
            r#"{{"chain": {{"family": "{family}", "table": "{table}", "name": "{name}", "hook": "input",
                "policy": "drop"}}}}"#
        )
    };
    let chains = |list: &[String]| Firewall::of_chains(&format!(r#"{{"nftables": [{}]}}"#, list.join(",")));
    let own = |family: &str| nft(family, "own", "in");
    let rules = |program: &str, ends: &str| {
        let rule = |protocol: &str| {
            format!("{program} <-I> {ends} <-p> <{protocol}> <--dport> <8301> <-j> <ACCEPT>\n")
        };
        rule("udp") + &rule("tcp")
    };
    let accept = "meta l4proto { tcp, udp } th dport 8301 accept";
    let (v4, v6) = ("10.0.0.0/24", "fd00::/64");
    assert_fixes_run([
        (
            cut_off(Blocked::Both, Firewall::Ufw, v4),
            "ufw <prepend> <allow> <from> <10.0.0.0/24> <to> <any> <port> <8301>\n\
             ufw <prepend> <allow> <out> <to> <10.0.0.0/24> <port> <8301>\n"
                .to_owned(),
        ),
        (
            cut_off(Blocked::Both, Firewall::Iptables, v6),
            rules("ip6tables", "<INPUT> <-s> <fd00::/64>") + &rules("ip6tables", "<OUTPUT> <-d> <fd00::/64>"),
        ),
        (
            cut_off(Blocked::Incoming, chains(&[own("inet")]), v6),
            format!("nft <insert rule inet own in ip6 saddr fd00::/64 {accept}>\n"),
        ),
        (
            cut_off(Blocked::Incoming, chains(&[own("ip")]), v6),
            rules("ip6tables", "<INPUT> <-s> <fd00::/64>"),
        ),
        (
            cut_off(Blocked::Incoming, chains(&[own("ip"), nft("ip", "filter", "INPUT")]), v4),
            format!("nft <insert rule ip own in ip saddr 10.0.0.0/24 {accept}>\n")
                + &rules("iptables", "<INPUT> <-s> <10.0.0.0/24>"),
        ),
        (
            cut_off(Blocked::Outgoing, chains(&[own("inet")]), v4),
            rules("iptables", "<OUTPUT> <-d> <10.0.0.0/24>"),
        ),
    ]);
}

#[test]
fn firewall_fixes_allow_container_dns_and_block_dockers_api() {
    let silent = Answer::Silent("no answer".to_owned());
    let blocked = names().inside.map(|inside| ContainerLookup { answer: silent, ..inside });
    let open = |at: &str| {
        let asked = vec![open_docker::ApiProbe { at: at.parse().unwrap(), answers: Ok(true) }];
        open_docker::judge(&open_docker::Facts { asked, settings: Vec::new(), sockets: Vec::new() })
    };
    let rule = "<-I> <INPUT> <-p> <tcp> <--dport> <2375> <!> <-i> <lo> <-j> <DROP>\n";
    assert_fixes_run([
        (
            resolver::judge(&resolver::Facts { inside: blocked, firewall: Firewall::Ufw, ..names() }),
            "ufw <allow> <in> <on> <docker0> <to> <169.254.53.1> <port> <53>\n\
             ufw <allow> <in> <on> <br-+> <to> <169.254.53.1> <port> <53>\n"
                .to_owned(),
        ),
        (open("0.0.0.0:2375"), format!("iptables {rule}")),
        (open("[::]:2375"), format!("ip6tables {rule}iptables {rule}")),
    ]);
}
