//! The interface to a container engine, and an in-memory implementation for tests.
//!
//! An engine reports facts about containers and signals changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use corediscover_base::container::facts::Facts;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The identity of an engine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Identity {
    /// The engine's permanent id; empty if it has none.
    pub id: String,
    /// Host name of its machine.
    pub hostname: String,
}

/// A snapshot of the engine's containers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listing {
    /// The containers that were inspected successfully.
    pub containers: Vec<Facts>,
    /// Containers that could not be read, by short id, with the reasons. Their services must not be changed.
    pub unreadable: BTreeMap<String, String>,
    /// The error if the engine did not respond. In that case only systemd units are listed, and the services
    /// of containers must not be changed.
    pub unanswered: Option<String>,
}

/// A container engine, such as Docker or Podman.
#[async_trait]
pub trait Engine: Send + Sync {
    /// Reads the engine's identity.
    async fn identity(&self) -> anyhow::Result<Identity>;

    /// Lists all running and paused containers and, if `with_exited` is set, stopped ones too.
    ///
    /// The engine may cache data until an event invalidates it; with `resync` it reads everything again.
    async fn list(&self, with_exited: bool, resync: bool) -> anyhow::Result<Listing>;

    /// Notifies `wake_up` of every change. Returns when the event stream ends; calling it again resumes
    /// the stream.
    async fn follow(&self, wake_up: &Notify) -> anyhow::Result<()>;
}

/// An in-memory engine whose containers are set by tests.
#[derive(Default)]
pub struct FakeEngine {
    containers: Mutex<BTreeMap<String, Facts>>,
    changed: Arc<Notify>,
    is_down: Mutex<bool>,
}

impl FakeEngine {
    /// Adds or replaces a container.
    pub fn put(&self, facts: Facts) {
        self.containers.lock().insert(facts.id.clone(), facts);
        self.changed.notify_one();
    }

    /// Changes a container.
    pub fn change(&self, id: &str, change: impl FnOnce(&mut Facts)) {
        if let Some(facts) = self.containers.lock().get_mut(id) {
            change(facts);
        }
        self.changed.notify_one();
    }

    /// Removes a container.
    pub fn remove(&self, id: &str) {
        self.containers.lock().remove(id);
        self.changed.notify_one();
    }

    /// Sets whether every request fails, as during a restart of the engine.
    pub fn set_down(&self, is_down: bool) {
        *self.is_down.lock() = is_down;
        self.changed.notify_one();
    }

    fn ensure_available(&self) -> anyhow::Result<()> {
        anyhow::ensure!(!*self.is_down.lock(), "the engine is down");
        Ok(())
    }
}

#[async_trait]
impl Engine for FakeEngine {
    async fn identity(&self) -> anyhow::Result<Identity> {
        self.ensure_available()?;
        Ok(Identity { id: "twin".to_owned(), hostname: "vm".to_owned() })
    }

    async fn list(&self, with_exited: bool, _resync: bool) -> anyhow::Result<Listing> {
        self.ensure_available()?;
        let containers = self.containers.lock();
        let shown = containers.values().filter(|facts| with_exited || facts.state.offers_services());
        Ok(Listing { containers: shown.cloned().collect(), ..Listing::default() })
    }

    async fn follow(&self, wake_up: &Notify) -> anyhow::Result<()> {
        loop {
            self.ensure_available()?;
            self.changed.notified().await;
            wake_up.notify_one();
        }
    }
}
