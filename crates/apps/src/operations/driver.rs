//! Runs a rollout against the cluster, and prints its progress.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use corediscover_catalog::schedule::application::{JOB_PREFIX, UnitName};
use corediscover_catalog::schedule::jobs::{JobReport, is_scheduled};
use corediscover_catalog::schedule::overview::{Overview, UnitView};
use corediscover_host::hint::fault;

use super::process::DeferredSignal;
use super::remote::Remote;
use super::stored_record::{RETRY_TIME, StoredRecord};
use super::submission::{self, Signed};
use super::{Reporter, diagnosis};
use crate::model::job_summary::minute;
use crate::model::rollout::{Failure, Order, Rollout, Tick, Waiting};
use crate::model::stopping::is_stopped;
use crate::model::summary::{is_outdated, label};

/// The longest time between two overviews.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A delay is explained after this time.
const QUIET_TIME: Duration = Duration::from_secs(10);
const INSPECTION_INTERVAL: Duration = Duration::from_secs(3);

pub(super) struct Driver<'a, 'b> {
    pub remote: &'a Remote<'a>,
    pub stored: &'a mut StoredRecord,
    pub interruption: &'a dyn DeferredSignal,
    pub reporter: &'a mut Reporter<'b>,
}

/// The progress that has been printed.
#[derive(Default)]
struct Shown {
    /// The units that have received an order and are not ready yet, with the time of the order.
    awaited: BTreeMap<String, Instant>,
    delays: BTreeSet<Waiting>,
}

impl Driver<'_, '_> {
    /// Returns the failure of a unit. An error means that the command cannot continue at all.
    pub(super) fn run(&mut self, rollout: &mut Rollout, signed: &Signed) -> anyhow::Result<Option<Failure>> {
        self.run_observed(rollout, signed, &mut |_| Ok(()))
    }

    /// Like [`Driver::run`], and passes each new overview to `observe`.
    pub(super) fn run_observed(
        &mut self,
        rollout: &mut Rollout,
        signed: &Signed,
        observe: &mut dyn FnMut(&Overview) -> anyhow::Result<()>,
    ) -> anyhow::Result<Option<Failure>> {
        let begin = self.remote.process.now();
        let (mut inspected, mut shown) = (begin, Shown::default());
        let mut is_waiting = false;
        while !rollout.is_done() {
            if self.interruption.is_pending() {
                return Err(fault(
                    "the command was interrupted",
                    "everything that has started keeps running. Repeat the command to finish it",
                ));
            }
            let overview = self.overview(is_waiting)?;
            self.stored.renew(self.remote)?;
            observe(&overview)?;
            let mut tick = Tick::default();
            let result = if overview.unplanned {
                Ok(())
            } else {
                rollout.advance(&overview, self.remote.process.since(begin), &mut tick)
            };
            self.finish_jobs(&tick, &overview)?;
            self.show(&tick, &overview, &mut shown);
            if let Err(failure) = result {
                let with_output =
                    diagnosis::find_unhealthy(self.remote, &overview, std::iter::once(&failure.unit));
                return Ok(Some(with_output.unwrap_or(failure)));
            }
            signed.send(self.remote, &overview, &tick.orders)?;
            if self.remote.process.since(inspected) >= INSPECTION_INTERVAL && !tick.waiting.is_empty() {
                inspected = self.remote.process.now();
                let units = tick.waiting.iter().map(|waiting| &waiting.unit);
                let units = units.filter(|unit| !is_stopped(&overview, unit));
                if let Some(failure) = diagnosis::find_unhealthy(self.remote, &overview, units) {
                    return Ok(Some(failure));
                }
            }
            is_waiting = overview.unplanned || !tick.waiting.is_empty();
        }
        Ok(None)
    }

    /// An election must not end a deployment.
    fn overview(&self, awaits_change: bool) -> anyhow::Result<Overview> {
        let Remote { cluster, process, .. } = self.remote;
        let begin = process.now();
        let mut result =
            if awaits_change { cluster.next_overview(POLL_INTERVAL) } else { cluster.overview() };
        while result.is_err() && process.since(begin) < RETRY_TIME {
            process.sleep(Duration::from_secs(1));
            result = cluster.overview();
        }
        result
    }

    /// Records each finished job before its unit is destroyed, so that no interruption makes it run again.
    fn finish_jobs(&mut self, tick: &Tick, overview: &Overview) -> anyhow::Result<()> {
        for name in tick
            .ready
            .iter()
            .filter_map(|unit| UnitName::parse(unit))
            .filter(|name| name.instance.starts_with(JOB_PREFIX))
        {
            if let Some(revision) = self.stored.record.revisions.last_mut() {
                revision.finished_jobs.insert(name.service.to_owned());
            }
            self.stored.save(self.remote)?;
            submission::destroy(self.remote, overview, [name.unit()])?;
        }
        Ok(())
    }

    fn show(&mut self, tick: &Tick, overview: &Overview, shown: &mut Shown) {
        let is_job =
            |unit: &str| UnitName::parse(unit).is_some_and(|name| name.instance.starts_with(JOB_PREFIX));
        let place = |unit: &str| {
            let nodes: Vec<&str> = overview
                .units
                .get(unit)
                .into_iter()
                .flat_map(UnitView::current)
                .map(|(node, _)| node.as_str())
                .collect();
            if nodes.is_empty() { String::new() } else { format!(" on {}", nodes.join(", ")) }
        };
        for unit in &tick.ready {
            if shown.awaited.remove(unit).is_some() || is_job(unit) {
                let mut copies = overview.units.get(unit).into_iter().flat_map(UnitView::current);
                if is_scheduled(unit) {
                    let report = copies.next().map_or_default(|(_, copy)| JobReport::of(&copy.state));
                    let next = report.next.map_or_else(
                        || "its current run finishes with the old version".to_owned(),
                        |time| format!("its next run is at {}", minute(time)),
                    );
                    self.reporter.line(&format!("{} is scheduled{}; {next}", label(unit), place(unit)));
                    continue;
                }
                let state = if is_job(unit) || copies.any(|(_, copy)| copy.state.has_completed()) {
                    "has finished"
                } else {
                    "is healthy"
                };
                self.reporter.line(&format!("{} {state}{}", label(unit), place(unit)));
            }
        }
        for unit in tick.stopped.iter().filter(|unit| shown.awaited.remove(*unit).is_some()) {
            self.reporter.line(&format!("{} has stopped{}", label(unit), place(unit)));
        }
        for waiting @ Waiting { unit, reason } in &tick.waiting {
            let since = *shown.awaited.entry(unit.clone()).or_insert_with(|| self.remote.process.now());
            if self.remote.process.since(since) >= QUIET_TIME && shown.delays.insert(waiting.clone()) {
                self.reporter.line(&format!("waiting for {} ({reason})", label(unit)));
            }
        }
        for order in &tick.orders {
            self.reporter.line(&match order {
                Order::Launch { unit, .. } if is_job(unit) => format!("running {}", label(unit)),
                Order::Launch { unit, .. } if overview.units.contains_key(unit) => {
                    format!("replacing {}{}", label(unit), place(unit))
                }
                Order::Launch { unit, .. } | Order::Resume(unit) if is_scheduled(unit) => {
                    format!("scheduling {}", label(unit))
                }
                Order::Launch { unit, .. } => format!("starting {}", label(unit)),
                Order::Advance { unit, node } => format!("replacing {} on {node}", label(unit)),
                Order::Restart(unit) => format!("restarting {}{}", label(unit), place(unit)),
                Order::Suspend(unit) => format!("stopping {}{}", label(unit), place(unit)),
                Order::Resume(unit) => format!("starting {}{}", label(unit), place(unit)),
                Order::Destroy(unit) if is_outdated(overview, unit) => {
                    format!("removing the old {}{}", label(unit), place(unit))
                }
                Order::Destroy(unit) => format!("removing {}{}", label(unit), place(unit)),
            });
        }
    }
}
