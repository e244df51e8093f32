//! The cluster's encryption keys, shared by gossip, RPC and the HTTP API.

use std::sync::Arc;

use corediscover_base::key_ring::KeyRing;
use tokio::sync::watch;

/// This agent's current keyring and whether it is enforced.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Keys {
    /// `None`: the cluster has no key, or this agent was not given it.
    pub ring: Option<Arc<KeyRing>>,
    /// Whether peers must have a key. False without a keyring, and while the cluster migrates to encryption.
    pub demanded: bool,
}

/// A shared, watchable handle to the keys.
#[derive(Debug, Clone, Default)]
pub struct ClusterKeys {
    current: Arc<watch::Sender<Keys>>,
    /// The latest keyring that was offered. It becomes the current one once it is saved.
    offered: Arc<watch::Sender<Option<Arc<KeyRing>>>>,
}

impl ClusterKeys {
    pub fn current(&self) -> Keys {
        self.current.borrow().clone()
    }

    /// Watches the keys.
    pub fn changes(&self) -> watch::Receiver<Keys> {
        self.current.subscribe()
    }

    /// Replaces the keys in memory only; see [`ClusterKeys::offer`].
    pub fn set(&self, keys: Keys) {
        self.current.send_if_modified(|current| {
            let changes = *current != keys;
            *current = keys;
            changes
        });
    }

    /// Adopts a keyring from an operator, another machine or a store, if it is newer than this agent's. The
    /// keyring is saved first; gossip then spreads it to the other members.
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

    /// Watches the latest offered keyring, for the task that saves it.
    pub fn offers(&self) -> watch::Receiver<Option<Arc<KeyRing>>> {
        self.offered.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use corediscover_base::cluster_key::ClusterKey;
    use corediscover_base::key_ring::KeyRing;

    use super::{ClusterKeys, Keys};

    #[test]
    fn watchers_are_notified_once_per_change() {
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
    fn only_a_newer_keyring_is_accepted() {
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
