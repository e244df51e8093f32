//! Refuses new versions that do not fit before anything changes, and marks the updates that start first.

use corediscover_base::shell::quote;
use corediscover_catalog::schedule::board::Shortage;
use corediscover_catalog::schedule::change::Submission;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_host::hint::fault;

use super::cluster::Cluster;
use super::deploy::Update;
use super::pins::{all_files, rules};
use super::progress::transfer_advice;
use crate::model::update_check::{Obstacle, UpdateCheck, copy_to_keep};

/// `others` are the submissions for units that are not running.
pub(super) fn run<'a>(
    cluster: &Cluster<'_>,
    overview: &Overview,
    updates: &mut [Update],
    others: impl Iterator<Item = &'a Submission>,
    stop_first: bool,
) -> anyhow::Result<()> {
    let has_machine = |name: &String| {
        overview.pins.contains_key(name)
            || overview.units.get(name).is_some_and(|unit| !unit.copies.is_empty())
    };
    let others: Vec<_> = others.map(|next| &next.unit).filter(|unit| has_machine(&unit.name)).collect();
    let mut needs_check = false;
    for unit in updates.iter().map(|update| &update.next.unit).chain(others.iter().copied()) {
        if let Some(transfer) = overview.transfer_of(&unit.name) {
            return Err(fault(
                format!("nothing was changed, because {} is being moved to {}", unit.name, transfer.to),
                transfer_advice(&unit.name, transfer),
            ));
        }
        needs_check |= !overview.pushed.is_empty() || rules(unit).is_extended();
    }
    if !needs_check {
        return Ok(());
    }
    let overview = if overview.extended { overview } else { &cluster.extended_overview()? };
    let files = all_files(cluster, overview)?;
    let mut check = UpdateCheck::new(overview, &files);
    for Update { next, .. } in updates {
        let name = &next.unit.name;
        let running = overview.units.get(name).zip(files.get(name));
        let starts_first = !stop_first
            && running.is_some_and(|(view, stored)| copy_to_keep(view, stored, &next.unit).is_some());
        let result = if starts_first { check.start_first(&next.unit) } else { check.in_place(&next.unit) };
        result.map_err(|obstacle| refusal(overview, name, obstacle))?;
        next.hold |= starts_first;
    }
    for unit in others {
        check.in_place(unit).map_err(|obstacle| refusal(overview, &unit.name, obstacle))?;
    }
    Ok(())
}

fn refusal(overview: &Overview, name: &str, obstacle: Obstacle) -> anyhow::Error {
    match obstacle {
        Obstacle::CannotStartFirst(reason) => fault(
            format!("nothing was changed, because {name} cannot start on another machine first: {reason}"),
            "remove that cause, or add --stop-first to update the unit where it is, with a short outage",
        ),
        Obstacle::Shortage { node, shortage } => fault(
            format!("nothing was changed, because this version of {name} does not fit on {node}: {shortage}"),
            shortage_advice(overview, name, &node, &shortage),
        ),
    }
}

fn shortage_advice(overview: &Overview, name: &str, node: &str, shortage: &Shortage) -> String {
    let free_memory = format!("lower ReserveMemory= in this or another unit on {node}");
    match shortage {
        Shortage::OldRelease(_) => format!("upgrade {node} with `corediscover fleet up --binary FILE`"),
        Shortage::Resolver => "run `corediscover fleet up --install-packages`".to_owned(),
        Shortage::Image(image) => {
            format!("run `corediscover fleet push {}` with {node} in --machines", quote(image))
        }
        Shortage::Memory { .. } if overview.pins.contains_key(name) => {
            format!("{free_memory}, or first run `corediscover fleet move {} HOST`", quote(name))
        }
        Shortage::Memory { .. } if overview.units.get(name).is_some_and(|unit| unit.global) => free_memory,
        Shortage::Memory { .. } => format!(
            "{free_memory}. A unit without data can change machines instead: add StartFirst=true, or unload it first"
        ),
    }
}
