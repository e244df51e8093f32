//! Keeps this server from starting elections, for as long as any part of it has a reason. It still votes for others.

use std::sync::Arc;

use parking_lot::Mutex;

use super::types::Raft;

/// The only user of openraft's switch for elections.
#[derive(Clone)]
pub(super) struct Candidacy {
    raft: Raft,
    pauses: Arc<Mutex<usize>>,
}

/// A guard that suspends this server's elections.
#[must_use]
pub(super) struct Pause(Candidacy);

impl Candidacy {
    pub(super) fn new(raft: Raft) -> Self {
        Self { raft, pauses: Arc::default() }
    }

    pub(super) fn pause(&self) -> Pause {
        let mut pauses = self.pauses.lock();
        *pauses += 1;
        self.raft.runtime_config().elect(false);
        Pause(self.clone())
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        let mut pauses = self.0.pauses.lock();
        *pauses -= 1;
        self.0.raft.runtime_config().elect(*pauses == 0);
    }
}
