//! The deadlines of local checks: TTLs, deferred outputs, and the removal of services that stay critical.

use std::time::Duration;

use corediscover_catalog::health::Ttl;
use corediscover_catalog::state::Status;

use super::state::State;
use super::store::{CheckOrigin, StateRecord};

/// Result of processing the deadlines.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct TickOutcome {
    /// The catalog needs an update.
    pub(super) changed: bool,
    /// The next deadline.
    pub(super) next: Option<Duration>,
}

impl State {
    /// Makes sure that [`State::tick`] does not miss the deadlines of a check that has changed.
    pub(super) fn note_deadlines(&mut self, check_id: &str) {
        let Some(check) = self.checks.get(check_id) else { return };
        let expires = check.ttl.as_ref().and_then(Ttl::expires);
        self.next_deadline = [self.next_deadline, expires, check.output_due].into_iter().flatten().min();
    }

    /// Expires TTL checks, and marks deferred outputs that are due for synchronisation.
    pub(super) fn tick(&mut self, now: Duration) -> TickOutcome {
        if self.next_deadline.is_none_or(|next| now < next) {
            return TickOutcome { changed: false, next: self.next_deadline };
        }
        let mut expired = Vec::new();
        let mut due = TickOutcome::default();
        let mut next = |at: Duration| due.next = Some(due.next.map_or(at, |next| next.min(at)));
        for (id, check) in &mut self.checks {
            if let Some(ttl) = &mut check.ttl {
                if let Some(output) = ttl.expire(now) {
                    expired.push((id.clone(), output));
                } else if let Some(at) = ttl.expires() {
                    next(at);
                }
            }
            match check.output_due {
                Some(at) if at <= now => {
                    check.output_due = None;
                    self.unsaved = true;
                    self.dirty.checks.insert(id.clone());
                    due.changed = true;
                }
                Some(at) => next(at),
                None => {}
            }
        }
        self.next_deadline = due.next;
        for (id, output) in expired {
            tracing::warn!("check {id} missed its TTL and is now critical");
            self.update(&id, Status::Critical, output, Duration::ZERO, now);
            due.changed = true;
        }
        due
    }

    /// Services that have been critical for longer than a check's `DeregisterCriticalServiceAfter`, each with
    /// that check.
    pub(super) fn overdue_services(&self, now: Duration) -> Vec<(String, String)> {
        self.checks
            .keys()
            .filter_map(|id| Some((self.overdue_service(id, now)?.to_owned(), id.clone())))
            .collect()
    }

    /// The service that is overdue because of this check.
    pub(super) fn overdue_service(&self, check_id: &str, now: Duration) -> Option<&str> {
        let check = self.checks.get(check_id)?;
        let limit = check.definition()?.deregister_critical_service_after?;
        let row = self.owned.checks.get(check_id).filter(|row| !row.is_node_level())?;
        (now.saturating_sub(check.critical_since?) > limit).then_some(&row.service_id)
    }

    /// The states of all registered checks, for saving. `unix_now` is in milliseconds since the Unix epoch.
    pub(super) fn states(&self, now: Duration, unix_now: u64) -> Vec<StateRecord> {
        let registered =
            self.checks.iter().filter(|(_, check)| matches!(check.origin, CheckOrigin::Registered(_)));
        registered
            .filter_map(|(id, check)| {
                let row = self.owned.checks.get(id)?;
                let left = check
                    .ttl
                    .as_ref()
                    .map(|ttl| ttl.expires().map_or(Duration::ZERO, |at| at.saturating_sub(now)));
                Some(StateRecord {
                    check_id: id.clone(),
                    status: row.status,
                    output: row.output.clone(),
                    expires: left.map(|left| {
                        unix_now.saturating_add(u64::try_from(left.as_millis()).unwrap_or(u64::MAX))
                    }),
                })
            })
            .collect()
    }
}
