//! Judges whether a unit has reached its desired state.

use corediscover_catalog::schedule::detail::{self, NOT_RUNNING, PULLING, STARTING, STOPPING};
use corediscover_catalog::schedule::messages::Health;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::rows::{Phase, Role};

use super::executor::FETCHING;
use crate::fleetctl::scheduled::is_online;

/// The two later variants have the reason.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Progress {
    Done,
    Waiting(String),
    Failed(String),
}

/// The state of a unit, or only of its copy on `only`. Unless `needs_checks` is set, it is enough that it has started.
pub fn progress(overview: &Overview, name: &str, only: Option<&str>, needs_checks: bool) -> Progress {
    let waiting = |reason: &str| Progress::Waiting(reason.to_owned());
    let Some(unit) = overview.units.get(name).filter(|unit| unit.desired > Phase::Inactive) else {
        let has_copies = overview.units.get(name).is_some_and(|unit| !unit.copies.is_empty());
        return if has_copies || overview.stopping.contains(name) {
            waiting("it is still stopping")
        } else {
            Progress::Done
        };
    };
    if let Some(transfer) = overview.transfer_of(name) {
        return Progress::Failed(format!("it is being moved to {}", transfer.to));
    }
    // With `StartFirst=true`, a held copy is only current while the new version has no machine.
    if unit.current().all(|(_, copy)| copy.held && !unit.global && unit.excluded.is_some()) {
        return unit.exclusions().map_or_else(|| waiting("it has no machine yet"), Progress::Failed);
    }
    let any_is_online = unit.current().any(|(node, _)| is_online(overview, node));
    let copies = unit.current().filter(|(node, _)| only.is_none_or(|only| only == *node));
    let each = copies.map(|(node, copy)| {
        let (state, on) = (&copy.state, |detail: &str| format!("{node}: {detail}"));
        let cause = detail::cause(&state.detail);
        let has_started = state.phase == Phase::Launched
            && if state.health == Health::Failed {
                // A service may finish its work and exit.
                state.has_finished() || cause == NOT_RUNNING
            } else {
                state.active == "active" && ![STARTING, PULLING, STOPPING].contains(&cause)
            };
        match state.health {
            _ if unit.global && copy.held && state.phase == unit.desired => Progress::Done,
            _ if unit.global && !is_online(overview, node) && any_is_online => Progress::Done,
            _ if !is_online(overview, node) => Progress::Waiting(on("the machine sends no heartbeats")),
            _ if cause == FETCHING => Progress::Waiting(on(&state.detail)),
            _ if !copy.up_to_date => Progress::Waiting(on("the machine is applying the change")),
            Health::Refused => Progress::Failed(format!("{node} refuses it: {}", state.detail)),
            _ if has_started && !needs_checks => Progress::Done,
            Health::Failed => Progress::Failed(on(&state.detail)),
            Health::Pending if cause == PULLING => {
                Progress::Waiting(on("its image is being checked or pulled"))
            }
            Health::Pending => Progress::Waiting(on(&state.detail)),
            Health::Ready => Progress::Done,
        }
    });
    let has_predecessor = unit.copies.values().any(|copy| copy.held && copy.role == Role::Outgoing);
    match each.max().unwrap_or(Progress::Done) {
        Progress::Done if needs_checks && has_predecessor => {
            waiting("the old copy runs until the unit and its followers have taken over")
        }
        other => other,
    }
}
