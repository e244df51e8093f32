//! Tests the choice of addresses, with a function in place of the network.

use std::net::IpAddr;

use super::{AddressChoice, Attempt, Finding, GOSSIP, Outcome, Participant, RPC, Verdict, attempts, verdict};
use crate::model::formation::{Facts, RequestedSettings, plan};
use crate::model::networks::tests::machine;

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// Machines that SSH reaches at a public address. They also have Docker's bridge and a private address.
fn facts(count: usize) -> Vec<Facts> {
    let facts = |number: usize| {
        let (public, private) = (format!("198.51.100.{number}"), format!("172.28.128.{number}"));
        Facts {
            name: format!("host-{number}"),
            hostname: format!("host-{number}"),
            machine_id: number.to_string(),
            connected_to: Some(ip(&public)),
            reached_at: Some(ip(&public)),
            networks: machine(&["172.17.0.1", &private, &public]),
            ..Facts::default()
        }
    };
    (1..=count).map(facts).collect()
}

fn participants(facts: &[Facts]) -> Vec<Participant> {
    let all = Participant::all(facts, &plan(facts, &RequestedSettings::default()).unwrap());
    let ports = vec![RPC, GOSSIP[0], GOSSIP[1]];
    all.into_iter()
        .map(|machine| Participant { ports: ports.clone(), can_connect: true, ..machine })
        .collect()
}

fn first_verdict(machines: &[Participant], passes: impl Fn(&Attempt) -> bool) -> Verdict {
    let finding = |attempt: Attempt| {
        let silent = Outcome::Failed { reason: "no response".to_owned() };
        let outcome = if passes(&attempt) { Outcome::Reached { source: ip("10.0.0.1") } } else { silent };
        Finding { attempt, outcome }
    };
    verdict(machines, 0, &attempts(machines, 0, usize::MAX).into_iter().map(finding).collect::<Vec<_>>())
}

#[test]
fn private_address_is_used_only_if_that_of_ssh_is_blocked() {
    let machines = participants(&facts(3));
    assert_eq!(machines[0].candidates, [ip("198.51.100.1"), ip("172.28.128.1")]);
    assert_eq!(first_verdict(&machines, |_| true), Verdict::Reachable(ip("198.51.100.1")));
    let blocks_public_udp =
        |attempt: &Attempt| attempt.check.address != ip("198.51.100.1") || attempt.check.port != GOSSIP[1];
    assert_eq!(first_verdict(&machines, blocks_public_udp), Verdict::Reachable(ip("172.28.128.1")));
}

#[test]
fn failure_names_the_addresses_sources_and_ports() {
    let found =
        first_verdict(&participants(&facts(3)), |attempt| attempt.from == 1 || attempt.check.port != RPC);
    let lines = ["198.51.100.1", "172.28.128.1"]
        .map(|address| format!("{address} from host-3: no response on 8300/tcp"));
    assert_eq!(found, Verdict::Unreachable(lines.into()));
}

#[test]
fn single_machine_is_not_tested_and_a_large_cluster_is_sampled() {
    assert_eq!(first_verdict(&participants(&facts(1)), |_| false), Verdict::Untested(ip("198.51.100.1")));
    assert_eq!(attempts(&participants(&facts(100)), 99, 1).len(), 12);
}

#[test]
fn flag_selects_a_network_or_one_address() {
    let apply = |flags: &[&str]| {
        let (mut facts, choices) =
            (facts(2), flags.iter().map(|flag| flag.parse().unwrap()).collect::<Vec<_>>());
        AddressChoice::apply(&choices, &mut facts).map_err(|error| error.to_string())?;
        Ok::<_, String>(
            participants(&facts).into_iter().flat_map(|machine| machine.candidates).collect::<Vec<_>>(),
        )
    };
    assert_eq!(
        apply(&["172.28.0.0/16", "core@host-2=10.0.0.2"]).unwrap(),
        [ip("172.28.128.1"), ip("10.0.0.2")]
    );
    assert!(apply(&["10.0.0.0/8"]).unwrap_err().starts_with("host-1 has no address in"));
    assert!(apply(&["db=10.0.0.2"]).unwrap_err().contains("db, which is not one of the machines"));
    assert!("10.0.0.1".parse::<AddressChoice>().is_err());
}
