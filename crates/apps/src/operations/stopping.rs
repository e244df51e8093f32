//! `app stop` and `app start`. They change no version, so they need no signature and add no revision.

use std::collections::BTreeSet;

use anyhow::Context as _;
use corediscover_catalog::schedule::application::{JOB_PREFIX, UnitName};
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::rows::Phase;
use corediscover_host::console::EXIT_SUCCESS;
use corediscover_host::hint::{self, fault};
use corediscover_scheduler::fleetctl::scheduled::is_online;

use super::control::Controller;
use super::driver::Driver;
use super::remote::Remote;
use super::stored_record::StoredRecord;
use super::submission::{Signed, destroy};
use super::{Reporter, UNCHANGED, cutover, diagnosis};
use crate::model::enumerate;
use crate::model::restart::STAND_IN;
use crate::model::rollout::Rollout;
use crate::model::snapshot::Snapshot;
use crate::model::stopping::{is_stopped, is_winding_down, with_dependencies};
use crate::model::summary::label;

/// Docker's default for `stop_grace_period`.
const DEFAULT_GRACE_SECONDS: u32 = 10;

fn is_stand_in(unit: &str) -> bool {
    UnitName::parse(unit).and_then(|name| name.replica()).is_some_and(|(_, number)| number == STAND_IN)
}

impl Controller<'_> {
    /// Stops the replicas and the running jobs of these services, or of all if there are none. `grace_seconds`
    /// shortens their `stop_grace_period`.
    pub(super) fn stop(
        &self,
        services: &[String],
        grace_seconds: Option<u32>,
        reporter: &mut Reporter<'_>,
    ) -> anyhow::Result<u8> {
        let remote = &Remote::new(self.connection)?;
        let mut stored = StoredRecord::read_idle(remote, self.application, reporter.console)?;
        let snapshot = remote.existing(self.application, services)?;
        let units = self.units(&snapshot, |name| {
            (services.is_empty() || services.iter().any(|service| service == name.service))
                && (name.replica().is_some() || name.instance.starts_with(JOB_PREFIX))
        })?;
        let mut deadline = grace_seconds
            .map(|seconds| Deadline::new(remote, &snapshot.overview, &units, seconds))
            .transpose()?;
        let mut rollout =
            Rollout::suspend(units.iter().cloned(), stored.record.revisions.last(), self.timeout);
        let mut observe = |overview: &Overview| {
            deadline.as_mut().map_or(Ok(()), |deadline| deadline.apply(remote, overview))
        };
        drive(remote, &mut stored, &mut rollout, &mut observe, reporter)?;
        let overview = &remote.cluster.overview()?;
        // An interrupted restart has left it behind, and it must not come back with the replicas.
        destroy(remote, overview, units.iter().filter(|unit| is_stand_in(unit)).cloned())?;
        for (unit, view) in overview.units.iter().filter(|(unit, _)| units.contains(*unit)) {
            for node in view.copies.keys().filter(|node| !is_online(overview, node)) {
                reporter.console.note(&format!(
                    "warning: {node} sends no heartbeats, so {} may run there until it returns",
                    label(unit)
                ));
            }
        }
        reporter.line(&self.result(services, "stopped"));
        Ok(EXIT_SUCCESS)
    }

    /// Starts the replicas of these services and of their dependencies, or all replicas if there are no services.
    pub(super) fn start(&self, services: &[String], reporter: &mut Reporter<'_>) -> anyhow::Result<u8> {
        let remote = &Remote::new(self.connection)?;
        let mut stored = StoredRecord::read_idle(remote, self.application, reporter.console)?;
        let snapshot = remote.existing(self.application, services)?;
        cutover::refuse_during_restore(self.application, &snapshot.overview)?;
        let revision = stored.record.revisions.last().cloned().unwrap_or_default();
        let selected = with_dependencies(services, &revision.services);
        let mut units = self.units(&snapshot, |name| {
            (services.is_empty() || selected.contains(name.service)) && name.replica().is_some()
        })?;
        units.retain(|unit| !is_stand_in(unit));
        let started: BTreeSet<&str> =
            units.iter().filter_map(|unit| Some(UnitName::parse(unit)?.service)).collect();
        if let Some(idle) = services.iter().find(|service| !started.contains(service.as_str())) {
            return Err(without_replicas(self.application, idle, &snapshot).context(UNCHANGED));
        }
        if units.is_empty() {
            return Err(fault(format!("{} has no replicas", self.application), "run `corediscover deploy`"));
        }
        let mut rollout = Rollout::resume(units.into_iter(), Some(&revision), self.timeout);
        drive(remote, &mut stored, &mut rollout, &mut |_| Ok(()), reporter)?;
        reporter.line(&self.result(services, "started"));
        Ok(EXIT_SUCCESS)
    }

    /// The selected units that are on a machine, or that need one.
    fn units(
        &self,
        snapshot: &Snapshot,
        is_selected: impl Fn(&UnitName<'_>) -> bool,
    ) -> anyhow::Result<BTreeSet<String>> {
        let overview = &snapshot.overview;
        let names = snapshot.units(self.application).map(|(name, _)| name).filter(is_selected);
        let units: BTreeSet<String> = names
            .map(|name| name.unit())
            .filter(|unit| overview.units[unit].desired > Phase::Inactive)
            .collect();
        if let Some(unit) = units.iter().find(|unit| overview.transfer_of(unit).is_some()) {
            let advice = format!("wait for the move, or run `corediscover fleet move {unit} --cancel`");
            return Err(fault(format!("{} is being moved", label(unit)), advice).context(UNCHANGED));
        }
        Ok(units)
    }

    fn result(&self, services: &[String], state: &str) -> String {
        match services {
            [] => format!("{} is {state}.", self.application),
            [only] => format!("{only} is {state}."),
            _ => format!("{} are {state}.", enumerate(services.iter())),
        }
    }
}

/// The error for a service that a command needs replicas of.
pub(super) fn without_replicas(application: &str, service: &str, snapshot: &Snapshot) -> anyhow::Error {
    let is_job = snapshot.units(application).any(|(name, version)| name.service == service && version.is_job);
    let advice = if is_job {
        format!("it is a job, which `corediscover app run {service}` runs again")
    } else {
        format!("run `corediscover app scale {service}=1`")
    };
    fault(format!("{service} has no replicas"), advice)
}

/// Runs a rollout with the lease.
fn drive(
    remote: &Remote<'_>,
    stored: &mut StoredRecord,
    rollout: &mut Rollout,
    observe: &mut dyn FnMut(&Overview) -> anyhow::Result<()>,
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<()> {
    let (signal, begin) = (remote.process.defer_signals()?, remote.process.timestamp().as_second());
    let result = stored.locked(remote, |stored| {
        let mut driver = Driver { remote, stored, interruption: &*signal, reporter };
        let failure = driver.run_observed(rollout, &Signed::default(), observe)?;
        failure.map_or(Ok(()), |failure| Err(diagnosis::explain(remote, &failure, begin)))
    });
    if let Err(error) = &result
        && signal.is_pending()
    {
        reporter.console.note(&hint::report(error));
    }
    signal.deliver()?;
    result
}

/// The running container of a unit on one machine.
struct Container {
    unit: String,
    name: String,
    node: String,
}

/// Kills containers earlier than their units would.
struct Deadline {
    seconds: u32,
    /// The containers that have not received the deadline yet.
    pending: Vec<Container>,
}

impl Deadline {
    /// A unit enforces its own grace period, so a longer one is refused.
    fn new(
        remote: &Remote<'_>,
        overview: &Overview,
        units: &BTreeSet<String>,
        seconds: u32,
    ) -> anyhow::Result<Self> {
        let mut pending = Vec::new();
        for (unit, name) in units.iter().filter_map(|unit| Some((unit, UnitName::parse(unit)?))) {
            let copies = overview.units[unit].copies.iter();
            let running =
                copies.filter(|(_, copy)| !["", "inactive", "failed"].contains(&copy.state.active.as_str()));
            for (node, _) in running.filter(|(node, _)| is_online(overview, node)) {
                let host = remote.machine(overview, node).context(UNCHANGED)?;
                let Some(settings) = host.stop_settings(&name.container())? else { continue };
                let own = settings.stop_timeout.unwrap_or(DEFAULT_GRACE_SECONDS);
                if seconds > own {
                    let reason =
                        format!("-t can only shorten the grace period of {}, which is {own}s", name.service);
                    let advice = format!(
                        "set `stop_grace_period: {seconds}s` in the Compose file, and run `corediscover deploy`"
                    );
                    return Err(fault(reason, advice).context(UNCHANGED));
                }
                pending.push(Container { unit: unit.clone(), name: name.container(), node: node.clone() });
            }
        }
        Ok(Self { seconds, pending })
    }

    /// Until its machine stops the unit, systemd would start the container again.
    fn apply(&mut self, remote: &Remote<'_>, overview: &Overview) -> anyhow::Result<()> {
        let is_due = |Container { unit, node, .. }: &mut Container| {
            is_stopped(overview, unit) && overview.units[&*unit].copies.get(node).is_some_and(is_winding_down)
        };
        for Container { name, node, .. } in self.pending.extract_if(.., is_due) {
            remote.machine(overview, &node)?.stop_container(&name, self.seconds)?;
        }
        Ok(())
    }
}
