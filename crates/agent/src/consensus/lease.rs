//! How long this server knows that no other one can lead, so that default reads need not ask raft one by one.
//!
//! A server refuses its vote to others for [`ELECTION_MAX`] after it heard from the leader. Raft confirms that a majority
//! heard from this leader less than [`AGE_MAX`] ago, so for [`KNOWN`] after that question no other server can be elected.
//! Only this server can change that: by its own vote for another one, and by handing over the lead. Both pause the lease.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::timing::ELECTION_MAX;

/// How long a confirmation counts. One question in this time costs nothing, and it leaves room for lost heartbeats.
const KNOWN: Duration = Duration::from_millis(100);
/// How old the last answers of a majority may be when raft confirms that this server leads.
pub(super) const AGE_MAX: Duration = ELECTION_MAX.saturating_sub(KNOWN);

/// What this server knows of its lead.
#[derive(Default)]
pub(super) struct Lease(Mutex<State>);

#[derive(Default)]
struct State {
    until: Option<Instant>,
    /// Pauses that have not ended.
    paused: usize,
    /// Counts the beginnings and ends of pauses.
    turns: u64,
}

/// When raft was asked for a confirmation.
#[derive(Debug, Clone, Copy)]
pub(super) struct Asked {
    at: Instant,
    turn: u64,
}

/// Until it is dropped, and for confirmations that were asked for before that, there is no lease.
pub(super) struct Pause<'a>(&'a Lease);

impl Lease {
    /// To be called before raft is asked.
    pub(super) fn asked(&self) -> Asked {
        Asked { at: Instant::now(), turn: self.0.lock().turns }
    }

    /// Raft has confirmed that this server leads.
    pub(super) fn confirm(&self, asked: Asked) {
        let mut state = self.0.lock();
        if state.paused == 0 && state.turns == asked.turn {
            state.until = Some(asked.at + KNOWN);
        }
    }

    /// Whether no other server can lead now.
    pub(super) fn holds(&self) -> bool {
        let until = self.0.lock().until;
        until.is_some_and(|until| Instant::now() < until)
    }

    /// Whether a read has had the lease confirmed within about this time.
    pub(super) fn was_used_within(&self, time: Duration) -> bool {
        let until = self.0.lock().until;
        until.is_some_and(|until| Instant::now() < until + time)
    }

    /// Ends the lease, because this server is about to allow that another one leads.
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
    use super::{KNOWN, Lease};

    #[tokio::test(start_paused = true)]
    async fn a_confirmation_counts_from_the_question_and_for_a_short_time() {
        let lease = Lease::default();
        assert!(!lease.holds());
        let asked = lease.asked();
        tokio::time::advance(KNOWN / 2).await;
        lease.confirm(asked);
        assert!(lease.holds());
        tokio::time::advance(KNOWN / 2).await;
        assert!(!lease.holds());
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_ends_the_lease_and_what_was_asked_before_its_end_does_not_count() {
        let lease = Lease::default();
        let before = lease.asked();
        lease.confirm(before);
        let pause = lease.pause();
        assert!(!lease.holds());
        let meanwhile = lease.asked();
        lease.confirm(before);
        lease.confirm(meanwhile);
        assert!(!lease.holds());
        drop(pause);
        lease.confirm(before);
        lease.confirm(meanwhile);
        assert!(!lease.holds());
        lease.confirm(lease.asked());
        assert!(lease.holds());
    }
}
