//! The keys of the cluster, which gossip, RPC and the API share.

use std::sync::Arc;

use corediscover_model::key_ring::KeyRing;
use tokio::sync::watch;

/// What this agent has at a moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Keys {
    /// `None`: the cluster has no key, or this agent was not given it.
    pub ring: Option<Arc<KeyRing>>,
    /// Whether only machines with a key are served. False without a ring, and while the cluster moves to a key.
    pub demanded: bool,
}

/// The keys, and each change of them. Clones share both.
#[derive(Debug, Clone, Default)]
pub struct ClusterKeys {
    current: Arc<watch::Sender<Keys>>,
    /// The latest ring that was offered. It becomes the current one when it is saved.
    offered: Arc<watch::Sender<Option<Arc<KeyRing>>>>,
}

impl ClusterKeys {
    /// What holds now.
    pub fn current(&self) -> Keys {
        self.current.borrow().clone()
    }

    /// What holds now, and each change of it.
    pub fn changes(&self) -> watch::Receiver<Keys> {
        self.current.subscribe()
    }

    /// Replaces it. The keys on disk are not changed; see [`ClusterKeys::offer`].
    pub fn set(&self, keys: Keys) {
        self.current.send_if_modified(|current| {
            let changes = *current != keys;
            *current = keys;
            changes
        });
    }

    /// Takes a ring that an operator has changed, or that came from another machine or a store, if it is later than the
    /// one that this agent has. It is saved first; gossip then brings it to the other members.
    pub fn offer(&self, ring: KeyRing) {
        let current = self.current().ring;
        self.offered.send_if_modified(|offered| {
            let is_later = [offered.as_ref(), current.as_ref()]
                .into_iter()
                .flatten()
                .all(|known| ring.is_later_than(known));
            if is_later {
                *offered = Some(Arc::new(ring));
            }
            is_later
        });
    }

    /// For the part that saves the ring: the latest one that was offered.
    pub fn offers(&self) -> watch::Receiver<Option<Arc<KeyRing>>> {
        self.offered.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use corediscover_model::key_ring::{ClusterKey, KeyRing};

    use super::{ClusterKeys, Keys};

    #[test]
    fn a_change_is_told_once() {
        let keys = ClusterKeys::default();
        let mut changes = keys.changes();
        let ring = KeyRing::new(ClusterKey::new(&[1; 16]).unwrap());
        let new = Keys { ring: Some(Arc::new(ring)), demanded: true };
        keys.set(new.clone());
        assert!(changes.has_changed().unwrap());
        assert_eq!(*changes.borrow_and_update(), new);
        keys.set(new);
        assert!(!changes.has_changed().unwrap());
    }

    #[test]
    fn only_a_later_ring_is_taken() {
        let keys = ClusterKeys::default();
        let first = KeyRing::new(ClusterKey::new(&[1; 16]).unwrap());
        let mut second = first.clone();
        second.install(ClusterKey::new(&[2; 16]).unwrap()).unwrap();
        let offered = || keys.offers().borrow().as_deref().cloned();
        keys.set(Keys { ring: Some(Arc::new(first.clone())), demanded: true });
        keys.offer(first.clone());
        assert_eq!(offered(), None);
        keys.offer(second.clone());
        keys.offer(first);
        assert_eq!(offered(), Some(second));
    }
}
