//! `fleet unpin`, which removes a unit's pin or moves it to another machine.

use std::collections::BTreeMap;
use std::time::Duration;

use corediscover_base::shell::{command_line, quote};
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::rows::Phase;
use corediscover_catalog::schedule::rows::SignedUnit;
use corediscover_host::hint::fault;

use super::cluster::{Cluster, find_node};
use super::pins::{all_files, has_rule, with_followers};
use super::relocation::unfinished;
use crate::model::forecast::Forecast;
use crate::model::relocation::Layout;
use crate::model::relocation::transfer_of;
use crate::model::unit_data::Store;
use crate::model::volumes::unprotected;

pub struct Options {
    /// The machine to pin the unit to instead.
    pub to: Option<String>,
    /// Continue even if the unit's machine still works, or if its followers had data on a lost machine.
    pub force: bool,
    /// `None` for `--no-block`.
    pub wait: Option<Duration>,
}

/// A change of pins that has passed the checks.
pub(super) struct PinChange {
    pub(super) from: String,
    pub(super) to: Option<String>,
    pub(super) may_move: bool,
    /// The unit, followed by the pinned units that share its data.
    pub(super) units: Vec<String>,
    pub(super) stores: Vec<Store>,
    /// The stores whose old copy no unit needs any more.
    pub(super) abandoned: Vec<Store>,
    pub(super) warnings: Vec<String>,
}

pub(super) fn check(
    cluster: &Cluster<'_>,
    overview: &Overview,
    name: &str,
    options: &Options,
) -> anyhow::Result<PinChange> {
    // The target may have only a part of the data.
    if let Some((_, transfer)) = transfer_of(overview, name) {
        return Err(unfinished(name, &transfer.to));
    }
    let names = [name.to_owned()];
    let to = options.to.as_ref().map(|host| find_node(cluster, overview, host)).transpose()?;
    let pin = overview.pins.get(name).ok_or_else(|| {
        fault(format!("{name} is not pinned"), "`corediscover explain UNIT` shows a unit's pin")
    })?;
    if let Some(node) = to.as_ref().filter(|node| !overview.pinnable.contains(*node)) {
        return Err(fault(
            format!("{node} reports no disk marker, so it cannot run pinned units"),
            "read `journalctl -u corediscover-scheduler` on that machine",
        ));
    }
    let may_move = match &to {
        Some(node) => *node != pin.node,
        None => cluster.files(&names)?.values().any(has_rule),
    };
    if may_move && pin.problem.is_none() && !options.force {
        return Err(fault(
            format!("nothing was changed: {} still has the data of {name}", pin.node),
            "stop the unit, copy its data to the new machine, and repeat this command with --force. The command does \
             not copy any data; `corediscover fleet move UNIT HOST` does all of that for you",
        ));
    }
    let files = all_files(cluster, overview)?;
    let shared = Layout::new(overview.clone(), files.clone()).shared_data(name);
    // Without a target, the planner would place each unit by itself, so the others keep their pins.
    let units = if to.is_some() && !injected!(GroupNotMoved) { shared.units } else { names.into() };
    let mut warnings = Vec::new();
    if may_move {
        let mut assumed = overview.clone();
        for unit in &units[1..] {
            assumed.pins.entry(unit.clone()).or_default().node = to.clone().unwrap_or_default();
            assumed.units.entry(unit.clone()).and_modify(|view| view.copies.clear());
        }
        warnings = check_move(&assumed, &files, name, to.as_deref(), options.force)?;
        warnings.extend(shared.still_used.iter().map(|(store, other)| {
            format!("{other} stays on {}, and keeps the copy of {store} there", pin.node)
        }));
    }
    let abandoned =
        shared.stores.iter().filter(|store| !shared.still_used.contains_key(store)).cloned().collect();
    Ok(PinChange { from: pin.node.clone(), to, may_move, units, stores: shared.stores, abandoned, warnings })
}

/// Fails if the move would leave the unit without a machine, or start another unit without its data. Otherwise
/// it returns warnings about the other units that are affected.
fn check_move(
    overview: &Overview,
    files: &BTreeMap<String, SignedUnit>,
    name: &str,
    to: Option<&str>,
    force: bool,
) -> anyhow::Result<Vec<String>> {
    let pin = &overview.pins[name];
    let mut forecast = Forecast::of_unpinning(overview, files, name, to)?;
    // If the old machine or its disk is lost, the unit is already down, and a new pin cannot make that worse.
    if let Some(reasons) = forecast.unplaced.remove(name).filter(|_| pin.problem.is_none()) {
        return Err(fault(
            format!("nothing was changed, because {name} would stay down. After the move, {reasons}"),
            "if the reason names another unit, unload or move that unit. If a rule ties this unit to its old \
             machine, stop the unit, remove the rule from its file, and run `corediscover fleet load --replace \
             FILE`. Then repeat this command",
        ));
    }
    let names = [name.to_owned()];
    let mut warnings = Vec::new();
    // The forecast omits the followers that have no machine now, but their data is on the old machine too.
    for follower in with_followers(files, &names).into_keys().filter(|follower| *follower != name) {
        let volumes = unprotected(follower, &files[follower].text).join(", ");
        match overview.pins.get(follower) {
            Some(own) if Some(own.node.as_str()) != to => {
                forecast.unplaced.remove(follower);
                warnings.push(format!(
                    "{follower} follows {name}, but stays pinned to {}, so it cannot run. To move it too, wait until \
                     it has stopped, copy its data, and run `corediscover fleet unpin {} --to {} --force`",
                    own.node,
                    quote(follower),
                    to.unwrap_or("HOST")
                ));
            }
            None if !volumes.is_empty() => {
                let location = format!("{follower} keeps data on {} ({volumes})", pin.node);
                forecast.stranded.insert(follower.clone(), location);
            }
            _ => {}
        }
    }
    let is_lost = pin.problem.is_some();
    if !(is_lost && force) {
        check_stranded(overview, &forecast, is_lost)?;
    }
    warnings.extend(
        forecast.stranded.values().map(|location| format!("{location}, which is not copied when it moves")),
    );
    warnings.extend(
        forecast.unplaced.iter().map(|(other, reasons)| format!("{other} loses its machine, and {reasons}")),
    );
    Ok(warnings)
}

/// Fails if the move would start another unit without its data. `is_lost` means that the old machine or disk is gone.
fn check_stranded(overview: &Overview, forecast: &Forecast, is_lost: bool) -> anyhow::Result<()> {
    let running =
        forecast.stranded.iter().filter(|(other, _)| overview.units[*other].desired == Phase::Launched);
    let (names, locations): (Vec<&str>, Vec<&str>) =
        running.map(|(other, location)| (other.as_str(), location.as_str())).unzip();
    if names.is_empty() {
        return Ok(());
    }
    let hint = if is_lost {
        "restore that data on the new machine too, unless it is gone for good, and repeat this command with --force".to_owned()
    } else {
        format!(
            "run `corediscover fleet stop {}`, copy that data too, and repeat this command",
            command_line(&names)
        )
    };
    Err(fault(
        format!(
            "nothing was changed, because other units would move too, and start without their data:\n  {}",
            locations.join("\n  ")
        ),
        hint,
    ))
}
