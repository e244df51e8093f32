//! Tracks the copies that hand over to another machine: after a failed pull, in an update with `StartFirst=true`, and
//! when replicas spread again.

use std::sync::Arc;

use super::Schedule;
use super::detail::{self, NO_IMAGE};
use super::messages::{Health, Report};
use super::overview::UnitView;
use super::rows::{Move, Placement, Role};

impl Move {
    /// The reason of a move that spreads replicas. The planner finds its moves in the log by it, so it must not change.
    pub const RESPREAD: &'static str = "it has more replicas of the service than another machine";

    pub fn is_respread(&self) -> bool {
        self.reason == Self::RESPREAD
    }
}

impl UnitView {
    /// The machine whose copy keeps serving while the replica spreads to another one. Such a move is not a problem.
    pub fn respreads_from(&self) -> Option<&String> {
        let from = &self.moves.last().filter(|entry| entry.is_respread())?.from;
        let copy = self.copies.get(from)?;
        (copy.role == Role::Outgoing && copy.state.health == Health::Ready).then_some(from)
    }
}

impl Report {
    /// The token, version and restart count of a copy that cannot start without its image. A failed pull for an
    /// update does not count, because the previous version still runs.
    pub fn blocked_start(&self, name: &str) -> Option<(u64, u64, u64)> {
        let state = self.units.get(name).filter(|_| !self.inventory.is_empty())?;
        let is_blocked = state.health == Health::Failed
            && detail::cause(&state.detail) == NO_IMAGE
            && ["", "inactive", "failed"].contains(&state.active.as_str());
        is_blocked.then_some((state.token, state.version, state.restarts))
    }

    pub(crate) fn has_new_blocked_start(&self, earlier: &Self) -> bool {
        self.units.keys().any(|name| {
            self.blocked_start(name).is_some_and(|start| earlier.blocked_start(name) != Some(start))
        })
    }
}

impl Schedule {
    /// Forgets the holds of the copies that end with the placement `next`. Otherwise a unit with `StartFirst=true`
    /// would count as outdated when it returns to such a machine.
    pub fn release_holds(&mut self, name: &str, next: Option<&Placement>) {
        if !self.units.get(name).is_some_and(|unit| unit.parsed.rules.start_first && !unit.held.is_empty()) {
            return;
        }
        let token = |placement: Option<&Placement>, node: &String| {
            placement?.slots.get(node).filter(|slot| slot.role != Role::Released).map(|slot| slot.token)
        };
        let stored = self.placements.get(name).map(Arc::as_ref);
        Arc::make_mut(&mut self.units[name])
            .held
            .retain(|node| token(next, node).is_some_and(|kept| token(stored, node) == Some(kept)));
    }
}
