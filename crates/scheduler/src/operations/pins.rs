//! The checks that keep commands from separating a unit from its data.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corediscover_base::shell::quote;
use corediscover_catalog::schedule::change::Change;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::requirements::{HOSTNAME_KEY, Requirements};
use corediscover_catalog::schedule::rows::{Phase, Presence, SignedUnit};
use corediscover_host::console::Console;
use corediscover_host::hint::{causes, fault};

use super::cluster::Cluster;
use crate::model::forecast::Forecast;
use crate::model::volumes::unprotected;

/// How long to wait for the machines' first markers. A machine that cannot write to its disk never reports any.
const MARKERS_WAIT: Duration = Duration::from_secs(10);
const RULE_ADVICE: &str = "Add Pinned=true to [X-Fleet], or Pinned=false if the data is shared or not needed";
const MOVE_ADVICE: &str =
    "If another machine already has the data, run `corediscover fleet move UNIT HOST --without-data`";

pub(super) fn rules(unit: &SignedUnit) -> Requirements {
    Requirements::read(&unit.name, &unit.text).unwrap_or_default()
}

pub(super) fn has_rule(unit: &SignedUnit) -> bool {
    rules(unit).pinned
}

pub(super) fn all_files(
    cluster: &Cluster<'_>,
    overview: &Overview,
) -> anyhow::Result<BTreeMap<String, SignedUnit>> {
    cluster.files(&overview.units.keys().cloned().collect::<Vec<_>>())
}

/// Fails if bringing `units` to the state `desired` would move any unit away from its data, or leave a running one
/// of them without a machine. Warns about the other units that would lose their machines.
pub(super) fn before_deployment(
    cluster: &Cluster<'_>,
    overview: &Overview,
    stored: &BTreeMap<String, SignedUnit>,
    units: &[&SignedUnit],
    desired: Phase,
    output: &mut dyn Console,
) -> anyhow::Result<()> {
    let may_cause_moves = |unit: &SignedUnit| {
        let new = rules(unit);
        let may_displace = !new.replaces.is_empty() || overview.pins.contains_key(&unit.name);
        may_displace || stored.get(&unit.name).is_some_and(|old| rules(old) != new)
    };
    if !units.iter().copied().any(may_cause_moves) {
        return Ok(());
    }
    let forecast = Forecast::of_deployment(overview, &all_files(cluster, overview)?, units, desired);
    let risks: Vec<String> = forecast.stranded.into_values().collect();
    if risks.is_empty() {
        return check_unplaced(overview, units, &forecast.unplaced, output);
    }
    Err(fault(
        format!(
            "nothing was changed, because the new rules would move units away from their data:\n  {}",
            risks.join("\n  ")
        ),
        "run `corediscover fleet move UNIT HOST` to move such a unit with its data, and repeat this command. If its \
         current rules exclude HOST, first replace them with rules that allow both machines. \
         If the data is shared or not needed, add Pinned=false to its [X-Fleet] instead",
    ))
}

fn check_unplaced(
    overview: &Overview,
    units: &[&SignedUnit],
    unplaced: &BTreeMap<String, String>,
    output: &mut dyn Console,
) -> anyhow::Result<()> {
    let mut requested = units.iter().filter_map(|unit| unplaced.get_key_value(&unit.name));
    if let Some((name, reasons)) =
        requested.find(|(name, _)| overview.units[*name].desired == Phase::Launched)
    {
        return Err(fault(
            format!("nothing was changed, because the new rules would stop {name}: {reasons}"),
            "correct the [X-Fleet] section, or first move the units that the reasons name",
        ));
    }
    for (name, reasons) in unplaced {
        output.note(&format!("warning: {name} loses its machine because of the new rules, and {reasons}"));
    }
    Ok(())
}

/// Announces the pins that these units get for their data, and makes sure that the cluster honours pins.
pub fn before_submission(
    cluster: &Cluster<'_>,
    overview: &Overview,
    units: &[&SignedUnit],
    output: &mut dyn Console,
) -> anyhow::Result<()> {
    for SignedUnit { name, text, .. } in units.iter().filter(|unit| !has_rule(unit)) {
        let volumes = unprotected(name, text).join(", ");
        if let Some(pin) = overview.pins.get(name) {
            output.note(&format!(
                "note: {name} stays pinned to {} until `corediscover fleet unpin {}`",
                pin.node,
                quote(name)
            ));
        } else if !volumes.is_empty() {
            output.note(&format!(
                "note: {name} keeps data on its machine ({volumes}), so it is pinned there, and waits if that machine dies. \
                 If the data is shared or not needed, add Pinned=false to [X-Fleet]"
            ));
        }
    }
    if overview.pinnable.is_empty()
        && units.iter().any(|unit| has_rule(unit) || !unprotected(&unit.name, &unit.text).is_empty())
    {
        cluster.change(vec![Change::EnablePins]).map_err(|error| {
            fault(
                format!("nothing was changed: cannot turn on Pinned=true: {}", causes(&error)),
                "`corediscover status` shows the state of the servers",
            )
        })?;
        cluster.poll(MARKERS_WAIT, |overview| {
            overview.machines.iter().all(|(node, machine)| {
                machine.presence != Presence::Online || overview.pinnable.contains(node)
            })
        })?;
    }
    Ok(())
}

/// Prints where these units and their followers keep data without a pin, because unloading them removes the only
/// record of their machines.
pub(super) fn before_unloading(
    cluster: &Cluster<'_>,
    overview: &Overview,
    names: &[String],
    output: &mut dyn Console,
) -> anyhow::Result<()> {
    let home = |name: &String| Some(overview.units.get(name)?.current().next()?.0);
    let nodes: BTreeSet<&String> = names.iter().filter_map(home).collect();
    let neighbours = overview.units.keys().filter(|name| home(name).is_some_and(|node| nodes.contains(node)));
    let files = cluster.files(&neighbours.cloned().collect::<Vec<_>>())?;
    for (name, leader) in with_followers(&files, names) {
        let (Some(unit), Some(node)) = (files.get(name), home(name)) else { continue };
        let volumes = unprotected(name, &unit.text).join(", ");
        if volumes.is_empty() || [name, leader].iter().any(|unit| overview.pins.contains_key(*unit)) {
            continue;
        }
        let metadata = overview.machines.get(node).map(|machine| &machine.metadata);
        let hostname = metadata.and_then(|metadata| metadata.get(HOSTNAME_KEY)).unwrap_or(node);
        output.note(&format!(
            "warning: {name} leaves data on {node} ({volumes}), and may start on another machine next time. To \
             return it to that data, add MachineMetadata=hostname={hostname} and Pinned=true to [X-Fleet] in the \
             file of {leader}, and run `corediscover fleet start --replace {}`",
            quote(leader)
        ));
    }
    Ok(())
}

/// Returns `names` and the units that follow them with `MachineOf=`, directly or through others. Each unit maps to
/// the one in `names` that decides its machine.
pub(super) fn with_followers<'a>(
    files: &'a BTreeMap<String, SignedUnit>,
    names: &'a [String],
) -> BTreeMap<&'a String, &'a String> {
    let mut followers: BTreeMap<String, Vec<&String>> = BTreeMap::new();
    for (name, unit) in files {
        for peer in rules(unit).machine_of {
            followers.entry(peer).or_default().push(name);
        }
    }
    let mut leaders = BTreeMap::new();
    for leader in names {
        if leaders.contains_key(leader) {
            continue;
        }
        let mut pending = vec![leader];
        while let Some(name) = pending.pop() {
            if leaders.insert(name, leader) != Some(leader) {
                pending.extend(followers.get(name).into_iter().flatten());
            }
        }
    }
    leaders
}

/// The reason why units are about to leave their machines.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Departure {
    /// The machines remain, so their pinned units can stay.
    Drain,
    Removal,
}

/// Fails if units would lose their data on these machines. With `force`, it warns instead, and returns the changes
/// that let the pinned units move.
pub(super) fn before_departure(
    cluster: &Cluster<'_>,
    nodes: &[String],
    departure: Departure,
    force: bool,
    output: &mut dyn Console,
) -> anyhow::Result<Vec<Change>> {
    let overview = cluster.overview()?;
    let (mut risks, mut changes) = (unpinned_data(cluster, &overview, nodes, force)?, Vec::new());
    let advice = if risks.is_empty() { MOVE_ADVICE } else { RULE_ADVICE };
    for (name, pin) in overview.pins.iter().filter(|(_, pin)| nodes.contains(&pin.node)) {
        let Some(unit) = overview.units.get(name) else { continue };
        let fact = format!("{name} is pinned to {}", pin.node);
        if force && unit.desired > Phase::Inactive {
            changes.push(Change::Unpin { name: name.clone(), to: None });
            risks.push(fact);
        } else if !force && departure == Departure::Removal {
            risks.push(fact);
        } else {
            output.note(&format!("note: {fact}, and stays there"));
        }
    }
    if force || risks.is_empty() {
        for risk in risks {
            output.note(&format!("warning: {risk}; because of --force, it moves without its data"));
        }
        return Ok(changes);
    }
    Err(fault(
        format!(
            "nothing was changed, because units would leave their data behind:\n  {}",
            risks.join("\n  ")
        ),
        format!("--force moves them without their data. {advice}"),
    ))
}

/// Describes the units on these machines that have local data and no pin.
fn unpinned_data(
    cluster: &Cluster<'_>,
    overview: &Overview,
    nodes: &[String],
    force: bool,
) -> anyhow::Result<Vec<String>> {
    let home = |name: &String| {
        overview.units.get(name)?.current().map(|(node, _)| node).find(|node| nodes.contains(node))
    };
    let names =
        overview.units.keys().filter(|name| home(name).is_some() && !overview.pins.contains_key(*name));
    let describe = |(name, unit): (&String, &SignedUnit)| {
        let (node, rules, volumes) = (home(name)?, rules(unit), unprotected(name, &unit.text).join(", "));
        if rules.pinned {
            return Some(format!(
                "{name} on {node} has Pinned=true, but the agent reports no pin (start the unit again)"
            ));
        }
        let stays = !force && rules.machine_of.iter().any(|peer| overview.pins.contains_key(peer));
        (!stays && !volumes.is_empty()).then(|| format!("{name} keeps data on {node} ({volumes})"))
    };
    Ok(cluster.files(&names.cloned().collect::<Vec<_>>())?.iter().filter_map(describe).collect())
}
