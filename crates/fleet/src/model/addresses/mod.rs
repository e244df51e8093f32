//! Chooses the addresses at which the machines reach each other, from the results of test connections.
//!
//! Each new machine listens on the cluster's ports, and a few others connect to its candidate addresses. A member keeps its
//! address, and its agent accepts the connections of the new machines.

mod choice;
mod exchange;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::net::IpAddr;

pub use self::choice::{AddressChoice, InvalidChoice};
pub(crate) use self::exchange::{Check, Outcome, Port, Protocol, Request};
use super::formation::{Facts, Plan};

/// The number of machines that connect to each machine. It keeps the number of connections linear in a large cluster.
const PEERS_MAX: usize = 4;
const CANDIDATES_MAX: usize = 6;
pub(crate) const RPC: Port = Port::tcp(8300);
pub(crate) const GOSSIP: [Port; 2] = [Port::tcp(8301), Port::udp(8301)];

/// A machine in the test.
#[derive(Debug, Clone, Default)]
pub(crate) struct Participant {
    pub(crate) name: String,
    pub(crate) is_new: bool,
    /// Its possible addresses, in order of preference.
    pub(crate) candidates: Vec<IpAddr>,
    /// The ports at which it responds during the test.
    pub(crate) ports: Vec<Port>,
    /// The text that its listener expects; `None` if its agent has the ports.
    pub(crate) token: Option<String>,
    /// Whether it has a binary that can make the connections.
    pub(crate) can_connect: bool,
}

impl Participant {
    /// Lists the machines with their candidates. None of them takes part in the test yet.
    pub(crate) fn all(facts: &[Facts], plan: &Plan) -> Vec<Self> {
        let mut members = facts.iter().zip(&plan.parts).filter(|(_, part)| part.becomes.is_none());
        let member_address = members.find_map(|(member, _)| member.advertised());
        let participant = |(number, machine): (usize, &Facts)| {
            let part = &plan.parts[number];
            let is_new = part.becomes.is_some();
            let candidates = match machine.advertised() {
                Some(address) if !is_new => vec![address],
                _ if machine.advertise.is_some() || !is_new => vec![part.address],
                _ => {
                    let beside_members =
                        member_address.and_then(|address| machine.networks.address_beside(address));
                    candidates(facts, number, beside_members.unwrap_or(part.address))
                }
            };
            Self { name: machine.name.clone(), is_new, candidates, ..Self::default() }
        };
        facts.iter().enumerate().map(participant).collect()
    }
}

/// The planned address comes first. An address that another machine has too, such as that of Docker's bridge, is left out.
fn candidates(facts: &[Facts], number: usize, planned: IpAddr) -> Vec<IpAddr> {
    let known = |machine: &Facts| {
        let of_ssh = machine.reached_at.into_iter().chain(machine.connected_to);
        machine.networks.addresses().chain(of_ssh).collect::<Vec<_>>()
    };
    let others = facts.iter().enumerate().filter(|(other, _)| *other != number);
    let mut taken: BTreeSet<IpAddr> =
        others.flat_map(|(_, machine)| known(machine)).chain([planned]).collect();
    let is_usable = |address: &IpAddr| match address {
        IpAddr::V4(address) => planned.is_ipv4() && !address.is_loopback() && !address.is_link_local(),
        IpAddr::V6(address) => {
            planned.is_ipv6() && !address.is_loopback() && !address.is_unicast_link_local()
        }
    };
    let more =
        known(&facts[number]).into_iter().filter(|address| is_usable(address) && taken.insert(*address));
    std::iter::once(planned).chain(more).take(CANDIDATES_MAX).collect()
}

/// A test connection between two machines, which are given by their indexes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Attempt {
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) check: Check,
}

/// The connections that test the first `count` candidates of the machine `to`.
pub(crate) fn attempts(machines: &[Participant], to: usize, count: usize) -> Vec<Attempt> {
    let target = &machines[to];
    // The machines that follow in the list, so that each of them has about the same work.
    let following = (1..machines.len()).map(|offset| (to + offset) % machines.len());
    let peers =
        following.filter(|from| machines[*from].can_connect && (target.is_new || machines[*from].is_new));
    let mut attempts = Vec::new();
    for from in peers.take(PEERS_MAX) {
        for &address in target.candidates.iter().take(count) {
            let check = |&port: &Port| Check { address, port, token: target.token.clone() };
            attempts.extend(target.ports.iter().map(|port| Attempt { from, to, check: check(port) }));
        }
    }
    attempts
}

/// An attempt with its result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) attempt: Attempt,
    pub(crate) outcome: Outcome,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The first candidate at which all connections have succeeded.
    Reachable(IpAddr),
    /// No other machine could connect, so the first candidate applies.
    Untested(IpAddr),
    /// A line for each candidate, with the connections that have failed.
    Unreachable(Vec<String>),
}

pub(crate) fn verdict(machines: &[Participant], to: usize, findings: &[Finding]) -> Verdict {
    let mut reasons = Vec::new();
    for &address in &machines[to].candidates {
        let is_about =
            |finding: &&Finding| finding.attempt.to == to && finding.attempt.check.address == address;
        let tested: Vec<&Finding> = findings.iter().filter(is_about).collect();
        let Some(first) = tested.iter().find(|finding| finding.outcome.failure().is_some()) else {
            if tested.is_empty() {
                continue;
            }
            return Verdict::Reachable(address);
        };
        let alike = tested.iter().filter(|other| other.outcome == first.outcome);
        let sources: BTreeSet<&str> =
            alike.clone().map(|other| machines[other.attempt.from].name.as_str()).collect();
        let ports: BTreeSet<Port> = alike.map(|other| other.attempt.check.port).collect();
        reasons.push(format!(
            "{address} from {}: {} on {}",
            Vec::from_iter(sources).join(", "),
            first.outcome.failure().unwrap_or_default(),
            Port::list(&ports)
        ));
    }
    if reasons.is_empty() {
        Verdict::Untested(machines[to].candidates[0])
    } else {
        Verdict::Unreachable(reasons)
    }
}
