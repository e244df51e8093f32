//! Pins, which tie a unit to the disks that hold its data.
//!
//! `Pinned=true` or local data makes the leader create a pin, and only an operator removes one. A pin outlives the rule and the
//! unit, because neither a rollback to an older file nor `destroy` followed by `start` may lose the data.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Schedule;
use super::change::ChangeError;
use super::messages::Report;
use super::requirements::Requirements;
use super::rows::{Drain, Presence, Role, Unit};

/// The first protocol version with pins.
pub const PROTOCOL: u32 = 9;
/// The number of pins that are kept for destroyed units. The oldest pins are removed first.
const UNUSED_MAX: usize = super::UNITS_MAX;
pub(super) const NO_MARKER: &str =
    "it reports no disk marker, so its agent or executor is too old for Pinned= or cannot write to its disk";

/// A random id that the executor stores in a directory. It disappears together with the data there.
pub type Marker = uuid::Uuid;

/// The markers of a machine. Executors of release 0.3 report none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Markers {
    /// The marker in the executor's state directory.
    pub system: Option<Marker>,
    /// The marker next to Docker's volumes, which are often on a disk of their own.
    pub docker: Option<Marker>,
    /// The marker next to Podman's volumes.
    pub podman: Option<Marker>,
}

impl Markers {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Pin {
    /// The name and the machine-id must match too, because a cloned disk has the same markers.
    pub node: String,
    #[serde(rename = "MachineID")]
    pub machine_id: String,
    /// The markers that the machine must have.
    pub markers: Markers,
    /// The table's epoch when the pin was made.
    pub epoch: u64,
}

/// A pin, in the form that the API returns.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PinView {
    pub node: String,
    /// The reason why the machine or its data is not available.
    pub problem: Option<String>,
}

impl Pin {
    pub fn new(node: &str, report: &Report, epoch: u64) -> Self {
        let markers = Markers { system: report.markers.system, ..Markers::default() };
        Self { node: node.to_owned(), machine_id: report.machine_id.clone(), markers, epoch }
    }

    /// Adds the markers that the unit depends on. They can appear later, with a new executor or a first volume.
    pub(super) fn completed(mut self, report: &Report, unit: &Unit) -> Self {
        if self.mismatch(report).is_none() {
            let (ours, found, text) = (&mut self.markers, report.markers, &unit.signed.text);
            ours.system = found.system;
            ours.docker = ours.docker.or_else(|| found.docker.filter(|_| text.contains("docker")));
            ours.podman = ours.podman.or_else(|| found.podman.filter(|_| text.contains("podman")));
        }
        self
    }

    /// The reason why the machine that now has the pin's node name may not have the data.
    fn mismatch(&self, report: &Report) -> Option<&'static str> {
        let (wanted, found) = (self.markers, report.markers);
        let differs = |wanted: Option<Marker>, found| wanted.is_some() && wanted != found;
        if self.machine_id == report.machine_id && wanted.system.is_some() && found.system.is_none() {
            Some(NO_MARKER)
        } else if self.machine_id != report.machine_id || differs(wanted.system, found.system) {
            Some("it was wiped, reinstalled or replaced after the unit was pinned")
        } else if differs(wanted.docker, found.docker) || differs(wanted.podman, found.podman) {
            Some("the directory of its volumes was wiped or is not mounted")
        } else {
            None
        }
    }

    /// The reason why the unit must not run on this machine.
    pub(crate) fn objection(&self, node: &str, report: &Report) -> Option<String> {
        if node != self.node {
            return Some(format!("the unit is pinned to {}", self.node));
        }
        self.mismatch(report).map(str::to_owned)
    }

    pub(super) fn view(&self, table: &Schedule) -> PinView {
        let problem = match table.machines.get(&self.node) {
            None => Some("it is not in the cluster".to_owned()),
            Some(machine) if machine.presence == Presence::Online => {
                self.objection(&self.node, &machine.report)
            }
            Some(machine) => Some(format!("its state is {}", machine.presence.word())),
        };
        PinView { node: self.node.clone(), problem }
    }
}

impl Schedule {
    /// The pin that binds a unit. The pin of an earlier version does not bind a global unit.
    pub fn pin_of(&self, name: &str) -> Option<&Pin> {
        self.pins.get(name).filter(|_| self.units.get(name).is_none_or(|unit| !unit.parsed.rules.global))
    }

    /// Whether the unit has `Pinned=true`. An agent of release 0.3 stores that rule as an unknown key.
    pub(super) fn needs_pin(&self, Unit { signed, parsed, .. }: &Unit) -> bool {
        let is_in_text = || Requirements::read(&signed.name, &signed.text).is_ok_and(|rules| rules.pinned);
        self.uses_pins
            && (parsed.rules.pinned
                || (parsed.rules.unknown.iter().any(|key| key == "Pinned") && is_in_text()))
    }

    /// The markers to store. Servers of release 0.3 drop them, so all servers do until the cluster uses pins.
    pub(crate) fn storable_markers(&self, report: &Report) -> Markers {
        if self.uses_pins { report.markers } else { Markers::default() }
    }

    /// Removes a unit's pin, or replaces it with a pin to the machine `to`.
    pub fn unpin(&mut self, name: &str, to: Option<&str>) -> Result<(), ChangeError> {
        let epoch = self.epoch + 1;
        if let Some(node) = to {
            let machine = self.machines.get(node).ok_or_else(|| ChangeError::NoMachine(node.to_owned()))?;
            if !self.units.contains_key(name) {
                return Err(ChangeError::NoUnit(name.to_owned()));
            }
            self.pins.insert(name.to_owned(), Pin::new(node, &machine.report, epoch));
            return Ok(());
        }
        let has_rule = |rules: &Requirements| rules.pinned || rules.unknown.iter().any(|key| key == "Pinned");
        // The leader would pin a remaining copy to the same machine again.
        if self.pins.remove(name).is_some()
            && self.units.get(name).is_some_and(|unit| has_rule(&unit.parsed.rules))
            && let Some(placement) = self.placements.get_mut(name)
        {
            for slot in Arc::make_mut(placement).slots.values_mut().filter(|slot| slot.role != Role::Released)
            {
                (slot.role, slot.released) = (Role::Released, epoch);
            }
        }
        Ok(())
    }

    /// Pins the units that need it to the machines of their copies, and returns the pins that have changed.
    /// `has_data` selects further units, by their name and the report of their machine.
    pub fn update_pins(
        &mut self,
        has_data: impl Fn(&Self, &str, &Report) -> bool,
    ) -> Vec<(String, Option<Pin>)> {
        let update = |(name, unit): (&String, &Arc<Unit>)| {
            let first = || {
                let placement = self.placements.get(name)?;
                // During a move, the data is still on the old machine.
                let node = placement.node(Role::Outgoing).or(placement.node(Role::Current))?;
                let machine = self.machines.get(node)?;
                // An operator who has released a unit from a dead or drained machine wants it to leave.
                let is_settled = placement.slots.len() == 1
                    && machine.presence != Presence::Dead
                    && machine.drain == Drain::Off
                    && !unit.parsed.rules.global;
                (self.needs_pin(unit) || (is_settled && has_data(self, name, &machine.report)))
                    .then(|| Pin::new(node, &machine.report, self.epoch + 1))
            };
            let pin = self.pins.get(name).cloned().or_else(first)?;
            let report = &self.machines.get(&pin.node)?.report;
            let pin = pin.completed(report, unit);
            (self.pins.get(name) != Some(&pin)).then(|| (name.clone(), Some(pin)))
        };
        let mut changes: Vec<_> = self.units.iter().filter_map(update).collect();
        let mut unused: Vec<_> =
            self.pins.iter().filter(|(name, _)| !self.units.contains_key(*name)).collect();
        unused.sort_by_key(|(_, pin)| pin.epoch);
        changes.extend(unused.into_iter().rev().skip(UNUSED_MAX).map(|(name, _)| (name.clone(), None)));
        for (name, pin) in &changes {
            self.set_pin(name, pin.clone());
        }
        changes
    }

    pub fn set_pin(&mut self, name: &str, pin: Option<Pin>) {
        match pin {
            Some(pin) => self.pins.insert(name.to_owned(), pin),
            None => self.pins.remove(name),
        };
    }
}
