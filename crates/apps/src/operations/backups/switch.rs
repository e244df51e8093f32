//! The steps of a restore that run with the application's lease: it stops the service, and starts it on the fetched data.

use std::collections::BTreeSet;

use anyhow::Context as _;
use corediscover_catalog::schedule::change::Change;
use corediscover_catalog::schedule::cutovers::{Cutover, CutoverKind, Restore};
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::rows::Phase;
use corediscover_catalog::volume_backups::SetChange;
use corediscover_host::console::Console;
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_scheduler::fleetctl::scheduled::is_online;
use corediscover_scheduler::model::guard;

use super::restore::{Occasion, Restorer};
use crate::model::backups::{Item, Restoration};
use crate::model::pinning::Member;
use crate::model::rollout::Rollout;
use crate::model::snapshot::Snapshot;
use crate::model::stopping::is_stopped;
use crate::model::summary::label;
use crate::operations::connection::Host;
use crate::operations::cutover::OwnCutover;
use crate::operations::driver::Driver;
use crate::operations::submission::Signed;
use crate::operations::{UNCHANGED, diagnosis};

pub(super) struct Switch<'a, 'b, 'c> {
    pub restorer: &'a Restorer<'a>,
    pub plan: &'a Restoration,
    /// The state for which the plan was made.
    pub planned: &'a Snapshot,
    pub machine: &'a dyn Host,
    pub id: &'a str,
    pub occasion: Occasion,
    pub driver: Driver<'b, 'c>,
}

/// The changes that start those of the units that are stopped.
pub(super) fn resumption(units: &BTreeSet<String>, overview: &Overview) -> Vec<Change> {
    let start = |name: &String| {
        // Without the restart, a container that had finished would not run again.
        [
            Change::Restart { name: name.clone() },
            Change::SetState { name: name.clone(), desired: Phase::Launched },
        ]
    };
    units.iter().filter(|unit| is_stopped(overview, unit)).flat_map(start).collect()
}

/// Lets the target's guard accept whatever it has in place of the data without a backup.
pub(super) fn accept_abandoned(
    machine: &dyn Host,
    plan: &Restoration,
    console: &mut dyn Console,
) -> anyhow::Result<()> {
    if plan.abandoned.is_empty() {
        return Ok(());
    }
    let reports = machine.guard(&guard::Request::Accept { stores: plan.abandoned.clone() })?;
    for (store, report) in plan.abandoned.iter().zip(reports) {
        let result =
            if report.has_content == Some(true) { "uses what the machine has" } else { "starts empty" };
        console.note(&format!("warning: {store} has no backup, and {result}"));
    }
    Ok(())
}

impl Switch<'_, '_, '_> {
    pub(super) fn run(mut self) -> anyhow::Result<()> {
        let Restorer { remote, application, .. } = *self.restorer;
        let overview = remote.cluster.overview()?;
        self.check_unchanged(&overview).inspect_err(|_| self.discard()).context(UNCHANGED)?;
        let row = self.row(&overview);
        let own =
            OwnCutover::begin(remote, application, &self.planned.overview, CutoverKind::Restore(row.clone()))
                .inspect_err(|_| self.discard())?;
        let resume = |own: OwnCutover<'_>| own.end(resumption(&row.running, &remote.cluster.overview()?));
        let repeat = format!(
            "the service stays stopped until you repeat the command, or run `{} --cancel`",
            row.command(application)
        );
        if let Err(error) = self.stop_and_activate(&row.running, &overview) {
            self.discard();
            let error = error.context("the restore was not completed");
            // An earlier attempt may have replaced the data, and the operator has not chosen to run on it.
            if overview.cutovers.contains_key(application) {
                return Err(error).hint(&repeat);
            }
            // If only a part of the data was replaced, the machine's guard keeps the service from starting on it.
            resume(own).context("the restore was not completed").hint(&repeat)?;
            return Err(error);
        }
        self.commit(&own, &row).hint(&repeat)?;
        resume(own).context("the data is restored, but the service may still be stopped").hint(
            "if `corediscover app ps` shows it as stopped, repeat the command. Otherwise do not, because that would discard its new writes",
        )?;
        for Member { unit, .. } in
            self.plan.members.iter().filter(|member| !row.running.contains(&member.unit.name))
        {
            let note =
                format!("note: {} stays stopped; `corediscover app start` starts it", label(&unit.name));
            self.driver.reporter.console.note(&note);
        }
        self.wait_for(row.running)
    }

    /// The row of this attempt. It inherits what an interrupted one has learnt before it changed the table.
    fn row(&self, overview: &Overview) -> Restore {
        let (request, plan) = (self.restorer.request, self.plan);
        let earlier = overview.cutovers.get(self.restorer.application).and_then(Cutover::restore);
        let running =
            plan.members.iter().map(|member| &member.unit.name).filter(|unit| !is_stopped(overview, unit));
        Restore {
            service: request.service.clone(),
            index: request.index,
            backups: plan.items.iter().map(|item| (item.set.to_string(), item.backup.id.clone())).collect(),
            from: earlier.filter(|_| !plan.is_moving).map_or(&plan.from, |earlier| &earlier.from).clone(),
            to: plan.to.clone(),
            running: running.chain(earlier.iter().flat_map(|earlier| &earlier.running)).cloned().collect(),
        }
    }

    /// Removes the fetched data, unless another command has taken the lease and may be fetching its own.
    pub(super) fn discard(&mut self) {
        if self.driver.stored.save(self.restorer.remote).is_ok() {
            drop(self.machine.discard(&self.plan.stores()));
        }
    }

    fn wait_for(&mut self, running: BTreeSet<String>) -> anyhow::Result<()> {
        let overview = &self.planned.overview;
        if self.plan.members.iter().any(|member| overview.is_image_lost(&member.description.image.reference))
        {
            self.driver
                .reporter
                .console
                .note("note: the service starts once `corediscover deploy` has sent its image again");
        } else if self.occasion == Occasion::Command {
            let revision = self.driver.stored.record.revisions.last().cloned();
            let result = self.drive(Rollout::resume(
                running.into_iter(),
                revision.as_ref(),
                self.restorer.request.timeout,
            ));
            // The usual advice is to repeat the command, which would discard the writes since this restore.
            if result.is_err() && self.driver.interruption.is_pending() {
                return Err(fault(
                    "the data is restored, and the command was interrupted while the service was starting",
                    "do not repeat it; `corediscover app ps` shows when the service is ready",
                ));
            }
            result.context("the data is restored, but the service is not ready")?;
        }
        Ok(())
    }

    /// The fetch may have taken hours.
    fn check_unchanged(&self, overview: &Overview) -> anyhow::Result<()> {
        for Member { unit, .. } in &self.plan.members {
            let (name, before) = (&unit.name, self.planned.overview.pins.get(&unit.name));
            let is_same = overview.units.get(name).is_some_and(|view| view.version == unit.version)
                && overview.transfer_of(name).is_none()
                && overview.pins.get(name).map(|pin| (&pin.node, pin.problem.is_some()))
                    == before.map(|pin| (&pin.node, pin.problem.is_some()));
            if !is_same {
                let reason = format!(
                    "{} has been updated or moved meanwhile, or its machine has returned or failed",
                    label(name)
                );
                return Err(fault(
                    reason,
                    "check `corediscover app ps`, and repeat the command if you still need it",
                ));
            }
        }
        Ok(())
    }

    fn stop_and_activate(&mut self, running: &BTreeSet<String>, overview: &Overview) -> anyhow::Result<()> {
        let revision = self.driver.stored.record.revisions.last().cloned();
        self.drive(Rollout::suspend(
            running.iter().cloned(),
            revision.as_ref(),
            self.restorer.request.timeout,
        ))?;
        self.stop_old_copy(overview)?;
        // The driver notices a signal only while it waits, and it does not wait for a service that was stopped already.
        if self.driver.interruption.is_pending() {
            return Err(fault(
                "the command was interrupted",
                "the data is unchanged. Repeat the command to restore it",
            ));
        }
        self.driver.stored.save(self.restorer.remote)?;
        for path in self.machine.activate(self.id, &self.plan.stores())? {
            let note = format!("note: the data that {} had before is now in {path}", self.plan.to);
            self.driver.reporter.console.note(&note);
        }
        Ok(())
    }

    /// A machine that is only cut off from the cluster still serves its own clients, and would acknowledge their writes.
    fn stop_old_copy(&mut self, overview: &Overview) -> anyhow::Result<()> {
        let from = &self.plan.from;
        let reachable = self.restorer.remote.connection.host(overview, from);
        let Some(old) = reachable.filter(|_| !is_online(overview, from) && !injected!(OldCopyNotStopped))
        else {
            return Ok(());
        };
        self.driver
            .reporter
            .line(&format!("stopping the old copy on {from}, which is cut off but accepts SSH"));
        let units: Vec<String> = self.plan.members.iter().map(|member| member.unit.name.clone()).collect();
        old.stop_units(&units)
            .with_context(|| format!("the old copy on {from} may still serve"))
            .hint("power that machine off, and repeat the command")
    }

    fn commit(&mut self, own: &OwnCutover<'_>, row: &Restore) -> anyhow::Result<()> {
        let (Restorer { remote, application, .. }, plan) = (self.restorer, self.plan);
        accept_abandoned(self.machine, plan, self.driver.reporter.console)?;
        own.change(plan.pin_changes(application, self.planned))?;
        for Item { set, stores, .. } in &plan.items {
            let change = SetChange::Restored {
                node: plan.to.clone(),
                earlier: row.from.clone(),
                sources: stores.iter().map(|store| store.source().to_owned()).collect(),
                now: remote.backups()?.time,
            };
            remote.change_backups(set, change)?;
        }
        Ok(())
    }

    fn drive(&mut self, mut rollout: Rollout) -> anyhow::Result<()> {
        let remote = self.restorer.remote;
        let begin = remote.process.timestamp().as_second();
        let failure = self.driver.run(&mut rollout, &Signed::default())?;
        failure.map_or(Ok(()), |failure| Err(diagnosis::explain(remote, &failure, begin)))
    }
}
