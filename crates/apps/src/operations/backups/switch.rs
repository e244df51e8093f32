//! The steps of a restore that run with the application's lease: it stops the service, and starts it on the fetched data.

use anyhow::Context as _;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::volume_backups::SetChange;
use corediscover_fleet::Machine;
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_scheduler::model::guard;

use super::restore::{Occasion, Restorer};
use crate::model::backups::{Item, Restoration};
use crate::model::pinning::Member;
use crate::model::rollout::{Order, Rollout};
use crate::model::snapshot::Snapshot;
use crate::model::stopping::is_stopped;
use crate::model::summary::label;
use crate::operations::diagnosis;
use crate::operations::driver::Driver;
use crate::operations::submission::Signed;

pub(super) struct Switch<'a, 'b, 'c> {
    pub restorer: &'a Restorer<'a>,
    pub plan: &'a Restoration,
    /// The state for which the plan was made.
    pub planned: &'a Snapshot,
    pub machine: &'a Machine,
    pub id: &'a str,
    pub occasion: Occasion,
    pub driver: Driver<'b, 'c>,
}

impl Switch<'_, '_, '_> {
    pub(super) fn run(mut self) -> anyhow::Result<()> {
        let overview = self.restorer.remote.cluster.overview()?;
        let (stopped, running): (Vec<String>, Vec<String>) = self
            .plan
            .members
            .iter()
            .map(|member| member.unit.name.clone())
            .partition(|unit| is_stopped(&overview, unit));
        if let Err(error) = self.check_unchanged(&overview).and_then(|()| self.stop_and_activate(&running)) {
            drop(self.machine.discard(&self.plan.stores()));
            // If only a part of the data was replaced, the machine's guard keeps the service from starting on it.
            self.resume(&running)?;
            return Err(error.context("the restore was not completed"));
        }
        self.commit().hint("repeat the command, and then run `corediscover app start`")?;
        self.resume(&running)?;
        for unit in stopped {
            self.driver
                .reporter
                .console
                .note(&format!("note: {} stays stopped; `corediscover app start` starts it", label(&unit)));
        }
        let overview = &self.planned.overview;
        if self.plan.members.iter().any(|member| overview.is_image_lost(&member.description.image.reference))
        {
            self.driver
                .reporter
                .console
                .note("note: the service starts once `corediscover deploy` has sent its image again");
        } else if self.occasion == Occasion::Command {
            let revision = self.driver.stored.record.revisions.last().cloned();
            let rollout =
                Rollout::resume(running.into_iter(), revision.as_ref(), self.restorer.request.timeout);
            let result = self.drive(rollout);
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

    fn stop_and_activate(&mut self, running: &[String]) -> anyhow::Result<()> {
        let revision = self.driver.stored.record.revisions.last().cloned();
        self.drive(Rollout::suspend(
            running.iter().cloned(),
            revision.as_ref(),
            self.restorer.request.timeout,
        ))?;
        // The driver notices a signal only while it waits, and it does not wait for a service that was stopped already.
        if self.driver.interruption.is_pending() {
            return Err(fault(
                "the command was interrupted",
                "the data is unchanged. Repeat the command to restore it",
            ));
        }
        for path in self.machine.activate(self.id, &self.plan.stores())? {
            self.driver
                .reporter
                .console
                .note(&format!("note: the data that {} had before is now in {path}", self.plan.to));
        }
        Ok(())
    }

    fn commit(&mut self) -> anyhow::Result<()> {
        let (Restorer { remote, application, .. }, plan) = (self.restorer, self.plan);
        if !plan.abandoned.is_empty() {
            let reports = self.machine.guard(&guard::Request::Accept { stores: plan.abandoned.clone() })?;
            for (store, report) in plan.abandoned.iter().zip(reports) {
                let result = if report.has_content == Some(true) {
                    "uses what the machine has"
                } else {
                    "starts empty"
                };
                self.driver.reporter.console.note(&format!("warning: {store} has no backup, and {result}"));
            }
        }
        // A repeated command would no longer know the earlier machine. While that one has the pin, it can undo the record.
        if plan.is_moving {
            self.record()?;
        }
        remote.cluster.change(plan.pin_changes(application, self.planned))?;
        self.record()
    }

    fn record(&self) -> anyhow::Result<()> {
        let (remote, plan) = (self.restorer.remote, self.plan);
        for Item { set, stores, .. } in &plan.items {
            let change = SetChange::Restored {
                node: plan.to.clone(),
                earlier: plan.from.clone(),
                sources: stores.iter().map(|store| store.source().to_owned()).collect(),
                now: remote.backups()?.time,
            };
            remote.change_backups(set, change)?;
        }
        Ok(())
    }

    /// It needs no driver, so that an interrupted command does not leave the service stopped.
    fn resume(&self, units: &[String]) -> anyhow::Result<()> {
        let remote = self.restorer.remote;
        let orders: Vec<Order> = units.iter().cloned().map(Order::Resume).collect();
        let sent =
            remote.cluster.overview().and_then(|overview| Signed::default().send(remote, &overview, &orders));
        sent.context("the service is still stopped").hint("run `corediscover app start`")
    }

    fn drive(&mut self, mut rollout: Rollout) -> anyhow::Result<()> {
        let remote = self.restorer.remote;
        let begin = remote.process.timestamp().as_second();
        let failure = self.driver.run(&mut rollout, &Signed::default())?;
        failure.map_or(Ok(()), |failure| Err(diagnosis::explain(remote, &failure, begin)))
    }
}
