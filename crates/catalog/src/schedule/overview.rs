//! The reads of the scheduler's table, in the form that the API returns.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_base::metadata::Metadata;
use serde::{Deserialize, Serialize};

use super::Schedule;
use super::board::Board;
use super::cutovers::Cutover;
use super::inventory::{Inventory, PushedImage};
use super::messages::{Health, UnitState};
use super::pins::PinView;
pub use super::queries::{ScheduleQuery, ScheduleRows};
use super::rows::{Drain, Machine, Move, Phase, Presence, Role, Unit};
use super::table::is_outage;
use super::transfers::Transfer;
use crate::schedule::detail::short_line;

/// The number of unit files that one request may read.
pub const NAMES_MAX: usize = 64;
/// The number of units for which an overview lists the reason of every machine.
const EXPLAINED_MAX: usize = 100;

/// The whole table without the unit files.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Overview {
    /// The cluster id for signatures; empty if the cluster does not use the scheduler.
    pub cluster: String,
    /// Whether the leader has yet to react to a change.
    pub unplanned: bool,
    /// Whether nothing moves because more than half of the machines are silent.
    pub outage: bool,
    pub grace_seconds: u64,
    /// By node name.
    pub machines: BTreeMap<String, MachineView>,
    pub units: BTreeMap<String, UnitView>,
    /// The destroyed units that machines are still stopping.
    pub stopping: BTreeSet<String>,
    pub alarms: Vec<Alarm>,
    /// By unit name, including destroyed units.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub pins: BTreeMap<String, PinView>,
    /// The nodes that can receive pinned units. It is empty until the cluster uses pins.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub pinnable: BTreeSet<String>,
    /// See [`Schedule::extended`].
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub extended: bool,
    /// By node name, for the machines that report one.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub inventories: BTreeMap<String, Inventory>,
    /// The bytes of memory that each copy reserves, by unit name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub reservations: BTreeMap<String, u64>,
    /// By normalized reference.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub pushed: BTreeMap<String, PushedImage>,
    /// By id.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub transfers: BTreeMap<String, Transfer>,
    /// By application.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub cutovers: BTreeMap<String, Cutover>,
    /// The machines that a global unit leaves out although its rules allow them: the reasons by unit and node name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub skipped: BTreeMap<String, BTreeMap<String, String>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct MachineView {
    #[serde(rename = "MachineID")]
    pub machine_id: String,
    pub address: String,
    pub presence: Presence,
    pub drain: Drain,
    pub metadata: Metadata,
    pub signers: BTreeSet<String>,
    pub problem: Option<String>,
    pub unmanaged: BTreeSet<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UnitView {
    pub version: u64,
    pub hash: String,
    pub desired: Phase,
    pub global: bool,
    pub exclusive: bool,
    /// The services that the unit mentions or has registered.
    pub services: BTreeSet<String>,
    /// By node name.
    pub copies: BTreeMap<String, CopyView>,
    /// Set if the unit needs a machine, or another one, and none fits. It has the reason for each node.
    pub excluded: Option<BTreeMap<String, String>>,
    pub moves: Vec<Move>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CopyView {
    pub role: Role,
    /// Whether `state` describes the unit's current version and desired state.
    pub up_to_date: bool,
    /// Whether a rolling update has yet to reach this copy.
    pub held: bool,
    pub state: UnitState,
}

/// A problem that needs an operator.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Alarm {
    pub message: String,
    pub cause: String,
    /// A shell command that fixes the problem or shows more.
    pub fix: String,
}

impl Overview {
    /// Whether an image was pushed, but no machine has it any more, as after a restore on blank machines.
    pub fn is_image_lost(&self, reference: &str) -> bool {
        let reference = super::inventory::normalize_reference(reference);
        self.pushed.contains_key(&reference)
            && self.inventories.values().all(|inventory| !inventory.images.contains(&reference))
    }

    /// The transfer that keeps a unit stopped.
    pub fn transfer_of(&self, name: &str) -> Option<&Transfer> {
        self.transfers.values().find(|transfer| transfer.units.contains_key(name))
    }

    /// The reasons why a global unit leaves out machines, as one line.
    pub fn skip_reasons(&self, name: &str) -> Option<String> {
        self.skipped.get(name).map(reason_line)
    }
}

fn reason_line(reasons: &BTreeMap<String, String>) -> String {
    reasons.iter().map(|(node, why)| format!("{node}: {why}")).collect::<Vec<_>>().join("; ")
}

impl UnitView {
    pub fn has_changed_files(&self) -> bool {
        self.current().any(|(_, copy)| copy.state.has_changed_files)
    }

    /// The copies that are neither moving away nor stopping.
    pub fn current(&self) -> impl Iterator<Item = (&String, &CopyView)> {
        self.copies.iter().filter(|(_, copy)| copy.role == Role::Current)
    }

    /// The reasons why no machine fits, as one line.
    pub fn exclusions(&self) -> Option<String> {
        let reasons = reason_line(self.excluded.as_ref()?);
        let other = if self.current().next().is_some() { " other" } else { "" };
        let colon = if reasons.is_empty() { "" } else { ": " };
        Some(format!("no{other} machine can run it{colon}{reasons}"))
    }
}

impl Schedule {
    pub fn overview(&self) -> Overview {
        let board = Board::new(self);
        let mut units: BTreeMap<String, UnitView> =
            self.units.iter().map(|(name, unit)| (name.clone(), self.unit_view(name, unit))).collect();
        let pins: BTreeMap<String, PinView> =
            self.pins.keys().filter_map(|name| Some((name.clone(), self.pin_of(name)?.view(self)))).collect();
        let pinnable = self.machines.iter().filter(|(_, machine)| machine.report.markers.system.is_some());
        let mut explained = 0;
        for (name, view) in
            units.iter_mut().filter(|(_, view)| view.desired > Phase::Inactive && !self.unplanned)
        {
            if let Some((_, Transfer { from, to, .. })) = self.transfer_of(name) {
                view.excluded = Some([(from.clone(), format!("the unit is being moved to {to}"))].into());
                continue;
            }
            let rules = &self.units[name].parsed.rules;
            let is_placed = view.current().any(|(node, _)| board.pressure(name, rules, node).is_none());
            let is_moving = (rules.exclusive || board.is_pinned(name))
                && view.copies.values().any(|copy| copy.role == Role::Released);
            if is_placed || is_moving {
                continue;
            }
            if let Some(PinView { node, problem }) = pins.get(name) {
                let reason = problem.clone().or_else(|| board.objection(name, rules, node));
                view.excluded = reason.map(|reason| {
                    [(node.clone(), short_line(format!("the unit is pinned to this machine, but {reason}")))]
                        .into()
                });
                continue;
            }
            let is_running = view.current().next().is_some();
            let reason = |node: &String| {
                let follower = || {
                    is_running
                        .then(|| "it does not suit a unit that moves too (MachineOf or Conflicts)".to_owned())
                };
                Some((node.clone(), short_line(board.objection(name, rules, node).or_else(follower)?)))
            };
            explained += 1;
            view.excluded =
                self.machines.keys().take_while(|_| explained <= EXPLAINED_MAX).map(reason).collect();
        }
        let mut overview = Overview {
            skipped: self.skipped_machines(&board, &units),
            cluster: self.cluster.clone(),
            unplanned: self.unplanned,
            outage: is_outage(self, |_, machine| machine.presence != Presence::Online),
            grace_seconds: self.grace().as_secs(),
            machines: self
                .machines
                .iter()
                .map(|(node, machine)| (node.clone(), machine_view(machine)))
                .collect(),
            units,
            stopping: self
                .placements
                .keys()
                .filter(|name| !self.units.contains_key(*name))
                .cloned()
                .collect(),
            alarms: Vec::new(),
            pins,
            pinnable: pinnable.map(|(node, _)| node.clone()).collect(),
            extended: self.extended,
            inventories: self
                .machines
                .iter()
                .filter(|(_, machine)| !machine.report.inventory.is_empty())
                .map(|(node, machine)| (node.clone(), machine.report.inventory.clone()))
                .collect(),
            reservations: self
                .units
                .iter()
                .filter_map(|(name, unit)| Some((name.clone(), unit.parsed.rules.memory?)))
                .collect(),
            pushed: self.pushed.clone().into_iter().collect(),
            transfers: self.transfers.clone().into_iter().collect(),
            cutovers: self.cutovers.clone().into_iter().collect(),
        };
        overview.alarms = super::alarms::of(&overview, self);
        overview
    }

    fn skipped_machines(
        &self,
        board: &Board<'_>,
        units: &BTreeMap<String, UnitView>,
    ) -> BTreeMap<String, BTreeMap<String, String>> {
        let is_placed = |view: &UnitView| view.desired > Phase::Inactive && view.excluded.is_none();
        let reasons = |(name, view): (&String, &UnitView)| {
            let rules = &self.units[name].parsed.rules;
            let without_copy = self.machines.keys().filter(|node| !view.copies.contains_key(*node));
            let reasons: BTreeMap<String, String> = without_copy
                .filter_map(|node| Some((node.clone(), board.sole_shortage(name, rules, node)?.to_string())))
                .collect();
            (!reasons.is_empty()).then(|| (name.clone(), reasons))
        };
        let global = units.iter().filter(|(_, view)| view.global && is_placed(view) && !self.unplanned);
        global.filter_map(reasons).take(EXPLAINED_MAX).collect()
    }

    fn unit_view(&self, name: &str, unit: &Unit) -> UnitView {
        let placement = self.placements.get(name).cloned().unwrap_or_default();
        let mut services = unit.parsed.services.clone();
        let mut copies = BTreeMap::new();
        for (node, slot) in &placement.slots {
            let Some(machine) = self.machines.get(node) else { continue };
            let state = machine.state_of(name, slot).cloned().unwrap_or_default();
            let up_to_date = (state.version, state.restarts) == (unit.signed.version, unit.restarts)
                && (state.phase == unit.desired
                    || state.health == Health::Refused
                    || (state.health == Health::Failed && state.phase < unit.desired));
            services.extend(state.services.iter().cloned());
            copies.insert(
                node.clone(),
                CopyView { role: slot.role, up_to_date, held: unit.held.contains(node), state },
            );
        }
        UnitView {
            version: unit.signed.version,
            hash: unit.parsed.hash.clone(),
            desired: unit.desired,
            global: unit.parsed.rules.global,
            exclusive: unit.parsed.rules.exclusive,
            services,
            copies,
            excluded: None,
            moves: placement.moves.clone(),
        }
    }
}

fn machine_view(machine: &Machine) -> MachineView {
    let report = &machine.report;
    MachineView {
        machine_id: report.machine_id.clone(),
        address: report.address.map_or_default(|address| address.ip().to_string()),
        presence: machine.presence,
        drain: machine.drain,
        metadata: report.metadata.clone(),
        signers: report.signers.clone(),
        problem: report.problem.clone(),
        unmanaged: report.unmanaged.clone(),
    }
}
