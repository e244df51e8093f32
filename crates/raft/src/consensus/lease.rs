//! The leader lease, which lets default-mode reads skip a leadership check with Raft for each read.
//!
//! A server denies its vote to other candidates for [`ELECTION_MAX`] after it last heard from the leader.
//! Raft confirms that a majority heard from this leader less than [`AGE_MAX`] ago, so no other server can be
//! elected for [`CONFIRMATION_TTL`] after the confirmation was requested. Only this server can break that guarantee, by
//! voting for another server or by transferring leadership. Both pause the lease.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::timing::ELECTION_MAX;

/// How long a confirmation is valid. A longer time would mean fewer requests to Raft, but it is subtracted
/// from [`AGE_MAX`], which must stay long enough to tolerate a lost heartbeat.
const CONFIRMATION_TTL: Duration = Duration::from_millis(100);
/// Maximum age of a majority's last acknowledgements when Raft confirms this server's leadership.
pub(super) const AGE_MAX: Duration = ELECTION_MAX.saturating_sub(CONFIRMATION_TTL);

/// This server's leader lease.
#[derive(Default)]
pub(super) struct Lease(Mutex<State>);

#[derive(Default)]
struct State {
    until: Option<Instant>,
    /// Number of active pauses.
    paused: usize,
    /// Incremented whenever a pause starts or ends.
    turns: u64,
}

/// Records when a confirmation was requested from Raft.
#[derive(Debug, Clone, Copy)]
pub(super) struct LeaseRequest {
    at: Instant,
    turn: u64,
}

/// A guard that suspends the lease. Confirmations requested before the guard is dropped are ignored.
pub(super) struct Pause<'a>(&'a Lease);

impl Lease {
    /// Call this before requesting a confirmation from Raft.
    pub(super) fn request(&self) -> LeaseRequest {
        LeaseRequest { at: Instant::now(), turn: self.0.lock().turns }
    }

    /// Renews the lease after Raft has confirmed this server's leadership.
    pub(super) fn confirm(&self, request: LeaseRequest) {
        let mut state = self.0.lock();
        if state.paused == 0 && state.turns == request.turn {
            state.until = Some(request.at + CONFIRMATION_TTL);
        }
    }

    /// Whether the lease is valid, so that no other server can be the leader.
    pub(super) fn holds(&self) -> bool {
        let until = self.0.lock().until;
        until.is_some_and(|until| Instant::now() < until)
    }

    /// Whether a read renewed the lease within approximately the last `time`.
    pub(super) fn was_used_within(&self, time: Duration) -> bool {
        let until = self.0.lock().until;
        until.is_some_and(|until| Instant::now() < until + time)
    }

    /// Suspends the lease, because this server is about to let another server become the leader.
    pub(super) fn pause(&self) -> Pause<'_> {
        let mut state = self.0.lock();
        state.until = None;
        state.paused += 1;
        state.turns += 1;
        Pause(self)
    }
}

impl Drop for Pause<'_> {
    fn drop(&mut self) {
        let mut state = self.0.0.lock();
        state.paused -= 1;
        state.turns += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::{CONFIRMATION_TTL, Lease};

    #[tokio::test(start_paused = true)]
    async fn lease_is_measured_from_the_time_of_the_request() {
        let lease = Lease::default();
        assert!(!lease.holds());
        let request = lease.request();
        tokio::time::advance(CONFIRMATION_TTL / 2).await;
        lease.confirm(request);
        assert!(lease.holds());
        tokio::time::advance(CONFIRMATION_TTL / 2).await;
        assert!(!lease.holds());
    }

    #[tokio::test(start_paused = true)]
    async fn pause_revokes_the_lease_and_invalidates_earlier_requests() {
        let lease = Lease::default();
        let before = lease.request();
        lease.confirm(before);
        let pause = lease.pause();
        assert!(!lease.holds());
        let meanwhile = lease.request();
        lease.confirm(before);
        lease.confirm(meanwhile);
        assert!(!lease.holds());
        drop(pause);
        lease.confirm(before);
        lease.confirm(meanwhile);
        assert!(!lease.holds());
        lease.confirm(lease.request());
        assert!(lease.holds());
    }
}
