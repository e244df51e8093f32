//! One attempt at a move: stops the units, copies their data, and then commits or cancels the transfer.
//!
//! The source's data is never changed, so cancelling is safe at every point before the commit.

use anyhow::{Context as _, ensure};
use corediscover_base::{duration, size};
use corediscover_catalog::schedule::change::Change;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::rows::Drain;
use corediscover_catalog::schedule::transfers::{Transfer, TransferChange};
use corediscover_host::console::EXIT_SUCCESS;
use corediscover_host::hint::{WithHint as _, causes, fault};

use super::{Mover, UNCHANGED, how_to_continue, layout, move_command, refused, unfinished};
use crate::fleetctl::scheduled::is_online;
use crate::model::relocation::{MovePlan, home, transfer_of};
use crate::operations::progress::finish;
use crate::operations::report::report_failure;

pub(super) struct Attempt<'a, 'b> {
    mover: &'a mut Mover<'b>,
    plan: &'a MovePlan,
    id: String,
    is_interrupted: &'a (dyn Fn() -> bool + Sync),
    /// Whether the target may have a complete copy in place, which becomes outdated if the move is cancelled.
    may_be_activated: bool,
}

impl<'a, 'b> Attempt<'a, 'b> {
    /// `bytes` is `None` if the machines have yet to be checked.
    pub(super) fn run(
        mover: &'a mut Mover<'b>,
        plan: &'a MovePlan,
        bytes: Option<u64>,
        is_interrupted: &'a (dyn Fn() -> bool + Sync),
    ) -> anyhow::Result<()> {
        let overview = mover.cluster.overview()?;
        let bytes = bytes.map_or_else(|| mover.hosts.check(plan, &overview, mover.output), Ok)?;
        let mut attempt = Self {
            id: mover.hosts.new_id()?,
            mover,
            plan,
            is_interrupted,
            may_be_activated: plan.continues.is_some(),
        };
        attempt.check_interruption().context(UNCHANGED)?;
        attempt.announce(&overview);
        let copied = attempt.copy(bytes);
        let is_copied = copied.is_ok();
        let Self { mover, id, may_be_activated, .. } = attempt;
        let commit = Change::Transfer(TransferChange::Commit { id: id.clone() });
        if let Err(error) = copied.and_then(|()| mover.cluster.change(vec![commit])) {
            // A commit may have been applied although its response was lost. After a cancellation, the pin is final.
            let ended = mover.end_transfer(plan, &id);
            let is_on_target = |found: &Overview| home(found, &plan.name) == Some(&plan.transfer.to);
            if !(is_copied && ended.as_ref().is_ok_and(is_on_target)) {
                if let Err(second) =
                    ended.and_then(|found| mover.return_to_source(plan, &found, may_be_activated))
                {
                    report_failure(&plan.name, &error, mover.output);
                    return Err(second);
                }
                return Err(error.context(format!(
                    "the move was cancelled, and all data is still on {}",
                    plan.transfer.from
                )));
            }
        }
        mover.retire_copy(&overview, &plan.transfer.from, &plan.stores, &plan.transfer.to);
        mover.start_on_target(plan)
    }

    fn announce(&mut self, overview: &Overview) {
        let (plan, output) = (self.plan, &mut *self.mover.output);
        let Transfer { from, to, units, .. } = &plan.transfer;
        let verb = if plan.continues.is_some() { "continuing the move" } else { "moving" };
        output.note(&format!("{verb} from {from} to {to}:"));
        for name in plan.units.keys() {
            let is_new = units.contains_key(name) && !overview.pins.contains_key(name);
            output.note(&format!("  {name}{}", if is_new { " (pinned from now on)" } else { "" }));
        }
        for store in &plan.stores {
            output.note(&format!("  {store}"));
        }
        for doubt in &plan.doubts {
            output.note(&format!("warning: {doubt}; only the data above is copied"));
        }
        for warning in &plan.warnings {
            output.note(&format!("warning: {warning}"));
        }
        if is_drained(overview, from) {
            output.note(&format!(
                "warning: {from} is drained. If the move fails, the units stay down until `corediscover fleet undrain {from}`"
            ));
        }
    }

    /// Runs all steps before the commit.
    fn copy(&mut self, bytes: u64) -> anyhow::Result<()> {
        let (plan, cluster) = (self.plan, self.mover.cluster);
        // One request replaces an earlier attempt, so that the units do not start in between.
        let cancel = plan.continues.clone().map(|id| TransferChange::Cancel { id });
        let begin = TransferChange::Begin { id: self.id.clone(), transfer: plan.transfer.clone() };
        cluster.change(cancel.into_iter().chain([begin]).map(Change::Transfer).collect())?;
        self.wait_until_stopped()?;
        let Mover { hosts, output, .. } = &mut *self.mover;
        hosts.confirm_stopped(plan)?;
        output.note(&format!("copying {}", size::format(bytes)));
        let staged =
            hosts.stage(plan, &self.id, &*output.progress_bar(&plan.name, bytes), self.is_interrupted);
        // The other command removes the staging directory, which looks like an error of the file system.
        if staged.is_err() && cluster.overview().is_ok_and(|found| !found.transfers.contains_key(&self.id)) {
            return Err(superseded());
        }
        staged?;
        hosts.confirm_stopped(plan)?;
        self.mover.check_source_data(plan)?;
        // The copy may have taken hours, in which other units can have arrived on either machine.
        let now = layout(cluster, cluster.poll_unless(self.is_interrupted, self.mover.wait, |_| true)?)?;
        self.check_ours(&now.overview)?;
        now.check_source(plan).and_then(|()| now.check_target(plan)).map_err(refused)?;
        self.may_be_activated = true;
        for path in self.mover.hosts.activate(plan, &self.id)? {
            self.mover
                .output
                .note(&format!("note: the data that {} had before is now in {path}", plan.transfer.to));
        }
        self.check_interruption()
    }

    fn wait_until_stopped(&mut self) -> anyhow::Result<()> {
        let (Transfer { from, units, .. }, wait) = (&self.plan.transfer, self.mover.wait);
        self.mover.output.note(&format!("stopping the units on {from}"));
        let running = |found: &Overview| {
            units.keys().find(|name| found.units.get(*name).is_some_and(|unit| !unit.copies.is_empty()))
        };
        let overview = self.mover.cluster.poll_unless(self.is_interrupted, wait, |found| {
            running(found).is_none() || !found.transfers.contains_key(&self.id)
        })?;
        self.check_ours(&overview)?;
        // The table also forgets the copies of a machine that is only cut off.
        ensure!(is_online(&overview, from), "{from} has stopped sending heartbeats");
        match running(&overview) {
            Some(name) => Err(fault(
                format!("{name} has not stopped after {}", duration::format(wait)),
                "allow more time with --wait",
            )),
            None => Ok(()),
        }
    }

    fn check_ours(&self, overview: &Overview) -> anyhow::Result<()> {
        if !overview.transfers.contains_key(&self.id) {
            return Err(superseded());
        }
        for (name, version) in &self.plan.transfer.units {
            ensure!(
                overview.units.get(name).is_some_and(|unit| unit.version == *version),
                "another command has replaced {name}"
            );
        }
        self.check_interruption()
    }

    fn check_interruption(&self) -> anyhow::Result<()> {
        ensure!(!(self.is_interrupted)(), "the command was interrupted");
        Ok(())
    }
}

impl Mover<'_> {
    /// Cancels a transfer unless it has been committed, and returns the state after that.
    pub(super) fn end_transfer(&self, plan: &MovePlan, id: &str) -> anyhow::Result<Overview> {
        let cancel =
            || self.cluster.change(vec![Change::Transfer(TransferChange::Cancel { id: id.to_owned() })]);
        let mut result = cancel();
        if result.is_err() {
            // Each read finds a machine that still responds, through which the next write is sent.
            drop(self.cluster.poll(self.wait, |_| {
                result = cancel();
                result.is_ok()
            }));
        }
        result
            .and_then(|()| self.cluster.poll(self.wait, |found| !found.transfers.contains_key(id)))
            .context("cannot end the move, so its units may stay stopped; no data is lost")
            .hint(format!(
                "when the cluster responds again, {}",
                how_to_continue(&plan.name, &plan.transfer.to)
            ))
    }

    /// Cleans up after a cancellation, and waits for the units.
    pub(super) fn return_to_source(
        &mut self,
        plan: &MovePlan,
        overview: &Overview,
        may_be_activated: bool,
    ) -> anyhow::Result<()> {
        let (name, Transfer { from, to, .. }) = (&plan.name, &plan.transfer);
        // The staged data then belongs to the other attempt.
        if let Some((other, (_, transfer))) =
            plan.units.keys().find_map(|unit| Some((unit, transfer_of(overview, unit)?)))
        {
            return Err(unfinished(other, &transfer.to));
        }
        if let Some(node) = home(overview, name).filter(|node| *node != from) {
            return Err(fault(
                format!("another command has moved {name} to {node}"),
                format!("{} moves it back", move_back(plan)),
            ));
        }
        if let Err(error) =
            self.hosts.connect(overview, to, self.output).and_then(|()| self.hosts.discard(plan))
        {
            self.output.note(&format!(
                "warning: a partial copy may remain on {to} until the next move there: {}",
                causes(&error)
            ));
        }
        if may_be_activated {
            self.retire_copy(overview, to, &plan.stores, from);
        }
        let advice = if is_drained(overview, from) {
            format!("repeat the move, or let the units start there with `corediscover fleet undrain {from}`")
        } else {
            "the units start there once the cause is removed; see `corediscover fleet list-units`".to_owned()
        };
        self.wait_for_units(plan, from)
            .context(format!("the move was cancelled, and all data is still on {from}"))
            .hint(advice)
    }

    fn start_on_target(&mut self, plan: &MovePlan) -> anyhow::Result<()> {
        let Transfer { from, to, .. } = &plan.transfer;
        self.output.note(&format!("the data is verified, and the units are pinned to {to}"));
        self.wait_for_units(plan, to).hint(format!(
            "fix the cause on {to}, or move back with {}. The old copy is still on {from}; {} returns a unit to that \
             copy, without the writes made on {to}",
            move_back(plan),
            move_command(&[&plan.name, from, "--without-data"])
        ))?;
        self.output.note(&format!(
            "note: the old copy is still on {from}. To delete it, run:\n  {}",
            self.hosts.removal_commands(plan).join("\n  ")
        ));
        Ok(())
    }

    fn wait_for_units(&mut self, plan: &MovePlan, node: &str) -> anyhow::Result<()> {
        let names: Vec<String> = plan.units.keys().cloned().collect();
        let code = finish(self.cluster, &names, "move", Some(self.wait), self.output)?;
        ensure!(code == EXIT_SUCCESS, "not all units have started on {node}");
        Ok(())
    }
}

fn superseded() -> anyhow::Error {
    fault(
        "another command has cancelled the move or taken it over",
        "`corediscover fleet status` shows the result of that command",
    )
}

fn is_drained(overview: &Overview, node: &str) -> bool {
    overview.machines.get(node).is_some_and(|machine| machine.drain != Drain::Off)
}

fn move_back(plan: &MovePlan) -> String {
    let mut words = vec![plan.name.as_str(), &plan.transfer.from];
    words.extend(plan.transfer.volumes.iter().flat_map(|name| ["--volume", name]));
    words.extend(plan.transfer.paths.iter().flat_map(|path| ["--path", path]));
    move_command(&words)
}
