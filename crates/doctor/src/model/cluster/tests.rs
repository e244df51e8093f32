//! Tests the findings of the cluster check.

use corediscover_catalog::sync::Blocked;

use super::{
    AgentUnavailable, AgentView, Disagreement, Facts, LocalMachine, Peer, Place, disagreements, judge,
};
use crate::model::Level;
use crate::model::gossip_port::CutOff;

fn peer(name: &str, rpc: &str, alive: bool, cluster: &str) -> Peer {
    Peer { name: name.to_owned(), rpc: rpc.to_owned(), alive, cluster: Some(cluster.to_owned()) }
}

fn peers() -> Vec<Peer> {
    vec![peer("a", "10.0.0.1:8300", true, "x"), peer("b", "10.0.0.2:8300", true, "x")]
}

fn facts_of(leader: &str, voters: &[&str], peers: Vec<Peer>) -> Facts {
    let voters: Vec<String> = voters.iter().map(|voter| (*voter).to_owned()).collect();
    let view = AgentView {
        disagreements: disagreements(leader, &voters, &peers),
        voters: voters.len(),
        cluster: Some("x".to_owned()),
        peers,
        heard_millis_ago: Some(0),
    };
    Facts {
        agent: "http://127.0.0.1:8500".to_owned(),
        told: Ok(view),
        should_answer: true,
        place: Place::default(),
        here: LocalMachine { node: "a".to_owned(), ..LocalMachine::default() },
    }
}

#[test]
fn reports_firewalled_machine_without_suggesting_a_restart() {
    for (cut_off, fix) in [("b", "/opt/bin/corediscover doctor # on b"), ("a", "")] {
        let mut dead = peers();
        dead[1].alive = false;
        let mut facts = facts_of("10.0.0.1:8300", &["10.0.0.1:8300", "10.0.0.2:8300"], dead);
        facts.place.program = "/opt/bin/corediscover".to_owned();
        let Ok(view) = &mut facts.told else { panic!() };
        let text = format!("{cut_off} is cut off");
        let found = CutOff { node: cut_off.to_owned(), blocked: Blocked::Both, text: text.clone() };
        view.disagreements.push(Disagreement::CutOff(found));
        let check = judge(&facts);
        let [finding] = &check.findings[..] else { panic!("{check:?}") };
        assert_eq!((finding.level, &finding.symptom), (Level::Error, &text));
        assert!(finding.fix.starts_with(fix), "{finding:?}");
    }
}

#[test]
fn running_voter_that_gossip_cannot_reach_points_to_the_firewall() {
    let mut facts = facts_of("10.0.0.1:8300", &["10.0.0.1:8300"], peers());
    (facts.here.port, facts.here.others) = (8301, vec!["10.0.0.2".to_owned()]);
    let Ok(view) = &mut facts.told else { panic!() };
    view.disagreements.push(Disagreement::RunningVoter { name: "b".to_owned() });
    let check = judge(&facts);
    let [finding] = &check.findings[..] else { panic!("{check:?}") };
    assert!(finding.cause.contains("firewall"), "{finding:?}");
    assert!(finding.fix.starts_with("iptables -I OUTPUT -d 10.0.0.2 -p udp --dport 8301"), "{finding:?}");
}

#[test]
fn suggests_three_servers_for_three_machines_with_one_server() {
    let mut facts = facts_of("10.0.0.1:8300", &["10.0.0.1:8300"], peers());
    facts.place.program = "/opt/bin/corediscover".to_owned();
    let Ok(view) = &mut facts.told else { panic!() };
    view.disagreements.push(Disagreement::FewServers { machines: 3, voters: 1 });
    let check = judge(&facts);
    assert!(check.findings[0].symptom.starts_with("1 server for 3 machines: "), "{check:?}");
    assert_eq!(check.findings[0].fix, "/opt/bin/corediscover operator servers set 3");
}

#[test]
fn passes_when_raft_and_gossip_agree() {
    assert!(judge(&facts_of("10.0.0.1:8300", &["10.0.0.1:8300", "10.0.0.2:8300"], peers())).is_fine());
}

#[test]
fn reports_voter_that_is_dead_or_unknown_in_gossip() {
    let mut dead = peers();
    dead[1].alive = false;
    let found = judge(&facts_of("10.0.0.1:8300", &["10.0.0.1:8300", "10.0.0.2:8300"], dead));
    assert_eq!(found.findings[0].symptom, "10.0.0.2:8300 is a Raft voter, but is not alive in gossip");
    assert_eq!(found.findings[0].fix, "systemctl start corediscover-agent.service # on b (10.0.0.2)");
    let found = judge(&facts_of("10.0.0.1:8300", &["10.0.0.9:8300"], peers()));
    assert!(found.findings[0].cause.contains("not a gossip member"));
}

#[test]
fn attributes_missing_leader_to_voters_that_are_down() {
    let mut dead = peers();
    dead[1].alive = false;
    let found = judge(&facts_of("", &["10.0.0.1:8300", "10.0.0.2:8300"], dead));
    assert!(found.findings[0].cause.starts_with("1 of 2 voters are down"), "{found:?}");
    let found = judge(&facts_of("", &["10.0.0.1:8300", "10.0.0.2:8300"], peers()));
    assert!(found.findings[0].cause.contains("8300"), "{found:?}");
}

#[test]
fn reports_members_of_another_cluster() {
    let mut two = peers();
    two[1].cluster = Some("y".to_owned());
    let found = judge(&facts_of("10.0.0.1:8300", &["10.0.0.1:8300"], two));
    assert_eq!(found.findings[0].symptom, "members of 2 different clusters share one gossip pool");
    assert!(found.findings[0].cause.contains("(here b)"), "{found:?}");
    assert!(!found.findings[0].fix.contains("rm "), "{found:?}");
}

#[test]
fn reports_stale_replica_full_disk_and_ignored_security_settings() {
    let mut facts = facts_of("10.0.0.1:8300", &["10.0.0.1:8300"], peers());
    let Ok(view) = &mut facts.told else { panic!() };
    view.heard_millis_ago = Some(31_000);
    view.disagreements.push(Disagreement::Disk("the disk of a is full".to_owned()));
    view.disagreements.push(Disagreement::Open("acl".to_owned()));
    let mut found = judge(&facts);
    let open = found.findings.remove(1);
    assert!(open.level == Level::Error && open.symptom.contains("sets acl"), "{open:?}");
    assert_eq!(found.findings[0].symptom, "the disk of a is full");
    assert_eq!(found.findings[1].symptom, "this machine's copy of the catalog is 31 s old");
}

#[test]
fn suggested_commands_use_the_full_binary_path() {
    let mut facts = facts_of("10.0.0.1:8300", &["10.0.0.1:8300"], peers());
    facts.place.program = "/opt/bin/corediscover".to_owned();
    let Ok(view) = &mut facts.told else { panic!() };
    view.disagreements.push(Disagreement::NoReport("it is gone".to_owned()));
    view.disagreements.push(Disagreement::Reboot("b is not back".to_owned()));
    let found = judge(&facts).findings;
    assert_eq!(found[0].fix, "/opt/bin/corediscover status");
    assert_eq!(found[1].symptom, "b is not back");
    assert!(found[1].fix.starts_with("/opt/bin/corediscover reboot release #"), "{found:?}");
}

#[test]
fn unresponsive_agent_is_an_error_only_if_its_unit_is_running() {
    let facts = facts_of("", &[], Vec::new());
    let silent = Facts { told: Err(AgentUnavailable::Silent("refused".to_owned())), ..facts };
    assert!(judge(&silent).findings[0].symptom.contains("does not respond"));
    std::assert_matches!(judge(&Facts { should_answer: false, ..silent }).findings[..], []);
}

#[test]
fn permission_denied_does_not_suggest_a_restart() {
    let facts = facts_of("", &[], Vec::new());
    let check =
        judge(&Facts { told: Err(AgentUnavailable::Refused("Permission denied".to_owned())), ..facts });
    assert!(check.findings.is_empty(), "{check:?}");
    assert!(check.not_checked[0].contains("Permission denied"), "{check:?}");
    let mut facts = facts_of("10.0.0.1:8300", &["10.0.0.1:8300"], peers());
    let Ok(view) = &mut facts.told else { panic!() };
    let why = "Permission denied: token with AccessorID 'x' lacks permission 'operator:read'";
    view.disagreements.push(Disagreement::NoReport(why.to_owned()));
    let check = judge(&facts);
    assert!(check.findings[0].cause.contains("token"), "{check:?}");
}

#[test]
fn last_surviving_agent_is_not_advised_to_restart() {
    let mut dead = peers();
    dead[1].alive = false;
    let mut facts = facts_of("", &["10.0.0.1:8300", "10.0.0.2:8300"], dead);
    facts.told.as_mut().unwrap().heard_millis_ago = Some(31_000);
    for finding in judge(&facts).findings {
        assert_eq!(finding.fix, "systemctl start corediscover-agent.service # on b (10.0.0.2)");
    }
}
