//! The KV store: conditional writes, locks, and deletes with tombstones.

use std::sync::Arc;

use bytes::Bytes;
#[cfg(any(test, feature = "testing"))]
use histories::mutants::{self, Mutant};
use serde::{Deserialize, Serialize};

use super::Catalog;
use super::change::Changes;
use super::command::CatalogError;
use super::tables::sessions::Sessions;

/// One key with its value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvEntry {
    pub key: String,
    pub value: Bytes,
    /// An opaque number for use by clients.
    pub flags: u64,
    /// The session that holds the key's lock.
    pub session: Option<String>,
    /// The number of lock acquisitions since the last non-locking write.
    pub lock_index: u64,
    /// Raft index of its creation.
    pub create_index: u64,
    /// Raft index of its last change.
    pub modify_index: u64,
}

/// The condition of a write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    /// The key is always written.
    None,
    /// The key is written only if this is its `ModifyIndex`; 0 means that the key must not exist.
    ModifyIndex(u64),
    /// Acquires the key's lock for this session. Also succeeds if the session already holds it.
    Acquire(String),
    /// Releases the key's lock, which this session must hold.
    Release(String),
}

impl Condition {
    /// Whether the write acquires or releases a lock.
    pub fn is_lock(&self) -> bool {
        matches!(self, Self::Acquire(_) | Self::Release(_))
    }
}

/// `PUT /v1/kv/KEY` as a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvWrite {
    pub key: String,
    pub value: Bytes,
    /// An opaque number for use by clients.
    pub flags: u64,
    pub condition: Condition,
}

/// `DELETE /v1/kv/KEY` as a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvDelete {
    /// The key or prefix.
    pub key: String,
    /// Whether all keys that start with `key` are deleted.
    pub recurse: bool,
    /// If set, the key is deleted only if this is its `ModifyIndex`. Deleting a missing key always succeeds.
    pub modify_index: Option<u64>,
}

/// A KV read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KvQuery {
    /// One key.
    Get {
        /// The key.
        key: String,
    },
    /// All entries whose key starts with `prefix`.
    List {
        /// The prefix, empty for all.
        prefix: String,
    },
    /// The keys that start with `prefix`, each truncated after the first `separator` that follows the prefix.
    Keys {
        /// The prefix, empty for all.
        prefix: String,
        /// If empty, keys are not truncated.
        separator: String,
    },
}

/// The result of a KV read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KvRows {
    /// Entries, sorted by key.
    Entries(Vec<Arc<KvEntry>>),
    /// Keys, sorted and without duplicates.
    Keys(Vec<String>),
}

impl KvRows {
    /// Whether nothing was found.
    pub fn is_empty(&self) -> bool {
        match self {
            Self::Entries(entries) => entries.is_empty(),
            Self::Keys(keys) => keys.is_empty(),
        }
    }
}

/// Rows, and the index that a blocking query waits on. As in Consul, each key and each prefix has its own index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvAnswer {
    /// The blocking query index; never 0.
    pub index: u64,
    /// The matching rows.
    pub rows: KvRows,
}

impl Catalog {
    pub(super) fn kv_write(&mut self, write: &KvWrite, changes: &mut Changes) -> Result<bool, CatalogError> {
        let index = self.index;
        let found =
            self.kv.get_key_value(write.key.as_str()).map(|(key, entry)| (key.clone(), entry.clone()));
        let old = found.as_ref().map(|(_, entry)| entry);
        let Some((session, lock_index)) = self.lock_after(write, old.map(Arc::as_ref))? else {
            return Ok(false);
        };
        let mut entry = KvEntry {
            key: write.key.clone(),
            value: write.value.clone(),
            flags: write.flags,
            session,
            lock_index,
            create_index: old.map_or(index, |old| old.create_index),
            modify_index: old.map_or(index, |old| old.modify_index),
        };
        if old.is_some_and(|old| **old == entry) {
            return Ok(true);
        }
        entry.modify_index = index;
        let (key, holder) = match found {
            Some((key, old)) => (key, old.session.clone()),
            None => (Arc::from(write.key.as_str()), None),
        };
        if holder != entry.session {
            self.sessions_mut().lock_moved(&key, holder.as_deref(), entry.session.as_deref());
        }
        self.put_entry(key, entry, changes);
        Ok(true)
    }

    /// The holder and `LockIndex` of a key after a write; `None` if the write's condition does not hold. As in Consul, a
    /// write without a lock keeps the holder and sets `LockIndex` to 0.
    fn lock_after(
        &self,
        write: &KvWrite,
        old: Option<&KvEntry>,
    ) -> Result<Option<(Option<String>, u64)>, CatalogError> {
        let holder = old.and_then(|old| old.session.clone());
        let times = old.map_or(0, |old| old.lock_index);
        Ok(match &write.condition {
            Condition::None => Some((holder, 0)),
            Condition::ModifyIndex(wanted) => {
                (old.map_or(0, |old| old.modify_index) == *wanted).then_some((holder, 0))
            }
            Condition::Acquire(session) => {
                let sessions = self.table::<Sessions>();
                let session = sessions.existing(session)?;
                #[cfg(any(test, feature = "testing"))]
                let holder = holder.filter(|_| !mutants::is(Mutant::HolderIgnored));
                match holder {
                    Some(holder) => (holder == session).then_some((Some(session), times)),
                    None => (!sessions.is_delayed(&write.key)).then_some((Some(session), times + 1)),
                }
            }
            // As in Consul, the id is not validated: a session that does not hold the lock simply fails to
            // release it.
            Condition::Release(session) => {
                (holder == Some(session.to_ascii_lowercase())).then_some((None, times))
            }
        })
    }

    fn put_entry(&mut self, key: Arc<str>, entry: KvEntry, changes: &mut Changes) {
        self.kv.insert(key.clone(), Arc::new(entry));
        self.kv_directories.touch(&key, self.index);
        self.indexes.kv = self.index;
        changes.keys.insert(key);
    }

    /// Clears the lock of a key whose session has ended.
    pub(super) fn release_key(&mut self, key: &Arc<str>, changes: &mut Changes) {
        let Some(old) = self.kv.get(key) else { return };
        let entry = KvEntry { session: None, modify_index: self.index, ..KvEntry::clone(old) };
        self.put_entry(key.clone(), entry, changes);
    }

    pub(super) fn kv_delete(&mut self, delete: &KvDelete, changes: &mut Changes) -> bool {
        if delete.recurse {
            for key in self.keys_under(&delete.key) {
                self.remove_key(&key, changes);
            }
            return true;
        }
        let Some((key, entry)) = self.kv.get_key_value(delete.key.as_str()) else { return true };
        if delete.modify_index.is_some_and(|wanted| wanted != entry.modify_index) {
            return false;
        }
        let key = key.clone();
        self.remove_key(&key, changes);
        true
    }

    pub(super) fn remove_key(&mut self, key: &Arc<str>, changes: &mut Changes) {
        let Some(old) = self.kv.remove(key) else { return };
        if let Some(holder) = &old.session {
            self.sessions_mut().lock_moved(key, Some(holder), None);
        }
        self.tombstones.insert(key.clone(), self.index);
        self.kv_directories.touch(key, self.index);
        self.indexes.tombstones = self.index;
        changes.keys.insert(key.clone());
    }

    pub(super) fn kv_reap(&mut self, before: u64) {
        self.tombstones =
            std::mem::take(&mut self.tombstones).into_iter().filter(|(_, at)| *at >= before).collect();
        self.index_kv_directories();
    }

    fn keys_under(&self, prefix: &str) -> Vec<Arc<str>> {
        self.kv_range(prefix).map(|(key, _)| key.clone()).collect()
    }

    pub(super) fn kv_range<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a Arc<KvEntry>)> {
        self.kv.range(Arc::from(prefix)..).take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// The number of tombstones: deleted keys that still contribute to the index of their prefixes.
    pub fn tombstone_count(&self) -> usize {
        self.tombstones.len()
    }

    /// Number of keys.
    pub fn kv_count(&self) -> usize {
        self.kv.len()
    }
}
