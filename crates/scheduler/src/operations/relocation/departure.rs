//! Moves all data away from the machines that are drained or removed with `--move-data`.

use anyhow::Context as _;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::rows::Drain;
use corediscover_host::console::EXIT_SUCCESS;
use corediscover_host::hint::{advise, causes, fault};

use super::{Mover, UNCHANGED, layout, refused, unfinished};
use crate::model::forecast::unmovable;
use crate::model::relocation::{Layout, MovePlan, NamedData};
use crate::operations::cluster::Cluster;

impl Mover<'_> {
    /// Checks all moves before the first one begins. Unless `partial` is set, the other units must fit elsewhere too.
    pub fn vacate(&mut self, nodes: &[String], partial: bool) -> anyhow::Result<()> {
        let plans = self.plan_departure(nodes, partial).context(UNCHANGED)?;
        if plans.is_empty() || self.execute(&plans)? == EXIT_SUCCESS {
            return Ok(());
        }
        Err(fault(
            "no machine was drained or removed, because a move failed",
            "fix the error above, and repeat this command. The units that have moved stay where they are",
        ))
    }

    fn plan_departure(&mut self, nodes: &[String], partial: bool) -> anyhow::Result<Vec<(MovePlan, u64)>> {
        let mut plans: Vec<(MovePlan, u64)> = Vec::new();
        if !has_data(self.cluster, nodes)? {
            return Ok(plans);
        }
        let mut layout = self.extended_layout()?;
        while let Some(name) = layout.next_with_data(nodes) {
            let mut plan = layout.plan(name, &NamedData::default()).map_err(refused)?;
            if nodes.contains(&plan.transfer.to) {
                return Err(unfinished(name, &plan.transfer.to));
            }
            layout.check_source(&plan).map_err(refused)?;
            self.hosts.connect(&layout.overview, &plan.transfer.from, self.output)?;
            let bytes = self.choose_target(&layout, &mut plan, nodes)?;
            plan.apply(&mut layout.overview);
            plans.push((plan, bytes));
        }
        check_no_transfer(&layout.overview, nodes)?;
        match unmovable(&layout.overview, &layout.files, nodes).pop_first().filter(|_| !partial) {
            Some((name, reason)) => Err(fault(
                format!("{name} cannot move: {reason}"),
                "add a machine that fits, or unload that unit",
            )),
            None => Ok(plans),
        }
    }

    /// Chooses the machine with the fewest units among those that pass all checks.
    fn choose_target(
        &mut self,
        layout: &Layout,
        plan: &mut MovePlan,
        leaving: &[String],
    ) -> anyhow::Result<u64> {
        if plan.continues.is_some() {
            return self.check(layout, plan);
        }
        let Overview { machines, units, .. } = &layout.overview;
        let mut nodes: Vec<&String> = machines
            .keys()
            .filter(|node| !leaving.contains(node) && machines[*node].drain == Drain::Off)
            .collect();
        nodes.sort_by_cached_key(|node| {
            units.values().filter(|unit| !unit.global && unit.copies.contains_key(*node)).count()
        });
        let mut lines = vec![format!("no remaining machine can take {} with its data", plan.name)];
        for node in nodes {
            plan.transfer.to.clone_from(node);
            match self.check(layout, plan) {
                Ok(bytes) => return Ok(bytes),
                Err(error) => lines.push(format!("{node}: {}", causes(&error))),
            }
        }
        Err(fault(
            lines.join("\n  "),
            "add a machine that fits; `corediscover fleet move UNIT HOST` gives advice for one machine. To remove a \
             whole cluster, omit --move-data; the data then stays on the disks",
        ))
    }
}

fn has_data(cluster: &Cluster<'_>, nodes: &[String]) -> anyhow::Result<bool> {
    Ok(layout(cluster, cluster.overview()?)?.next_with_data(nodes).is_some())
}

/// Adds the ways of moving data to a refusal, if these machines have any.
pub(in crate::operations) fn offer_move(
    cluster: &Cluster<'_>,
    nodes: &[String],
    error: anyhow::Error,
) -> anyhow::Error {
    if !has_data(cluster, nodes).unwrap_or(false) {
        return error;
    }
    advise(
        error,
        "add --move-data to move the units with their data, or choose their machines with `corediscover fleet move UNIT HOST`",
    )
}

/// Fails if one of the machines takes part in a move. Not even `--force` overrides this, because a released unit
/// could start on a partial copy, and a commit could pin it to a machine that is being removed.
pub(in crate::operations) fn check_no_transfer(overview: &Overview, nodes: &[String]) -> anyhow::Result<()> {
    let mut affected = overview
        .transfers
        .values()
        .filter(|transfer| nodes.contains(&transfer.from) || nodes.contains(&transfer.to));
    affected
        .find_map(|transfer| Some(unfinished(transfer.units.keys().next()?, &transfer.to)))
        .map_or(Ok(()), Err)
}
