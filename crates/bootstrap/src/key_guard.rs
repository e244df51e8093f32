//! Keeps the key of a secured cluster out of a store that anybody can read.
//!
//! Whoever has the cluster key can become a server, so ACLs would not protect such a cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use corediscover_election::View;
use corediscover_host::hint::fault;
use parking_lot::Mutex;

use super::claims::ClaimStore;
use super::runner::AgentRunner;

/// Decides whether the store may hold the cluster key.
pub(super) struct KeyGuard {
    runner: Arc<dyn AgentRunner>,
    /// Whether the store requires credentials; `None` until that has been tested on the current connection.
    is_private: Mutex<Option<bool>>,
    /// Whether a key was seen in the store since the last warning.
    has_seen_key: AtomicBool,
}

impl KeyGuard {
    pub(super) fn new(runner: Arc<dyn AgentRunner>) -> Self {
        Self { runner, is_private: Mutex::new(None), has_seen_key: AtomicBool::new(false) }
    }

    pub(super) fn withholds_keys(&self) -> bool {
        self.runner.is_secure() && *self.is_private.lock() != Some(true)
    }

    /// Makes the next [`Self::check`] test the store again, because it may have restarted with other settings.
    pub(super) fn reset(&self) {
        *self.is_private.lock() = None;
    }

    /// Tests the store before this machine acts on `view`.
    ///
    /// # Errors
    /// If the store does not respond, or the agent needs a key that the store cannot safely provide.
    pub(super) async fn check(&self, store: &dyn ClaimStore, view: &View) -> anyhow::Result<()> {
        let has_key = view.certificate.as_ref().map(|(certificate, _)| certificate.key_ring.is_some());
        self.has_seen_key.fetch_or(has_key == Some(true), Ordering::Relaxed);
        if !self.runner.is_secure() {
            return Ok(());
        }
        let tested = *self.is_private.lock();
        let is_private = match tested {
            Some(is_private) => is_private,
            None => store.requires_credentials().await?,
        };
        *self.is_private.lock() = Some(is_private);
        if self.runner.needs_key() && (!is_private || has_key == Some(false)) {
            let reason = if is_private {
                "holds none"
            } else {
                "can be read without credentials, so it must not hold one"
            };
            return Err(fault(
                format!("--secure needs a cluster key, and {} {reason}", store.describe()),
                "give all machines the same key with --encrypt-file: `corediscover keygen` prints one for a new \
                 cluster, and `sudo corediscover keyring --print` prints that of a running cluster",
            ));
        }
        if !is_private && self.has_seen_key.swap(false, Ordering::Relaxed) {
            tracing::warn!(
                "the cluster key was readable without credentials in {}. The leader of a secured cluster removes it, \
                 but it stays in etcd's history: rotate it with `corediscover keyring`, and give new machines the \
                 new key with `--secure --key-file FILE`",
                store.describe()
            );
        }
        Ok(())
    }
}
