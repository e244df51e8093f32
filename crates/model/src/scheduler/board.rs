//! Indexes the units by machine, and applies the rules of `[X-Fleet]` to them.

use std::collections::{BTreeMap, BTreeSet};

use super::requirements::Requirements;
use super::rows::{Drain, Phase, Presence, Role};
use super::{Schedule, UNITS_PER_MACHINE_MAX};

const DRAINED: &str = "it is drained";

/// The copies on each machine, except the released ones.
pub(super) struct Board<'a> {
    table: &'a Schedule,
    hosts: BTreeMap<&'a str, BTreeMap<&'a str, (&'a Requirements, Role)>>,
}

impl<'a> Board<'a> {
    pub(super) fn new(table: &'a Schedule) -> Self {
        let hosts = table.machines.keys().map(|node| (node.as_str(), BTreeMap::new())).collect();
        let mut board = Self { table, hosts };
        for (name, placement) in &table.placements {
            for (node, slot) in &placement.slots {
                board.set(name, node, slot.role);
            }
        }
        board
    }

    pub(super) fn set(&mut self, name: &'a str, node: &str, role: Role) {
        let Some(units) = self.hosts.get_mut(node) else { return };
        match self
            .table
            .units
            .get(name)
            .filter(|unit| unit.desired > Phase::Inactive && role != Role::Released)
        {
            Some(unit) => units.insert(name, (&unit.parsed.rules, role)),
            None => units.remove(name),
        };
    }

    pub(super) fn role(&self, name: &str, node: &str) -> Option<Role> {
        Some(self.hosts.get(node)?.get(name)?.1)
    }

    /// The number of units on a machine that are not global.
    pub(super) fn load(&self, node: &str) -> usize {
        self.hosts[node].values().filter(|(rules, _)| !rules.global).count()
    }

    /// The rule other than `MachineOf=` that excludes the machine.
    pub(super) fn exclusion(&self, name: &str, rules: &Requirements, node: &str) -> Option<String> {
        let report = &self.table.machines[node].report;
        if let Some(reason) = rules.objection(&report.machine_id, &report.metadata) {
            let is_other = rules.machine_id.as_ref().is_some_and(|id| !report.machine_id.starts_with(id));
            return Some(format!("{reason} ({})", if is_other { "MachineID" } else { "MachineMetadata" }));
        }
        self.hosts[node].iter().filter(|(other, _)| **other != name).find_map(|(other, (theirs, _))| {
            if rules.conflicts_with(other) || theirs.conflicts_with(name) {
                return Some(format!("it has {other} (Conflicts)"));
            }
            theirs
                .replaces
                .iter()
                .any(|replaced| replaced == name)
                .then(|| format!("it has {other} (Replaces)"))
        })
    }

    /// The reason why a copy on this machine must stop.
    pub(super) fn violation(&self, name: &str, rules: &Requirements, node: &str) -> Option<String> {
        if self.table.machines[node].drain == Drain::Force {
            return Some(DRAINED.to_owned());
        }
        if let Some(peer) = self.replaced_peer(rules) {
            return Some(format!("the unit would replace {peer}, which it follows (Replaces)"));
        }
        let missing = rules.machine_of.iter().find(|peer| self.role(peer, node).is_none());
        missing
            .map(|peer| format!("it does not have {peer} (MachineOf)"))
            .or_else(|| self.exclusion(name, rules, node))
    }

    /// A unit that this one both replaces and follows, directly or through others. They would move forever.
    fn replaced_peer(&self, rules: &Requirements) -> Option<String> {
        let mut peers: Vec<&String> =
            rules.machine_of.iter().filter(|_| !rules.replaces.is_empty()).collect();
        let mut seen = BTreeSet::new();
        while let Some(peer) = peers.pop() {
            if rules.replaces.contains(peer) {
                return Some(peer.clone());
            }
            if let Some(unit) = self.table.units.get(peer).filter(|_| seen.insert(peer)) {
                peers.extend(&unit.parsed.rules.machine_of);
            }
        }
        None
    }

    /// The reason why a copy should leave this machine if it can.
    pub(super) fn pressure(&self, rules: &Requirements, node: &str) -> Option<String> {
        if self.table.machines[node].drain != Drain::Off && !rules.global {
            return Some(DRAINED.to_owned());
        }
        let leaving = rules.machine_of.iter().find(|peer| self.role(peer, node) == Some(Role::Outgoing));
        leaving.map(|peer| format!("{peer} is moving away (MachineOf)"))
    }

    /// The reason why this machine cannot receive a new copy.
    pub(super) fn objection(&self, name: &str, rules: &Requirements, node: &str) -> Option<String> {
        let machine = &self.table.machines[node];
        if machine.presence != Presence::Online {
            return Some(format!("its state is {}", machine.presence.word()));
        }
        if self.hosts[node].len() >= UNITS_PER_MACHINE_MAX {
            return Some(format!("it has reached the limit of {UNITS_PER_MACHINE_MAX} units"));
        }
        let problem = machine.report.problem.clone();
        problem.or_else(|| self.pressure(rules, node)).or_else(|| self.violation(name, rules, node))
    }
}
