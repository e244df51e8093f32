//! Predicts the result of a drain or of new rules by running the leader's planner on a copy of the table.
//!
//! Checking each unit alone would miss two units that need the same spare machine, and units that move together.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Schedule;
use super::liveness::Assessment;
use super::messages::{Health, Report, UnitState};
use super::overview::{Overview, UnitView};
use super::pins::{Marker, Markers, Pin};
use super::planner::decide;
use super::requirements::Requirements;
use super::rows::{Drain, Machine, ParsedUnit, Phase, Placement, Presence, SignedUnit, Slot, Unit};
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
        .filter_map(|(name, unit)| Some((name, unit.exclusions()?)))
        .collect()
}

/// Describes the units that would leave local data behind if `replacements` were applied one after another. That
/// includes the units that follow a replaced unit or make room for it.
pub fn stranded_data(
    overview: &Overview,
    files: &BTreeMap<String, SignedUnit>,
    replacements: &[&SignedUnit],
) -> Vec<String> {
    stranded_by_deployment(overview, files, replacements, Phase::Inactive)
}

/// Like [`stranded_data`], for a command that also brings these units, which may be new, to at least the state `desired`.
pub fn stranded_by_deployment(
    overview: &Overview,
    files: &BTreeMap<String, SignedUnit>,
    replacements: &[&SignedUnit],
    desired: Phase,
) -> Vec<String> {
    let mut table = drained_table(overview, files, &[]);
    table.uses_pins = true;
    // The replacements are not the cause of moves that are already due.
    settle(&mut table, overview);
    let before = table.overview();
    for &file in replacements {
        let unit = Arc::make_mut(table.units.entry(file.name.clone()).or_default());
        unit.desired = unit.desired.max(desired);
        unit.parsed.rules = Requirements::read(&file.name, &file.text).unwrap_or_default();
        unit.signed = Arc::new(file.clone());
        settle(&mut table, overview);
    }
    let after = table.overview();
    let describe = |(name, unit): (&String, &UnitView)| {
        let (home, _) = unit.current().next()?;
        let stays = after.units.get(name)?.current().any(|(node, _)| node == home);
        if stays
            || unit.global
            || overview.pins.contains_key(name)
            || is_decided(&table.units.get(name)?.signed.text)
        {
            return None;
        }
        let volumes = local_data(name, &files.get(name)?.text).join(", ");
        (!volumes.is_empty()).then(|| format!("{name} keeps data on {home} ({volumes})"))
    };
    before.units.iter().filter_map(describe).collect()
}

/// Runs the planner until no unit moves any more.
fn settle(table: &mut Schedule, overview: &Overview) {
    let dead = overview.machines.iter().filter(|(_, machine)| machine.presence == Presence::Dead);
    let assessment =
        Assessment { fenced: dead.map(|(node, _)| node.clone()).collect(), ..Assessment::default() };
    for _ in 0..table.units.len() * DECISIONS_PER_UNIT {
        for node in overview.machines.keys() {
            follow_plan(table, node);
        }
        let decision = decide(table, &assessment, |_| true, 0).unwrap_or_default();
        for (name, pin) in decision.pins {
            table.set_pin(&name, pin);
        }
        let changes = decision.placements;
        if changes.is_empty() {
            break;
        }
        table.placements.extend(changes.into_iter().map(|(name, row)| (name, row.unwrap_or_default())));
    }
}

/// Rebuilds the parts of the table that the planner reads. The API of every release provides them.
fn drained_table(overview: &Overview, files: &BTreeMap<String, SignedUnit>, nodes: &[String]) -> Schedule {
    let mut table = Schedule::default();
    for (node, view) in &overview.machines {
        // Machines report their markers only after the first pinned unit has been submitted.
        let system =
            (overview.pinnable.is_empty() || overview.pinnable.contains(node)).then_some(Marker::nil());
        let report = Arc::new(Report {
            machine_id: view.machine_id.clone(),
            metadata: view.metadata.clone(),
            problem: view.problem.clone(),
            markers: Markers { system, ..Markers::default() },
            ..Report::default()
        });
        let drain = if nodes.contains(node) { Drain::Move } else { view.drain };
        table.machines.insert(node.clone(), Machine { presence: view.presence, drain, report });
    }
    for (name, view) in &overview.units {
        let Some(file) = files.get(name) else { continue };
        let rules = Requirements::read(name, &file.text).unwrap_or_default();
        let parsed = ParsedUnit { rules, ..ParsedUnit::default() };
        let unit = Unit { signed: Arc::new(file.clone()), parsed, desired: view.desired, ..Unit::default() };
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
        let state = UnitState { token: assignment.token, health: Health::Ready, ..UnitState::default() };
        (assignment.unit.name.clone(), state)
    });
    if let Some(machine) = table.machines.get_mut(node) {
        let report = Arc::make_mut(&mut machine.report);
        report.epoch = u64::MAX;
        report.units = ready.collect();
    }
}
