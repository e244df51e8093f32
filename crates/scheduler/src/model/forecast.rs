//! Predicts the result of a drain, new rules or a new pin by running the leader's planner on a copy of the table.
//!
//! Checking each unit alone would miss two units that need the same spare machine, and units that move together.

use std::collections::BTreeMap;
use std::sync::Arc;

use corediscover_catalog::schedule::Schedule;
use corediscover_catalog::schedule::board::Board;
use corediscover_catalog::schedule::change::{Change, ChangeError};
use corediscover_catalog::schedule::messages::{Health, Report, UnitState};
use corediscover_catalog::schedule::overview::{Overview, UnitView};
use corediscover_catalog::schedule::pins::{Marker, Markers, Pin};
use corediscover_catalog::schedule::requirements::Requirements;
use corediscover_catalog::schedule::rows::{
    Drain, Machine, ParsedUnit, Phase, Placement, Presence, SignedUnit, Slot, Unit,
};

use super::liveness::Assessment;
use super::planner::decide;
use super::volumes::{is_decided, local_data};

/// A move takes at most this many decisions, and at worst the units move one after another.
const DECISIONS_PER_UNIT: usize = 3;

/// Returns the units that would find no other machine if `nodes` were drained, each with the reason. `files` has the
/// units' files by name. The prediction assumes that every new copy starts.
pub fn unmovable(
    overview: &Overview,
    files: &BTreeMap<String, SignedUnit>,
    nodes: &[String],
) -> BTreeMap<String, String> {
    let mut table = drained_table(overview, files, nodes);
    settle(&mut table, overview);
    let has_to_move = |unit: &UnitView| !unit.global && unit.current().any(|(node, _)| nodes.contains(node));
    table
        .overview()
        .units
        .into_iter()
        .filter(|(name, _)| overview.units.get(name).is_some_and(has_to_move))
        .filter_map(|(name, mut unit)| {
            // The drain is only simulated, so it must not appear as a reason.
            let reasons = unit.excluded.as_mut()?;
            reasons.retain(|node, _| !nodes.contains(node));
            if let Some(pin) = overview.pins.get(&name).filter(|pin| nodes.contains(&pin.node)) {
                reasons.insert(pin.node.clone(), "the unit is pinned to this machine".to_owned());
            }
            Some((name, unit.exclusions()?))
        })
        .collect()
}

/// The harm that a change would do to the units that have a machine now. Both maps are keyed by unit name.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Forecast {
    /// The units without a pin that would leave local data behind, each with a sentence that locates the data.
    pub stranded: BTreeMap<String, String>,
    /// The units that would fit on no machine, each with the reasons.
    pub unplaced: BTreeMap<String, String>,
}

impl Forecast {
    /// Predicts a command that applies `replacements` one after another, and brings these units, which may be new,
    /// to at least the state `desired`.
    pub fn of_deployment(
        overview: &Overview,
        files: &BTreeMap<String, SignedUnit>,
        replacements: &[&SignedUnit],
        desired: Phase,
    ) -> Self {
        let mut table = settled_table(overview, files);
        let before = table.overview();
        for &file in replacements {
            replace(&mut table, file, desired);
            settle(&mut table, overview);
        }
        Self::compare(overview, files, &before, &table)
    }

    /// Predicts the removal of a unit's pin, or its move to the node `to`. Fails if the leader would reject that.
    pub fn of_unpinning(
        overview: &Overview,
        files: &BTreeMap<String, SignedUnit>,
        name: &str,
        to: Option<&str>,
    ) -> Result<Self, ChangeError> {
        let mut table = settled_table(overview, files);
        let before = table.overview();
        table.change(&Change::Unpin { name: name.to_owned(), to: to.map(str::to_owned) })?;
        // The planner assumes that a pinned unit already has its reservation, which is not true of a new machine.
        let shortage = to
            .filter(|node| overview.pins.get(name).is_none_or(|pin| pin.node != *node))
            .and_then(|node| Some((node, Board::new(&table).missing_memory(&[name], node)?)));
        settle(&mut table, overview);
        let mut forecast = Self::compare(overview, files, &before, &table);
        if let Some((node, shortage)) = shortage {
            forecast.unplaced.insert(name.to_owned(), format!("no machine can run it: {node}: {shortage}"));
        }
        Ok(forecast)
    }

    fn compare(
        overview: &Overview,
        files: &BTreeMap<String, SignedUnit>,
        before: &Overview,
        table: &Schedule,
    ) -> Self {
        let mut forecast = Self::default();
        for (name, unit) in table.overview().units {
            let Some(old) = before.units.get(&name) else { continue };
            let Some((home, _)) = old.current().next() else { continue };
            if let Some(reasons) = unit.exclusions().filter(|_| unit.current().next().is_none()) {
                forecast.unplaced.insert(name.clone(), reasons);
            }
            let stays = unit.current().any(|(node, _)| node == home);
            if stays
                || old.global
                || overview.pins.contains_key(&name)
                || is_decided(&table.units[&name].signed.text)
            {
                continue;
            }
            let volumes = local_data(&name, &files[&name].text).join(", ");
            if !volumes.is_empty() {
                forecast.stranded.insert(name.clone(), format!("{name} keeps data on {home} ({volumes})"));
            }
        }
        forecast
    }
}

/// Gives a unit, which may be new, this file and at least the state `desired`.
pub(super) fn replace(table: &mut Schedule, file: &SignedUnit, desired: Phase) {
    let unit = Arc::make_mut(table.units.entry(file.name.clone()).or_default());
    unit.desired = unit.desired.max(desired);
    unit.parsed.rules = Requirements::read(&file.name, &file.text).unwrap_or_default();
    unit.signed = Arc::new(file.clone());
    unit.held.clear();
}

/// The table after the moves that are already due, which a forecast must not attribute to a change.
pub(super) fn settled_table(overview: &Overview, files: &BTreeMap<String, SignedUnit>) -> Schedule {
    let mut table = drained_table(overview, files, &[]);
    table.uses_pins = true;
    settle(&mut table, overview);
    table
}

/// Runs the planner until no unit moves any more.
pub(super) fn settle(table: &mut Schedule, overview: &Overview) {
    for _ in 0..table.units.len() * DECISIONS_PER_UNIT {
        if !step(table, overview) {
            break;
        }
    }
}

/// Applies one decision, and returns whether it has changed a placement.
pub(super) fn step(table: &mut Schedule, overview: &Overview) -> bool {
    let dead = overview.machines.iter().filter(|(_, machine)| machine.presence == Presence::Dead);
    let assessment =
        Assessment { fenced: dead.map(|(node, _)| node.clone()).collect(), ..Assessment::default() };
    for node in overview.machines.keys() {
        follow_plan(table, node);
    }
    let decision = decide(table, &assessment, |_| true, 0).unwrap_or_default();
    for (name, pin) in decision.pins {
        table.set_pin(&name, pin);
    }
    let has_changed = !decision.placements.is_empty();
    for (name, row) in decision.placements {
        table.release_holds(&name, row.as_deref());
        table.placements.insert(name, row.unwrap_or_default());
    }
    has_changed
}

/// Rebuilds the parts of the table that the planner reads.
fn drained_table(overview: &Overview, files: &BTreeMap<String, SignedUnit>, nodes: &[String]) -> Schedule {
    let mut table = Schedule { extended: overview.extended, ..Schedule::default() };
    table.pushed.extend(overview.pushed.clone());
    table.transfers.extend(overview.transfers.clone());
    for (node, view) in &overview.machines {
        // Machines report their markers only after the first pinned unit has been submitted.
        let system =
            (overview.pinnable.is_empty() || overview.pinnable.contains(node)).then_some(Marker::nil());
        let markers = Markers { system, ..Markers::default() };
        let report = Arc::new(Report {
            machine_id: view.machine_id.clone(),
            metadata: view.metadata.clone(),
            problem: view.problem.clone(),
            markers,
            inventory: overview.inventories.get(node).cloned().unwrap_or_default(),
            ..Report::default()
        });
        let drain = if nodes.contains(node) { Drain::Move } else { view.drain };
        table.machines.insert(node.clone(), Machine { presence: view.presence, drain, report });
    }
    for (name, view) in &overview.units {
        let Some(file) = files.get(name) else { continue };
        let rules = Requirements::read(name, &file.text).unwrap_or_default();
        let parsed = ParsedUnit { rules, ..ParsedUnit::default() };
        let held = view.copies.iter().filter(|(_, copy)| copy.held).map(|(node, _)| node.clone()).collect();
        let restarts = view.copies.values().map(|copy| copy.state.restarts).max().unwrap_or_default();
        let unit = Unit { signed: Arc::new(file.clone()), parsed, desired: view.desired, restarts, held };
        table.units.insert(name.clone(), Arc::new(unit));
        let slots = view
            .copies
            .iter()
            .map(|(node, copy)| (node.clone(), Slot { role: copy.role, ..Slot::default() }));
        let placement =
            Placement { slots: slots.collect(), exclusive: view.exclusive, moves: view.moves.clone() };
        table.placements.insert(name.clone(), Arc::new(placement));
    }
    for (name, pin) in &overview.pins {
        let machine = table.machines.get(&pin.node).cloned().unwrap_or_default();
        table.pins.insert(name.clone(), Pin::new(&pin.node, &machine.report, 0));
    }
    table
}

/// Makes the machine report that its assigned units are ready, and that all others have stopped.
fn follow_plan(table: &mut Schedule, node: &str) {
    let ready = table.plan_for(node).units.into_iter().map(|assignment| {
        let state = UnitState {
            token: assignment.token,
            version: assignment.unit.version,
            health: Health::Ready,
            ..UnitState::default()
        };
        (assignment.unit.name.clone(), state)
    });
    if let Some(machine) = table.machines.get_mut(node) {
        let report = Arc::make_mut(&mut machine.report);
        report.epoch = u64::MAX;
        report.units = ready.collect();
    }
}
