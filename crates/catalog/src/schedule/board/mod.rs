//! Indexes the units by machine, and applies the rules of `[X-Fleet]` to them.

mod resources;

use std::cell::OnceCell;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

pub use self::resources::Shortage;
use super::application::UnitName;
use super::pins::NO_MARKER;
use super::requirements::Requirements;
use super::rivals::Rivals;
use super::rows::{Drain, Phase, Presence, Role};
use super::{Schedule, UNITS_PER_MACHINE_MAX};

const DRAINED: &str = "it is drained";

/// The copies on one machine, except the released ones.
#[derive(Default)]
struct Host {
    /// By position in [`Board::units`].
    copies: BTreeMap<usize, Role>,
    /// The number of copies that are not global.
    load: usize,
    /// The units that are pinned to the machine, whether or not they have a copy.
    pinned: Vec<usize>,
    /// The copies that an update with `StartFirst=true` replaces on another machine.
    superseded: BTreeSet<usize>,
    /// The unreserved memory. It is cached, because every decision checks every waiting unit against every machine.
    unreserved: OnceCell<u64>,
}

pub struct Board<'a> {
    table: &'a Schedule,
    /// The units that need a machine or have a pin, sorted by name.
    units: Vec<(&'a str, &'a Requirements)>,
    hosts: BTreeMap<&'a str, Host>,
    /// Computed on first use, because an overview needs it only for units that have no machine.
    rivals: OnceCell<Rivals>,
    /// The units that have a pin, or get one with their first machine.
    pinned: BTreeSet<&'a str>,
    /// For each unit that a pinned one follows, directly or through others: that follower and its node.
    anchors: BTreeMap<&'a str, (&'a str, &'a str)>,
    /// For each unit, the units that name it in `MachineOf=`.
    followers: BTreeMap<&'a str, Vec<&'a str>>,
    /// The images of each unit in [`Board::units`]. A text is parsed on first use.
    references: Vec<OnceCell<Vec<String>>>,
}

impl<'a> Board<'a> {
    pub fn new(table: &'a Schedule) -> Self {
        let wanted = || table.units.iter().filter(|(_, unit)| unit.desired > Phase::Inactive);
        let pinned = wanted().filter(|(name, unit)| table.pin_of(name).is_some() || table.needs_pin(unit));
        let mut board = Self {
            table,
            units: table
                .units
                .iter()
                .filter(|(name, unit)| unit.desired > Phase::Inactive || table.pin_of(name).is_some())
                .map(|(name, unit)| (name.as_str(), &unit.parsed.rules))
                .collect(),
            hosts: table.machines.keys().map(|node| (node.as_str(), Host::default())).collect(),
            rivals: OnceCell::new(),
            pinned: pinned.map(|(name, _)| name.as_str()).collect(),
            anchors: BTreeMap::new(),
            followers: BTreeMap::new(),
            references: Vec::new(),
        };
        board.references.resize_with(board.units.len(), OnceCell::new);
        for (name, placement) in &table.placements {
            for (node, slot) in &placement.slots {
                board.set(name, node, slot.role);
            }
        }
        for (number, (name, rules)) in board.units.iter().enumerate() {
            for peer in &rules.machine_of {
                board.followers.entry(peer).or_default().push(name);
            }
            for node in rules.start_first.then(|| &table.units[*name].held).into_iter().flatten() {
                if let Some(host) =
                    board.hosts.get_mut(node.as_str()).filter(|host| host.copies.contains_key(&number))
                {
                    host.superseded.insert(number);
                }
            }
            if let Some(host) = table.pin_of(name).and_then(|pin| board.hosts.get_mut(pin.node.as_str())) {
                host.pinned.push(number);
            }
        }
        for (name, unit) in wanted() {
            let Some(pin) = table.pin_of(name) else { continue };
            let mut peers = Vec::from_iter(&unit.parsed.rules.machine_of);
            while let Some(peer) = peers.pop() {
                if table.pin_of(peer).is_none()
                    && let Entry::Vacant(entry) = board.anchors.entry(peer)
                {
                    entry.insert((name, &pin.node));
                    peers.extend(
                        table.units.get(peer).into_iter().flat_map(|unit| &unit.parsed.rules.machine_of),
                    );
                }
            }
        }
        board
    }

    fn number(&self, name: &str) -> Option<usize> {
        self.units.binary_search_by_key(&name, |(name, _)| name).ok()
    }

    fn rivals(&self) -> &Rivals {
        self.rivals.get_or_init(|| Rivals::new(&self.units))
    }

    pub fn set(&mut self, name: &str, node: &str, role: Role) {
        let (Some(number), Some(host)) = (self.number(name), self.hosts.get_mut(node)) else { return };
        host.unreserved.take();
        let weight = usize::from(!self.units[number].1.global);
        if host.copies.remove(&number).is_some() {
            host.load -= weight;
        }
        if role != Role::Released && self.table.units[name].desired > Phase::Inactive {
            host.copies.insert(number, role);
            host.load += weight;
        } else {
            host.superseded.remove(&number);
        }
    }

    pub fn role(&self, name: &str, node: &str) -> Option<Role> {
        self.hosts.get(node)?.copies.get(&self.number(name)?).copied()
    }

    /// The number of units on a machine that are not global.
    pub fn load(&self, node: &str) -> usize {
        self.hosts[node].load
    }

    /// The number of replicas on a machine that belong to the same version of an application's service as this unit.
    pub fn siblings(&self, name: &str, node: &str) -> usize {
        let Some(own) = UnitName::parse(name) else { return 0 };
        let others =
            self.hosts[node].copies.keys().filter_map(|number| UnitName::parse(self.units[*number].0));
        others.filter(|other| own.is_sibling_of(other)).count()
    }

    pub fn is_pinned(&self, name: &str) -> bool {
        self.pinned.contains(name)
    }

    /// Whether the copy runs an old version until the new one is ready on another machine.
    pub fn is_superseded(&self, name: &str, node: &str) -> bool {
        self.hosts[node].superseded.iter().any(|number| self.units[*number].0 == name)
    }

    /// The units that follow this one, directly or through others. Each comes after the unit that it follows.
    pub fn followers(&self, name: &str) -> Vec<&'a str> {
        let (mut found, mut seen) = (Vec::new(), BTreeSet::new());
        let (mut next, mut visited) = (Some(name), 0);
        while let Some(leader) = next {
            let direct = self.followers.get(leader).into_iter().flatten().copied();
            found.extend(direct.filter(|other| *other != name && seen.insert(*other)));
            next = found.get(visited).copied();
            visited += 1;
        }
        found
    }

    /// Whether the unit is tied to its machine, by its own pin or by that of a unit that follows it.
    fn is_immovable(&self, name: &str) -> bool {
        self.is_pinned(name) || self.anchors.contains_key(name)
    }

    /// Whether either unit conflicts with the other.
    pub fn conflict(&self, one: &str, other: &str) -> bool {
        self.number(one)
            .zip(self.number(other))
            .is_some_and(|(one, other)| self.rivals().conflict(one, other))
    }

    /// Whether the machine has a unit that this one replaces.
    pub fn has_replaced(&self, name: &str, node: &str) -> bool {
        self.number(name).is_some_and(|number| {
            self.hosts[node]
                .copies
                .keys()
                .any(|other| *other != number && self.rivals().replaces(number, *other))
        })
    }

    /// The rule other than `MachineOf=` that excludes the machine.
    pub fn exclusion(&self, name: &str, rules: &Requirements, node: &str) -> Option<String> {
        let report = &self.table.machines[node].report;
        // The new version's choice of machines does not stop the copy that waits for it.
        if let Some(reason) = rules.objection(&report.machine_id, &report.metadata)
            && !self.is_superseded(name, node)
        {
            let is_other = rules.machine_id.as_ref().is_some_and(|id| !report.machine_id.starts_with(id));
            return Some(format!("{reason} ({})", if is_other { "MachineID" } else { "MachineMetadata" }));
        }
        if let Some(reason) = self.table.pin_of(name).and_then(|pin| pin.objection(node, report)) {
            return Some(reason);
        }
        let (number, rivals) = (self.number(name)?, self.rivals());
        let is_rival = |other: &usize| {
            // An immovable unit cannot make room, so the unit that would replace it has to run elsewhere.
            let is_immovable = rivals.replaces(number, *other) && self.is_immovable(self.units[*other].0);
            *other != number
                && (rivals.conflict(number, *other) || rivals.replaces(*other, number) || is_immovable)
        };
        let other = self.hosts[node].copies.keys().copied().find(is_rival)?;
        let rule = if rivals.conflict(number, other) { "Conflicts" } else { "Replaces" };
        Some(format!("it has {} ({rule})", self.units[other].0))
    }

    /// The reason why a copy on this machine must stop.
    pub fn violation(&self, name: &str, rules: &Requirements, node: &str) -> Option<String> {
        if self.table.machines[node].drain == Drain::Force {
            return Some(DRAINED.to_owned());
        }
        if let Some((_, transfer)) = self.table.transfer_of(name) {
            return Some(format!("its data is being moved to {}", transfer.to));
        }
        if let Some(peer) = rules.machine_of.iter().find(|peer| self.role(peer, node).is_none()) {
            return Some(format!("it does not have {peer} (MachineOf)"));
        }
        if let Some(peer) = self.replaced_peer(rules) {
            return Some(format!("the unit would replace {peer}, which it follows (Replaces)"));
        }
        self.exclusion(name, rules, node)
    }

    /// A unit that this one both replaces and follows, directly or through others. They would move forever.
    fn replaced_peer(&self, rules: &Requirements) -> Option<String> {
        let mut peers: Vec<&String> =
            rules.machine_of.iter().filter(|_| !rules.replaces.is_empty()).collect();
        let mut seen = BTreeSet::new();
        while let Some(peer) = peers.pop() {
            if rules.takes_place_of(peer) {
                return Some(peer.clone());
            }
            if let Some(unit) = self.table.units.get(peer).filter(|_| seen.insert(peer)) {
                peers.extend(&unit.parsed.rules.machine_of);
            }
        }
        None
    }

    /// The reason why a copy should leave this machine if it can.
    pub fn pressure(&self, name: &str, rules: &Requirements, node: &str) -> Option<String> {
        if self.table.machines[node].drain != Drain::Off && !rules.global {
            return Some(DRAINED.to_owned());
        }
        if self.is_superseded(name, node) {
            return Some("it runs the previous version (StartFirst)".to_owned());
        }
        let leaving = rules.machine_of.iter().find(|peer| self.role(peer, node) == Some(Role::Outgoing));
        leaving.map(|peer| format!("{peer} is moving away (MachineOf)"))
    }

    /// The reason why this machine cannot receive a new copy.
    pub fn objection(&self, name: &str, rules: &Requirements, node: &str) -> Option<String> {
        self.obstacle(name, rules, node).or_else(|| Some(self.shortage(name, node)?.to_string()))
    }

    /// The shortage of a machine that would otherwise take the unit.
    pub(super) fn sole_shortage(&self, name: &str, rules: &Requirements, node: &str) -> Option<Shortage> {
        self.shortage(name, node).filter(|_| self.obstacle(name, rules, node).is_none())
    }

    /// The objections that do not depend on the machine's memory or software.
    fn obstacle(&self, name: &str, rules: &Requirements, node: &str) -> Option<String> {
        let machine = &self.table.machines[node];
        if machine.presence != Presence::Online {
            return Some(format!("its state is {}", machine.presence.word()));
        }
        if self.hosts[node].copies.len() >= UNITS_PER_MACHINE_MAX {
            return Some(format!("it has reached the limit of {UNITS_PER_MACHINE_MAX} units"));
        }
        if self.is_pinned(name) && machine.report.markers.system.is_none() {
            return Some(NO_MARKER.to_owned());
        }
        // A rival could open the volume of an unloaded unit, and would keep that unit from starting again.
        if let Some(number) = self.number(name).filter(|_| self.table.pin_of(name).is_none())
            && let Some(other) = self.hosts[node].pinned.iter().find(|other| {
                self.rivals().conflict(number, **other) || self.rivals().replaces(number, **other)
            })
        {
            let rule = if self.rivals().conflict(number, *other) { "Conflicts" } else { "Replaces" };
            return Some(format!("{} is pinned to it ({rule})", self.units[*other].0));
        }
        if let Some((follower, home)) =
            self.anchors.get(name).filter(|(_, home)| *home != node && !rules.global)
        {
            return Some(format!("{follower} follows the unit, and is pinned to {home} (MachineOf)"));
        }
        let is_updating =
            rules.start_first && self.table.units.get(name).is_some_and(|unit| !unit.held.is_empty());
        if is_updating && self.has_replaced(name, node) {
            return Some("the update would displace one of its units (Replaces)".to_owned());
        }
        let problem = machine.report.problem.clone();
        problem.or_else(|| self.pressure(name, rules, node)).or_else(|| self.violation(name, rules, node))
    }
}
