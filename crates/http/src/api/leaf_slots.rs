//! Divides an agent's room for service certificates among the tokens that request them.

use std::collections::BTreeMap;

/// Maximum number of services for which one agent holds a certificate.
const LEAVES_MAX: usize = 4096;
/// A token with this many certificates gets no more while the agent is full.
const SHARE_MAX: usize = LEAVES_MAX / 2;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "An agent holds certificates for at most {LEAVES_MAX} services, and this token has requested at least \
     {SHARE_MAX} of them; use another agent"
)]
pub(super) struct Full;

/// A slot for each service.
#[derive(Default)]
pub(super) struct LeafSlots<T> {
    entries: BTreeMap<String, Entry<T>>,
    requests: u64,
}

struct Entry<T> {
    slot: T,
    /// The accessor id of the first token that requested the certificate.
    owner: String,
    last_request: u64,
}

impl<T: Clone + Default> LeafSlots<T> {
    /// Returns the service's slot. If room is needed, the slots that fail `is_in_use` are dropped first.
    pub(super) fn get(&mut self, service: &str, owner: &str, is_in_use: fn(&T) -> bool) -> Result<T, Full> {
        if self.entries.len() >= LEAVES_MAX && !self.entries.contains_key(service) {
            self.entries.retain(|_, entry| is_in_use(&entry.slot));
            if self.entries.len() >= LEAVES_MAX {
                self.evict_for(owner)?;
            }
        }
        let new = || Entry { slot: T::default(), owner: owner.to_owned(), last_request: 0 };
        let entry = self.entries.entry(service.to_owned()).or_insert_with(new);
        self.requests += 1;
        entry.last_request = self.requests;
        Ok(entry.slot.clone())
    }

    /// Drops the least recently used slot of the token that has the most. Its certificate stays valid.
    fn evict_for(&mut self, owner: &str) -> Result<(), Full> {
        let mut counts = BTreeMap::<&str, usize>::new();
        for entry in self.entries.values() {
            *counts.entry(&entry.owner).or_default() += 1;
        }
        if counts.get(owner).is_some_and(|count| *count >= SHARE_MAX) {
            return Err(Full);
        }
        let rank = |entry: &Entry<T>| (counts[entry.owner.as_str()], self.requests - entry.last_request);
        let service = self.entries.iter().max_by_key(|(_, entry)| rank(entry)).ok_or(Full)?.0.clone();
        self.entries.remove(&service);
        Ok(())
    }
}
