//! Detects other registrators that use the same hostname and agent, such as one for a second engine on this machine.
//!
//! A service with our hostname and another owner ID is usually left over from an earlier engine, so the reconciler
//! removes it. If the service returns, its owner is still running, and that owner's services are left alone.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_registration::Registered;
use corediscover_registration::service::META_OWNER;

#[derive(Default)]
pub(super) struct Rivals {
    /// The owner ID of each removed service that was not ours, keyed by service ID.
    evicted: BTreeMap<String, String>,
    owners: BTreeSet<String>,
}

impl Rivals {
    /// The owner IDs of the registrators detected so far.
    pub(super) fn owners(&self) -> &BTreeSet<String> {
        &self.owners
    }

    /// Records that the service `id` was removed. `registered` is the state before the removal.
    pub(super) fn record_removal(&mut self, id: String, registered: &Registered, our_owner: &str) {
        if let Some(owner) = owner_of(registered, &id).filter(|owner| *owner != our_owner) {
            self.evicted.insert(id, owner.clone());
        }
    }

    /// Finds the owners that have registered a removed service again, and logs each once.
    pub(super) fn detect(&mut self, registered: &Registered, hostname: &str) {
        for (id, owner) in &self.evicted {
            if owner_of(registered, id) == Some(owner) && self.owners.insert(owner.clone()) {
                tracing::warn!(
                    "another registrator with the hostname {hostname} uses this agent, and has registered {id}; its \
                     services are left alone. Give one of the two a different --hostname"
                );
            }
        }
    }
}

fn owner_of<'a>(registered: &'a Registered, id: &str) -> Option<&'a String> {
    registered.services.get(id)?.meta.get(META_OWNER)
}
