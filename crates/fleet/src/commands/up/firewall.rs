//! Opens the cluster's ports on the machines that have ufw, with the operator's permission.

use std::collections::BTreeSet;
use std::net::IpAddr;

use corediscover_host::console::Console;
use corediscover_host::hint::{WithHint as _, fault};

use super::Consent;
use super::addresses::Addresses;
use crate::Machine;
use crate::commands::connected::Fleet;
use crate::model::addresses::{Participant, Port};
use crate::model::formation::Facts;
use crate::model::ufw::Rule;

/// A machine on which ufw is active.
pub(super) struct Guarded {
    /// The machine's index.
    pub(super) number: usize,
    pub(super) name: String,
    pub(super) has_proxy: bool,
}

pub(super) struct Firewalls {
    machines: Vec<Guarded>,
    ports: Vec<Port>,
    may_change: bool,
}

impl Firewalls {
    /// Asks for permission only while machines are added, because the members already work with their rules.
    pub(super) fn choose(
        machines: Vec<Guarded>,
        ports: &[Port],
        adds_machines: bool,
        consent: Consent,
        output: &mut dyn Console,
    ) -> Self {
        let names: Vec<&str> = machines.iter().map(|machine| machine.name.as_str()).collect();
        let has_proxy = machines.iter().any(|machine| machine.has_proxy);
        let question = format!(
            "ufw is active on {}. Allow {} from the other machines{} and DNS queries from containers?",
            names.join(", "),
            Port::list(ports),
            if has_proxy { ", the ports 80 and 443 from everywhere," } else { "" }
        );
        let is_relevant = !machines.is_empty() && (adds_machines || consent == Consent::Given);
        let may_change = is_relevant && consent.is_obtained(&question, output);
        Self { machines, ports: ports.to_vec(), may_change }
    }

    /// The rules name each peer, so they are incomplete unless the command reaches all members.
    pub(super) fn warn_about_absent(&self, down: &[String], facts: &[Facts], output: &mut dyn Console) {
        let is_connected = |address| facts.iter().any(|facts| facts.advertised() == Some(address));
        let unlisted =
            facts.iter().flat_map(|facts| &facts.members).filter(|member| !is_connected(member.address));
        let absent: BTreeSet<String> =
            unlisted.map(|member| member.address.to_string()).chain(down.iter().cloned()).collect();
        if !self.machines.is_empty() && !absent.is_empty() {
            output.note(&format!(
                "warning: ufw may separate the new machines from {}, which this command does not reach\n\
                 hint: once all members are running, repeat `fleet up` for all of them with --open-ports",
                Vec::from_iter(absent).join(", ")
            ));
        }
    }

    /// Admits all candidate addresses, because the test has yet to find those that work.
    pub(super) fn open(
        &self,
        fleet: &mut Fleet,
        facts: &[Facts],
        participants: &[Participant],
        output: &mut dyn Console,
    ) -> anyhow::Result<()> {
        let members = facts.iter().flat_map(|facts| &facts.members).map(|member| member.address);
        let all: BTreeSet<IpAddr> =
            participants.iter().flat_map(|machine| machine.candidates.clone()).chain(members).collect();
        let open = |guarded: &Guarded, machine: &Machine| {
            let peers =
                all.iter().filter(|address| !participants[guarded.number].candidates.contains(address));
            self.rules(guarded, peers).iter().try_for_each(|rule| ufw(machine, None, rule))
        };
        self.change(fleet, open, Some("opened the cluster's ports in ufw"), output)
    }

    /// Removes the rules for the candidates that the machines do not use. After a failed test, those are all but the
    /// addresses of the members.
    pub(super) fn narrow(
        &self,
        fleet: &mut Fleet,
        participants: &[Participant],
        addresses: Option<&Addresses>,
        output: &mut dyn Console,
    ) -> anyhow::Result<()> {
        let is_used = |address| {
            addresses.is_some_and(|used| used.chosen.contains(address) || used.sources.contains(address))
        };
        let narrow = |guarded: &Guarded, machine: &Machine| {
            let others = participants
                .iter()
                .enumerate()
                .filter(|(number, other)| *number != guarded.number && other.is_new);
            let unused = others.flat_map(|(_, other)| &other.candidates).filter(|address| !is_used(address));
            let mut rules = unused.flat_map(|address| Rule::for_peer(*address, &self.ports));
            rules.try_for_each(|rule| ufw(machine, Some("delete"), &rule))
        };
        self.change(fleet, narrow, None, output)
    }

    /// The fix for an unreachable machine, if its ufw is the likely cause.
    pub(super) fn advice(&self, number: usize, addresses: &[IpAddr]) -> Option<String> {
        let guarded = self.machines.iter().find(|machine| machine.number == number && !self.may_change)?;
        let peers = addresses.iter().filter(|address| **address != addresses[number]);
        Some(format!(
            "ufw is active there. Run the command again with --open-ports, or first run this there as root: {}",
            Rule::command(&self.rules(guarded, peers))
        ))
    }

    /// The machines whose proxy may be reachable only from inside.
    pub(super) fn unopened_proxies(&self) -> impl Iterator<Item = usize> {
        self.machines
            .iter()
            .filter(|machine| machine.has_proxy && !self.may_change)
            .map(|machine| machine.number)
    }

    fn rules<'a>(&self, machine: &Guarded, peers: impl Iterator<Item = &'a IpAddr>) -> Vec<Rule> {
        let of_peers = peers.flat_map(|address| Rule::for_peer(*address, &self.ports));
        of_peers.chain(Rule::for_containers()).chain(machine.has_proxy.then(Rule::for_proxy)).collect()
    }

    fn change(
        &self,
        fleet: &mut Fleet,
        work: impl Fn(&Guarded, &Machine) -> anyhow::Result<()> + Sync,
        summary: Option<&str>,
        output: &mut dyn Console,
    ) -> anyhow::Result<()> {
        let numbers: Vec<usize> =
            self.machines.iter().filter(|_| self.may_change).map(|one| one.number).collect();
        let change = |number: usize, machine: &Machine| {
            self.machines
                .iter()
                .filter(|one| one.number == number)
                .try_for_each(|guarded| work(guarded, machine))
        };
        if fleet.on(&numbers, change, |()| summary.map(str::to_owned), output).len() == numbers.len() {
            return Ok(());
        }
        Err(fault(
            format!("nothing was installed: cannot change the rules of ufw on {}", fleet.failed.join(", ")),
            "fix the errors above, then run the command again",
        ))
    }
}

/// Adds a rule, or applies `action` to it. The comment shows the operator where the rule came from.
fn ufw(machine: &Machine, action: Option<&str>, rule: &Rule) -> anyhow::Result<()> {
    let words: Vec<&str> =
        std::iter::once("ufw").chain(action).chain(rule.words()).chain(["comment", "corediscover"]).collect();
    let output = machine.run_as_root(&words, &[])?;
    output
        .expect_success(&format!("`{}`", words.join(" ")))
        .map(drop)
        .hint("`ufw status` on that machine shows its rules")
}
