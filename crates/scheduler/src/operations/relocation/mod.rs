//! `fleet move`, which takes units to another machine together with their data.

mod attempt;
mod departure;
mod repin;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_base::shell::command_line;
use corediscover_catalog::schedule::application::{accept_data_command, outdated_copy_advice};
use corediscover_catalog::schedule::change::Change;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::rows::Presence;
use corediscover_host::console::{Console, EXIT_FAILED, EXIT_SUCCESS};
use corediscover_host::hint::{causes, fault};

use self::attempt::Attempt;
pub(super) use self::departure::{check_no_transfer, offer_move};
use super::cluster::{Cluster, find_node};
use super::interruption::Interruption;
use super::pins::all_files;
use super::report::report_failure;
use crate::fleetctl::scheduled::is_online;
use crate::model::guard::{self, CopyReport, GuardedStores};
use crate::model::relocation::{Layout, MovePlan, NamedData, Refusal, home, transfer_of};
use crate::model::unit_data::Store;

const MARKERS_WAIT: Duration = Duration::from_secs(10);
const UNCHANGED: &str = "nothing was moved";

/// The steps of a move that run on its two machines.
pub trait Hosts {
    /// Makes a machine available to the other methods, and verifies its identity.
    fn connect(&mut self, overview: &Overview, node: &str, output: &mut dyn Console) -> anyhow::Result<()>;
    /// Checks that the data can be copied and used, while the units still run. Returns its size in bytes.
    fn check(&self, plan: &MovePlan, overview: &Overview, output: &mut dyn Console) -> anyhow::Result<u64>;
    /// Fails if a unit or container on the source could still write to the data.
    fn confirm_stopped(&self, plan: &MovePlan) -> anyhow::Result<()>;
    /// Copies the data to a staging area on the target, and verifies it. `progress` receives the size of each chunk.
    fn stage(
        &self,
        plan: &MovePlan,
        id: &str,
        progress: &(dyn Fn(u64) + Sync),
        is_interrupted: &(dyn Fn() -> bool + Sync),
    ) -> anyhow::Result<()>;
    /// Puts the staged data in place as its next generation. Returns the paths at which the target's earlier data was set
    /// aside.
    fn activate(&self, plan: &MovePlan, id: &str) -> anyhow::Result<Vec<String>>;
    /// Sends a request to the guard of a connected machine.
    fn guard(&self, node: &str, request: &guard::Request) -> anyhow::Result<Vec<CopyReport>>;
    /// Removes the staged data of all attempts.
    fn discard(&self, plan: &MovePlan) -> anyhow::Result<()>;
    /// The shell commands that delete the old copy.
    fn removal_commands(&self, plan: &MovePlan) -> Vec<String>;
    /// Returns a random id for an attempt.
    fn new_id(&self) -> anyhow::Result<String>;
}

pub struct Mover<'a> {
    pub cluster: &'a Cluster<'a>,
    pub hosts: &'a mut dyn Hosts,
    /// How long units may take to stop, and to start. The copy has no time limit.
    pub wait: Duration,
    pub output: &'a mut dyn Console,
}

impl Mover<'_> {
    pub fn move_unit(&mut self, name: &str, host: &str, named: &NamedData) -> anyhow::Result<u8> {
        match self.prepare(name, host, named).context(UNCHANGED)? {
            Some(checked) => self.execute(&[checked]),
            None => Ok(EXIT_SUCCESS),
        }
    }

    /// Returns the plan and the size of the data, or `None` if the unit is already there.
    fn prepare(
        &mut self,
        name: &str,
        host: &str,
        named: &NamedData,
    ) -> anyhow::Result<Option<(MovePlan, u64)>> {
        let overview = self.cluster.overview()?;
        let to = find_node(self.cluster, &overview, host)?;
        if let Some((_, transfer)) = transfer_of(&overview, name).filter(|(_, transfer)| transfer.to != to) {
            return Err(unfinished(name, &transfer.to));
        }
        if home(&overview, name) == Some(&to)
            && overview.pins.get(name).is_none_or(|pin| pin.problem.is_none())
        {
            self.output.data(&format!("Unit {name} is already on {to}\n"))?;
            return Ok(None);
        }
        // A mistyped name must not raise the cluster's protocol version.
        layout(self.cluster, overview)?.plan(name, named).map_err(refused)?;
        let layout = self.extended_layout()?;
        let mut plan = layout.plan(name, named).map_err(refused)?;
        plan.transfer.to = to;
        let checked = layout.check_source(&plan).map_err(refused).and_then(|()| self.check(&layout, &plan));
        if checked.is_err() && plan.continues.is_some() {
            self.output
                .note(&format!("note: {name} stays stopped; {}", how_to_continue(name, &plan.transfer.to)));
        }
        Ok(Some((plan, checked?)))
    }

    fn extended_layout(&self) -> anyhow::Result<Layout> {
        layout(self.cluster, with_markers(self.cluster, self.cluster.extended_overview()?)?)
    }

    fn check(&mut self, layout: &Layout, plan: &MovePlan) -> anyhow::Result<u64> {
        layout.check_target(plan).map_err(refused)?;
        for node in [&plan.transfer.from, &plan.transfer.to] {
            self.hosts.connect(&layout.overview, node, self.output)?;
        }
        self.check_source_data(plan)?;
        self.hosts.check(plan, &layout.overview, self.output)
    }

    /// The target accepts whatever a move brings, so the source's guard must accept it first.
    fn check_source_data(&self, plan: &MovePlan) -> anyhow::Result<()> {
        // The plan lists only the outermost directories, but a path inside one of them can be missing too.
        let owned = plan.units.values().flat_map(|file| GuardedStores::of(&file.name, &file.text).owned);
        let stores: BTreeSet<Store> = owned.chain(plan.stores.iter().cloned()).collect();
        let (from, request) =
            (&plan.transfer.from, guard::Request::Inspect { stores: Vec::from_iter(stores) });
        let reports = self.hosts.guard(from, &request)?;
        let Some(reason) = reports.into_iter().find_map(|report| report.obstacle) else { return Ok(()) };
        let advice = outdated_copy_advice(&plan.name, &reason).unwrap_or_else(|| {
            format!(
                "bring the data back. To accept what {from} has, run `{}` first",
                accept_data_command(&plan.name, from)
            )
        });
        Err(fault(format!("{from} does not have the data of {}: {reason}", plan.name), advice))
    }

    /// Executes the plans in order, until one fails.
    fn execute(&mut self, plans: &[(MovePlan, u64)]) -> anyhow::Result<u8> {
        let (interruption, mut code) = (Interruption::defer()?, EXIT_SUCCESS);
        for (at, (plan, bytes)) in plans.iter().enumerate() {
            // An earlier move takes time and disk space, so the machines are checked again after it.
            let bytes = (at == 0).then_some(*bytes);
            // The error is printed here, because a deferred signal ends the process below.
            if let Err(error) = Attempt::run(self, plan, bytes, &|| interruption.is_pending()) {
                report_failure(&plan.name, &error, self.output);
                code = EXIT_FAILED;
                break;
            }
        }
        interruption.deliver()?;
        Ok(code)
    }

    /// Ends an unfinished move, so that its units run on the source again.
    pub fn cancel(&mut self, name: &str) -> anyhow::Result<u8> {
        let layout = layout(self.cluster, self.cluster.overview()?)?;
        let plan = layout.plan(name, &NamedData::default()).map_err(refused)?;
        let Some(id) = &plan.continues else {
            self.output
                .data(&format!("Unit {name} is on {}, and is not being moved\n", plan.transfer.from))?;
            return Ok(EXIT_SUCCESS);
        };
        let overview = self.end_transfer(&plan, id)?;
        self.return_to_source(&plan, &overview, true)?;
        Ok(EXIT_SUCCESS)
    }

    /// Marks a machine's copy as outdated. The pins keep units away from that copy in any case, so a failure is only a
    /// warning.
    fn retire_copy(&mut self, overview: &Overview, node: &str, stores: &[Store], current_node: &str) {
        if stores.is_empty() || !is_online(overview, node) {
            return;
        }
        let request =
            guard::Request::Retire { stores: stores.to_vec(), current_node: current_node.to_owned() };
        let connected = self.hosts.connect(overview, node, self.output);
        if let Err(error) = connected.and_then(|()| self.hosts.guard(node, &request)) {
            self.output
                .note(&format!("warning: cannot mark the copy on {node} as outdated: {}", causes(&error)));
        }
    }
}

fn layout(cluster: &Cluster<'_>, overview: Overview) -> anyhow::Result<Layout> {
    let files = all_files(cluster, &overview)?;
    Ok(Layout::new(overview, files))
}

/// Machines report their markers only once the cluster uses pins.
fn with_markers(cluster: &Cluster<'_>, overview: Overview) -> anyhow::Result<Overview> {
    if !overview.pinnable.is_empty() {
        return Ok(overview);
    }
    cluster.change(vec![Change::EnablePins])?;
    cluster.poll(MARKERS_WAIT, |found| {
        found
            .machines
            .iter()
            .all(|(node, machine)| machine.presence != Presence::Online || found.pinnable.contains(node))
    })
}

fn refused(Refusal { reason, advice }: Refusal) -> anyhow::Error {
    fault(reason, advice)
}

fn move_command(words: &[&str]) -> String {
    format!("`corediscover fleet move {}`", command_line(words))
}

fn how_to_continue(name: &str, to: &str) -> String {
    format!(
        "{} completes the move, and {} cancels it",
        move_command(&[name, to]),
        move_command(&[name, "--cancel"])
    )
}

pub(super) fn unfinished(name: &str, to: &str) -> anyhow::Error {
    fault(
        format!("the move of {name} to {to} is not finished"),
        format!("wait for its command. If that has ended, {}", how_to_continue(name, to)),
    )
}
