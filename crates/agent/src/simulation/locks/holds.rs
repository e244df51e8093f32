//! Records when each user may rely on a lock, and checks mutual exclusion.

use std::collections::BTreeMap;
use std::sync::Arc;

use corediscover_base::names::ClusterId;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The period during which a user may rely on holding a lock or a semaphore slot.
#[derive(Debug, Clone)]
pub(super) struct Hold {
    pub(super) session: String,
    pub(super) cluster: ClusterId,
    pub(super) from: Instant,
    pub(super) until: Instant,
    /// The key's `LockIndex`, which distinguishes this holder from earlier ones. `None` for semaphores, or if
    /// it could not be read.
    pub(super) lock_index: Option<u64>,
}

/// All holds of a simulation run, by session.
#[derive(Clone, Default)]
pub(super) struct Holds(Arc<Mutex<BTreeMap<String, Hold>>>);

impl Holds {
    /// Records a hold, or updates its end time.
    pub(super) fn note(&self, hold: &Hold) {
        if hold.from <= hold.until {
            self.0.lock().insert(hold.session.clone(), hold.clone());
        }
    }

    /// Checks that there were never more than `places` holders, and that each lock holder has a greater
    /// `LockIndex` than earlier ones. Only holds in the same cluster are compared, because a successor
    /// cluster lacks data that only the lost servers had.
    pub(super) fn check(&self, places: usize) {
        let mut holds: Vec<Hold> = self.0.lock().values().cloned().collect();
        holds.sort_by_key(|hold| hold.from);
        for (position, hold) in holds.iter().enumerate() {
            let earlier = || holds[..position].iter().filter(|other| other.cluster == hold.cluster);
            let still: Vec<&Hold> = earlier().filter(|other| other.until > hold.from).collect();
            assert!(still.len() < places, "more than {places} hold the same lock: {hold:?} and {still:?}");
            let last = earlier().filter_map(|other| other.lock_index).max();
            let grows = hold.lock_index.is_none_or(|own| last.is_none_or(|last| last < own));
            assert!(grows, "an earlier holder had the LockIndex {last:?}: {hold:?}");
        }
    }
}
