//! The scheduler's table: units, machines, and the assignments between them.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::GRACE;
use super::attachments::Attachments;
use super::change::Change;
use super::cutovers::{self, Cutover};
use super::history::History;
use super::inventory::{Inventory, PushedImage};
use super::messages::{Assignment, Plan, Report};
use super::pins::{self, Pin};
use super::rows::{Drain, Machine, Placement, Presence, Role, Unit};
use super::transfers::Transfer;
use crate::encoding::pairs;

/// The protocol version that introduced the scheduler.
pub(crate) const PROTOCOL: u32 = 6;
/// The protocol version that added attachments, histories, inventories, pushed images and transfers to the table.
pub const EXTENDED_PROTOCOL: u32 = 12;
/// More epochs than the log entries that a recovery can lose.
const RECOVERY_EPOCHS: u64 = 1 << 24;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Schedule {
    /// The cluster id that signatures cover. Unlike the catalog's id, it survives `operator recover`.
    pub cluster: String,
    /// Increases with every change that can invalidate a decision of the leader.
    pub epoch: u64,
    /// Whether the leader has yet to react to an operator's change.
    pub unplanned: bool,
    pub grace_seconds: Option<u64>,
    #[serde(with = "pairs")]
    pub units: OrdMap<String, Arc<Unit>>,
    /// By node name. A row outlives its node, because clients leave the cluster whenever their agent stops.
    #[serde(with = "pairs")]
    pub machines: OrdMap<String, Machine>,
    /// By unit name.
    #[serde(with = "pairs")]
    pub placements: OrdMap<String, Arc<Placement>>,
    /// Whether a change has used pins, which proves that all servers support them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub uses_pins: bool,
    /// By unit name. A row outlives its unit and its machine.
    #[serde(with = "pairs", skip_serializing_if = "OrdMap::is_empty")]
    pub pins: OrdMap<String, Pin>,
    /// Whether the cluster uses [`EXTENDED_PROTOCOL`]. Until then, the table stores no histories or inventories,
    /// because older servers would drop them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub extended: bool,
    /// By digest.
    #[serde(with = "pairs", skip_serializing_if = "OrdMap::is_empty")]
    pub attachments: OrdMap<String, Arc<Attachments>>,
    /// By unit name.
    #[serde(with = "pairs", skip_serializing_if = "OrdMap::is_empty")]
    pub histories: OrdMap<String, Arc<History>>,
    /// By normalized reference.
    #[serde(with = "pairs", skip_serializing_if = "OrdMap::is_empty")]
    pub pushed: OrdMap<String, PushedImage>,
    /// By id.
    #[serde(with = "pairs", skip_serializing_if = "OrdMap::is_empty")]
    pub transfers: OrdMap<String, Transfer>,
    /// By application.
    #[serde(with = "pairs", skip_serializing_if = "OrdMap::is_empty")]
    pub cutovers: OrdMap<String, Cutover>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScheduleCommand {
    /// Applies all of an operator's changes, or none.
    Change(Vec<Change>),
    /// Begins a machine's lease. It invalidates all decisions that assumed the machine to be silent.
    Attend {
        node: String,
        report: Arc<Report>,
    },
    Report {
        node: String,
        report: Arc<Report>,
    },
    /// Removes a machine that has stopped all its units.
    Leave {
        node: String,
    },
    Decide(Decision),
}

/// The rows that the leader changes. `None` removes a row.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Decision {
    /// The epoch on which the decision is based. In any other epoch it has no effect.
    pub epoch: u64,
    pub machines: BTreeMap<String, Option<Presence>>,
    pub placements: BTreeMap<String, Option<Arc<Placement>>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub pins: BTreeMap<String, Option<Pin>>,
}

impl ScheduleCommand {
    /// The protocol version that the command needs.
    pub(crate) fn protocol(&self) -> u32 {
        let is_cutover = |change: &Change| matches!(change, Change::SetCutover { .. });
        match self {
            Self::Change(changes) if changes.iter().any(is_cutover) => cutovers::PROTOCOL,
            Self::Change(changes) if changes.iter().any(Change::is_extended) => EXTENDED_PROTOCOL,
            Self::Change(changes) if changes.iter().any(Change::uses_pins) => pins::PROTOCOL,
            Self::Decide(decision) if !decision.pins.is_empty() => pins::PROTOCOL,
            _ => PROTOCOL,
        }
    }
}

impl fmt::Display for ScheduleCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Change(changes) => write!(f, "{} changes", changes.len()),
            Self::Attend { node, .. } => write!(f, "lease for {node}"),
            Self::Report { node, .. } => write!(f, "report of {node}"),
            Self::Leave { node } => write!(f, "remove {node}"),
            Self::Decide(decision) => write!(f, "decision in epoch {}", decision.epoch),
        }
    }
}

impl Schedule {
    pub fn grace(&self) -> Duration {
        self.grace_seconds.map_or(GRACE, Duration::from_secs)
    }

    /// The assignments of one machine.
    pub fn plan_for(&self, node: &str) -> Plan {
        let assignment = |(name, placement): (&String, &Arc<Placement>)| {
            let slot = placement.slots.get(node).filter(|slot| slot.role != Role::Released)?;
            let Unit { signed, desired, restarts, held, .. } = &**self.units.get(name)?;
            // A wiped machine can send its first heartbeat before the planner has removed its predecessor's copy.
            if let Some(pin) = self.pin_of(name)
                && pin.objection(node, &self.machines.get(node)?.report).is_some()
            {
                return None;
            }
            let held = held.contains(node) || slot.role == Role::Outgoing;
            Some(Assignment {
                unit: signed.clone(),
                desired: *desired,
                token: slot.token,
                restarts: *restarts,
                held,
            })
        };
        let units = self.placements.iter().filter_map(assignment).collect();
        Plan { cluster: self.cluster.clone(), epoch: self.epoch, units }
    }

    /// Whether a report has to be written to the log. Its epoch alone matters only if it confirms a release.
    pub fn is_news(&self, node: &str, report: &Report) -> bool {
        let Some(Machine { report: stored, .. }) = self.machines.get(node) else { return true };
        let mut slots = self.placements.values().filter_map(|placement| placement.slots.get(node));
        Report { epoch: stored.epoch, ..self.storable(report) } != **stored
            || (report.epoch > stored.epoch
                && slots.any(|slot| slot.role == Role::Released && slot.released > stored.epoch))
    }

    /// The table after a snapshot restore. A cluster that has units keeps them: its machines would refuse older
    /// versions, and old assignments could start a second copy of an exclusive unit.
    pub(crate) fn restored(&self, mut saved: Self) -> Self {
        if !self.units.is_empty() || !self.placements.is_empty() || saved.units.is_empty() {
            return self.clone();
        }
        saved.epoch = saved.epoch.max(self.epoch);
        saved.unplanned = true;
        saved.machines.extend(self.machines.clone());
        saved.uses_pins |= self.uses_pins;
        saved.extended |= self.extended;
        saved.pushed.extend(self.pushed.clone());
        saved.pins.extend(self.pins.clone());
        // A saved move may have completed since. Continuing it would replace the target's data with an older copy.
        saved.transfers.clear();
        saved.skip_lost_epochs();
        saved
    }

    /// Keeps fencing tokens increasing after log entries may have been lost.
    pub(crate) fn skip_lost_epochs(&mut self) {
        if self.epoch > 0 {
            self.epoch = self.epoch.min(u64::MAX / 2) + RECOVERY_EPOCHS;
        }
        for (name, mut placement) in
            self.placements.clone().into_iter().filter(|(_, placement)| placement.exclusive)
        {
            Arc::make_mut(&mut placement).slots.values_mut().for_each(|slot| slot.token = self.epoch);
            self.placements.insert(name, placement);
        }
    }

    pub(crate) fn decide(&mut self, decision: &Decision) {
        for (node, presence) in &decision.machines {
            match (self.machines.get_mut(node), presence) {
                (Some(machine), Some(presence)) => machine.presence = *presence,
                _ => drop(self.machines.remove(node)),
            }
        }
        for (name, placement) in &decision.placements {
            self.release_holds(name, placement.as_deref());
            match placement {
                Some(placement) => self.placements.insert(name.clone(), placement.clone()),
                None => self.placements.remove(name),
            };
        }
        for (name, pin) in &decision.pins {
            self.set_pin(name, pin.clone());
        }
        self.unplanned = false;
    }

    pub(crate) fn storable(&self, report: &Report) -> Report {
        let inventory = if self.extended { report.inventory.clone() } else { Inventory::default() };
        Report { markers: self.storable_markers(report), inventory, ..report.clone() }
    }
}

/// Whether more than half of the machines in service are silent. The fault is then probably in the network, and the
/// other machines could not carry all units.
pub fn is_outage(table: &Schedule, is_silent: impl Fn(&str, &Machine) -> bool) -> bool {
    let machines = table.machines.iter();
    let (silent, others): (Vec<_>, Vec<_>) = machines
        .filter(|(_, machine)| machine.presence != Presence::Dead && machine.drain == Drain::Off)
        .partition(|(node, machine)| is_silent(node, machine));
    silent.len() > others.len()
}
