//! `fleet drain`, `undrain` and `grace`: the commands that control when units leave a machine.

use std::collections::BTreeSet;
use std::time::Duration;

use corediscover_base::count::counted;
use corediscover_base::duration;
use corediscover_catalog::schedule::change::Change;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::rows::{Drain, Role};
use corediscover_host::console::{Console, EXIT_SUCCESS};
use corediscover_host::hint::fault;

use super::cluster::{Cluster, find_node};
use super::pins::{Departure, before_departure};
use super::progress::{Progress, progress};
use super::relocation::{check_no_transfer, offer_move};
use crate::fleetctl::scheduled::is_online;
use crate::model::forecast::unmovable;

pub struct Options {
    /// Also move units without their data, and stop the units that remain.
    pub force: bool,
    /// Drain even if some units cannot move.
    pub partial: bool,
    /// `None` for `--no-block`.
    pub wait: Option<Duration>,
}

pub fn drain(
    cluster: &Cluster<'_>,
    hosts: &[String],
    options: &Options,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    let Options { force, partial, wait } = *options;
    let nodes = find_nodes(cluster, hosts)?;
    check_no_transfer(&cluster.overview()?, &nodes)?;
    let offer = |error| offer_move(cluster, &nodes, error);
    let unpin = before_departure(cluster, &nodes, Departure::Drain, force, output).map_err(offer)?;
    if !force && !partial {
        check_movable(cluster, &nodes, Departure::Drain).map_err(offer)?;
    }
    if let Some(wait) = wait {
        evacuate(cluster, &nodes, &unpin, force, wait, output)?;
    } else {
        set(cluster, &nodes, if force { Drain::Force } else { Drain::Move }, &unpin)?;
    }
    let verb = if wait.is_some() { "Drained" } else { "Draining" };
    nodes.iter().try_for_each(|node| output.data(&format!("{verb} {node}\n")))?;
    Ok(EXIT_SUCCESS)
}

pub fn undrain(cluster: &Cluster<'_>, hosts: &[String], output: &mut dyn Console) -> anyhow::Result<u8> {
    let nodes = find_nodes(cluster, hosts)?;
    set(cluster, &nodes, Drain::Off, &[])?;
    nodes.iter().try_for_each(|node| output.data(&format!("Undrained {node}\n")))?;
    Ok(EXIT_SUCCESS)
}

/// Prints the grace period, after setting it to `wanted` if that is given.
pub fn grace(
    cluster: &Cluster<'_>,
    wanted: Option<Duration>,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    let mut seconds = cluster.overview()?.grace_seconds;
    if let Some(wanted) = wanted {
        seconds = wanted.as_secs();
        let mut change = Change::Grace { seconds };
        change.prepare().map_err(anyhow::Error::msg)?;
        cluster.change(vec![change])?;
    }
    output.data(&format!("{}\n", duration::format(Duration::from_secs(seconds))))?;
    Ok(EXIT_SUCCESS)
}

pub fn find_nodes(cluster: &Cluster<'_>, hosts: &[String]) -> anyhow::Result<Vec<String>> {
    let overview = cluster.overview()?;
    hosts.iter().map(|host| find_node(cluster, &overview, host)).collect()
}

/// Fails if a unit on these machines would find no other machine.
pub(super) fn check_movable(
    cluster: &Cluster<'_>,
    nodes: &[String],
    departure: Departure,
) -> anyhow::Result<()> {
    let overview = cluster.overview()?;
    let names: Vec<String> = overview.units.keys().cloned().collect();
    let mut stuck = unmovable(&overview, &cluster.files(&names)?, nodes);
    if departure == Departure::Drain {
        // A drain is also how an operator declares a silent machine lost, which must always be possible.
        stuck.retain(|name, _| overview.units[name].current().any(|(node, _)| is_online(&overview, node)));
    }
    if stuck.is_empty() {
        return Ok(());
    }
    let lines: Vec<String> = stuck.iter().map(|(name, reason)| format!("{name}: {reason}")).collect();
    let partial = if departure == Departure::Drain { "--partial moves only the other units. " } else { "" };
    let has_pins = overview.pins.values().any(|pin| nodes.contains(&pin.node));
    let danger = if has_pins { ", and moves pinned units WITHOUT their data" } else { "" };
    Err(fault(
        format!(
            "nothing was changed, because {} cannot move:\n  {}",
            counted(lines.len(), "unit"),
            lines.join("\n  ")
        ),
        format!(
            "add a machine that fits, or unload these units. {partial}--force stops the units that cannot move{danger}"
        ),
    ))
}

/// The pins are removed together with the drain, or their units could return to the same machines.
fn set(cluster: &Cluster<'_>, nodes: &[String], drain: Drain, unpin: &[Change]) -> anyhow::Result<()> {
    let drains = nodes.iter().map(|node| Change::Drain { node: node.clone(), drain });
    cluster.change(drains.chain(unpin.iter().cloned()).collect())
}

/// Moves the units away from these machines. With `force`, it then stops those that remain.
pub(super) fn evacuate(
    cluster: &Cluster<'_>,
    nodes: &[String],
    unpin: &[Change],
    force: bool,
    wait: Duration,
    output: &mut dyn Console,
) -> anyhow::Result<()> {
    let mut remaining = until_empty(cluster, nodes, Drain::Move, unpin, wait, output)?;
    if force {
        for line in &remaining {
            output.note(&format!("warning: {line}"));
        }
        remaining = until_empty(cluster, nodes, Drain::Force, &[], wait, output)?;
    }
    if remaining.is_empty() {
        return Ok(());
    }
    let has_pins =
        cluster.overview().is_ok_and(|found| found.pins.values().any(|pin| nodes.contains(&pin.node)));
    let danger = if has_pins { " and to move the pinned ones WITHOUT their data" } else { "" };
    Err(fault(
        format!("some units do not run on another machine:\n  {}", remaining.join("\n  ")),
        format!(
            "the drain stays in effect. Add --force to stop the remaining units{danger}, or cancel with `corediscover fleet undrain {}`",
            nodes.join(" ")
        ),
    ))
}

/// Returns the units that are still there, each with the reason.
fn until_empty(
    cluster: &Cluster<'_>,
    nodes: &[String],
    drain: Drain,
    unpin: &[Change],
    wait: Duration,
    output: &mut dyn Console,
) -> anyhow::Result<Vec<String>> {
    let is_here = |overview: &Overview, name: &String| {
        let unit = overview.units.get(name).filter(|unit| !unit.global || drain == Drain::Force);
        unit.is_some_and(|unit| nodes.iter().any(|node| unit.copies.contains_key(node)))
    };
    let before = cluster.overview()?;
    let mut moving: BTreeSet<&String> = before.units.keys().filter(|name| is_here(&before, name)).collect();
    set(cluster, nodes, drain, unpin)?;
    if !moving.is_empty() {
        output.note(&format!("waiting for {} to leave {}", counted(moving.len(), "unit"), nodes.join(", ")));
    }
    let was_working = |name: &String| !matches!(progress(&before, name, None, true), Progress::Failed(_));
    let state = |overview: &Overview, name: &String| {
        let Some(unit) = overview.units.get(name) else { return Progress::Done };
        let is_stopping = unit.copies.values().any(|copy| copy.role == Role::Released);
        match (progress(overview, name, None, true), unit.exclusions()) {
            // The old copy may be gone while the new one does not work.
            (found, _) if drain == Drain::Move && was_working(name) && !is_here(overview, name) => found,
            _ if !is_here(overview, name) => Progress::Done,
            _ if is_stopping => Progress::Waiting("it is stopping".to_owned()),
            (_, Some(reasons)) => Progress::Failed(reasons),
            (Progress::Done, None) => Progress::Waiting("it is moving".to_owned()),
            (other, None) => other,
        }
    };
    let last = cluster.poll(wait, |overview| {
        for name in moving.extract_if(.., |name| state(overview, name) == Progress::Done) {
            let next =
                overview.units.get(name).filter(|unit| !unit.global).and_then(|unit| unit.current().next());
            output.note(
                &next
                    .map_or_else(|| format!("{name} stopped"), |(node, _)| format!("{name} moved to {node}")),
            );
        }
        moving.iter().all(|name| matches!(state(overview, name), Progress::Failed(_)))
    })?;
    let line = |name: &String| match state(&last, name) {
        Progress::Waiting(reason) | Progress::Failed(reason) => Some(format!("{name}: {reason}")),
        Progress::Done => None,
    };
    Ok(moving.into_iter().filter_map(line).collect())
}
