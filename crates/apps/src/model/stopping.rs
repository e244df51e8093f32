//! The state of replicas that `app stop` has stopped.
//!
//! Such a unit is loaded instead of launched. It keeps its machine, its pin and its container, and no machine starts it.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_catalog::schedule::detail::{self, STOPPING};
use corediscover_catalog::schedule::overview::{CopyView, Overview};
use corediscover_catalog::schedule::rows::{Phase, Role};
use corediscover_scheduler::fleetctl::scheduled::is_online;
use corediscover_scheduler::model::progress::Progress;

use super::record::ServiceState;
use super::rollout::dependencies;
use super::snapshot::Snapshot;

/// Whether a unit is meant to be stopped. It may still be running.
pub fn is_stopped(overview: &Overview, unit: &str) -> bool {
    overview.units.get(unit).is_some_and(|unit| unit.desired == Phase::Loaded)
}

/// Whether the machine has begun to stop this copy, and has not finished.
pub fn is_winding_down(copy: &CopyView) -> bool {
    detail::cause(&copy.state.detail) == STOPPING
}

/// Whether a stopped unit has ended on all working machines. The others stop it when they return.
pub fn stop_progress(overview: &Overview, unit: &str) -> Progress {
    let Some(view) = overview.units.get(unit) else { return Progress::Done };
    if view.desired == Phase::Launched {
        return Progress::Failed("another command has started it".to_owned());
    }
    let has_ended = |copy: &CopyView| {
        // The state of a copy that an update has not reached is never up to date.
        (copy.up_to_date || copy.held || copy.role != Role::Current)
            && ["", "inactive", "failed"].contains(&copy.state.active.as_str())
            && !is_winding_down(copy)
    };
    match view.copies.iter().find(|(node, copy)| is_online(overview, node) && !has_ended(copy)) {
        Some((node, _)) => Progress::Waiting(format!("{node}: it is still stopping")),
        None => Progress::Done,
    }
}

/// The services that have a stopped replica.
pub fn stopped_services<'a>(application: &'a str, snapshot: &'a Snapshot) -> BTreeSet<&'a str> {
    let names = snapshot.replicas(application).map(|(name, _)| name);
    names.filter(|name| is_stopped(&snapshot.overview, &name.unit())).map(|name| name.service).collect()
}

/// These services, and all on which they depend directly or indirectly.
pub fn with_dependencies(services: &[String], states: &BTreeMap<String, ServiceState>) -> BTreeSet<String> {
    let (mut found, mut pending) = (BTreeSet::new(), services.to_vec());
    while let Some(service) = pending.pop() {
        if found.insert(service.clone()) {
            pending.extend(dependencies(states, &service).into_keys());
        }
    }
    found
}
