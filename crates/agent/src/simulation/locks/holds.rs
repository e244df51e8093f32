//! Who may rely on a lock, and how long.

use std::collections::BTreeMap;
use std::sync::Arc;

use corediscover_model::names::ClusterId;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The time during which a user may rely on a lock, or on a place in a semaphore.
#[derive(Debug, Clone)]
pub(super) struct Hold {
    pub(super) session: String,
    pub(super) cluster: ClusterId,
    pub(super) from: Instant,
    pub(super) until: Instant,
    /// The `LockIndex` of the key, by which others tell this holder from earlier ones; `None` if it could not be read,
    /// and for semaphores.
    pub(super) lock_index: Option<u64>,
}

/// All holds of a history, by session.
#[derive(Clone, Default)]
pub(super) struct Holds(Arc<Mutex<BTreeMap<String, Hold>>>);

impl Holds {
    /// Records a hold, or when it ends now.
    pub(super) fn note(&self, hold: &Hold) {
        if hold.from <= hold.until {
            self.0.lock().insert(hold.session.clone(), hold.clone());
        }
    }

    /// Checks that there were never more holders than `places`, and that each holder of a lock has a greater
    /// `LockIndex` than those before. A successor of a cluster knows nothing of what only lost servers had.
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
