//! Registries backed by a key-value store, with one key per service.
//!
//! An entry records only the service's name, id, address and port. This process keeps the remaining fields in
//! memory for the entries that it wrote. For other entries, `model::registration::Ownership` decides by id
//! and address whether they belong to this registrator. Losing the in-memory state is harmless, because every
//! service is written once after startup.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use corediscover_registration::{Command, Layout, Registered, RegisteredService, Service};
use parking_lot::Mutex;

use super::one_line;
use super::registry::{CommandError, Registry};

/// A key-value store that all machines share.
#[async_trait]
pub trait KeyStore: Send + Sync {
    /// Checks that the store is reachable; returns a line about it for the log.
    async fn ping(&self) -> anyhow::Result<String>;

    /// See [`Registry::machine_address`].
    async fn machine_address(&self) -> anyhow::Result<Option<String>> {
        Ok(None)
    }

    /// See [`Registry::token_replacements`].
    fn token_replacements(&self) -> u64 {
        0
    }

    /// Lists the entries whose key starts with `root`, which ends with a slash.
    async fn below(&self, root: &str) -> anyhow::Result<Vec<(String, String)>>;

    /// Writes a key.
    async fn put(&self, key: &str, value: &str) -> anyhow::Result<()>;

    /// Removes a key, if it exists.
    async fn delete(&self, key: &str) -> anyhow::Result<()>;

    /// Refreshes the TTL of the keys that this process has written.
    async fn renew(&self, _pairs: &[(String, String)]) -> anyhow::Result<()> {
        Ok(())
    }
}

/// A registry backed by a key-value store.
pub struct KeyRegistry {
    store: Arc<dyn KeyStore>,
    layout: Layout,
    memory: Mutex<EntryCache>,
}

#[derive(Default)]
struct EntryCache {
    /// The entries that this process has written, by service id. A service can have several, because after a
    /// write that got no response the store may hold either the old or the new value.
    written: BTreeMap<String, Vec<Written>>,
    /// The keys of each service id at the last read. There are several if the service was renamed.
    seen: BTreeMap<String, StoredService>,
}

struct Written {
    key: String,
    value: String,
    service: RegisteredService,
}

struct StoredService {
    keys: Vec<String>,
    service: RegisteredService,
}

impl EntryCache {
    /// Records the store's entries and returns the services that they describe.
    fn read(&mut self, layout: &Layout, pairs: Vec<(String, String)>) -> BTreeMap<String, RegisteredService> {
        self.seen.clear();
        for (key, value) in pairs {
            let Some((id, mut service)) = layout.read(&key, &value) else { continue };
            let mut is_written = false;
            for written in self.written.get(&id).into_iter().flatten().filter(|written| written.key == key) {
                is_written = true;
                if written.value == value {
                    service = written.service.clone();
                }
            }
            match self.seen.get_mut(&id) {
                None => {
                    self.seen.insert(id, StoredService { keys: vec![key], service });
                }
                // Another machine may use the same id for a service with another name.
                Some(seen) if seen.service.address != service.address => {
                    if is_written {
                        *seen = StoredService { keys: vec![key], service };
                    }
                }
                Some(seen) => {
                    seen.keys.push(key);
                    if is_written {
                        seen.service = service;
                    }
                }
            }
        }
        self.seen.iter().map(|(id, seen)| (id.clone(), seen.service.clone())).collect()
    }

    /// Returns the obsolete keys of a service that is now stored at `key`.
    fn left_behind(&self, service: &Service, key: &str) -> Vec<String> {
        let seen = self.seen.get(&service.id).filter(|seen| seen.service.address == service.address);
        let keys = seen.into_iter().flat_map(|seen| &seen.keys);
        keys.filter(|old| *old != key).cloned().collect()
    }
}

impl KeyRegistry {
    /// Creates the registry for the keys of `layout` in `store`.
    pub fn new(store: Arc<dyn KeyStore>, layout: Layout) -> Self {
        Self { store, layout, memory: Mutex::default() }
    }

    async fn register(&self, service: &Service) -> anyhow::Result<()> {
        let (key, value) = self.layout.pair(service);
        let is_this = |written: &Written| written.key == key && written.value == value;
        let Service { id, name, tags, port, address, meta, .. } = service.clone();
        let registered = RegisteredService { name, tags, address, port, meta };
        let written = Written { key: key.clone(), value: value.clone(), service: registered };
        {
            let mut memory = self.memory.lock();
            let all = memory.written.entry(id.clone()).or_default();
            all.retain(|written| !is_this(written));
            all.push(written);
        }
        self.store.put(&key, &value).await?;
        let mut left_behind = self.memory.lock().left_behind(service, &key);
        // Release 0.2 would have overwritten this key, so it is obsolete even if it has another address.
        let legacy = self.layout.legacy_key(service);
        if legacy != key && !left_behind.contains(&legacy) {
            left_behind.push(legacy);
        }
        for old in left_behind {
            self.store.delete(&old).await?;
        }
        if let Some(all) = self.memory.lock().written.get_mut(&id) {
            all.retain(is_this);
        }
        Ok(())
    }

    async fn deregister(&self, id: &str) -> anyhow::Result<()> {
        let keys = self.memory.lock().seen.get(id).map(|seen| seen.keys.clone());
        for key in keys.unwrap_or_default() {
            self.store.delete(&key).await?;
        }
        self.memory.lock().written.remove(id);
        Ok(())
    }
}

#[async_trait]
impl Registry for KeyRegistry {
    async fn ping(&self) -> anyhow::Result<String> {
        self.store.ping().await
    }

    async fn machine_address(&self) -> anyhow::Result<Option<String>> {
        self.store.machine_address().await
    }

    fn token_replacements(&self) -> u64 {
        self.store.token_replacements()
    }

    async fn registered(&self) -> anyhow::Result<Registered> {
        let mut pairs = self.store.below(self.layout.root()).await?;
        if let Some(root) = self.layout.legacy_root() {
            pairs.extend(self.store.below(root).await?);
        }
        let services = self.memory.lock().read(&self.layout, pairs);
        Ok(Registered { services, checks: BTreeMap::new() })
    }

    async fn carry_out(&self, command: &Command) -> Result<(), CommandError> {
        let done = match command {
            Command::Register(wanted) => self.register(&wanted.service).await,
            Command::Deregister { id, .. } => self.deregister(id).await,
            // These commands concern checks, which a key-value store does not have.
            Command::UpdateCheck { .. }
            | Command::RemoveCheck { .. }
            | Command::Pause { .. }
            | Command::Resume { .. } => Ok(()),
        };
        done.map_err(|error| CommandError::Failed(one_line(&error)))
    }

    fn has_checks(&self) -> bool {
        false
    }

    async fn renew(&self) -> anyhow::Result<()> {
        let written: Vec<(String, String)> = {
            let memory = self.memory.lock();
            memory.written.values().flatten().map(|one| (one.key.clone(), one.value.clone())).collect()
        };
        self.store.renew(&written).await
    }
}
