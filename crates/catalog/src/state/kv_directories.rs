//! The index of the last change in each directory of the KV store, so that a listing finds its blocking query
//! index without visiting every key under its prefix. A directory is a prefix that ends with a slash.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;

use super::Catalog;

/// Deeper directories are not indexed, which bounds the work of a write.
const DEPTH_MAX: usize = 8;
/// Longer directory names are not indexed, which bounds the memory of a key.
const NAME_BYTES_MAX: usize = 256;

/// The highest index of any entry or tombstone in each directory. Snapshots omit it, because it is derived data.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct KvDirectories(OrdMap<Arc<str>, u64>);

impl KvDirectories {
    /// Records that `key` was written or deleted.
    pub(super) fn touch(&mut self, key: &str, index: u64) {
        for directory in directories_of(key) {
            match self.0.get_mut(directory) {
                Some(last) => *last = index,
                None => _ = self.0.insert(directory.into(), index),
            }
        }
    }

    pub(super) fn last_change(&self, directory: &str) -> Option<u64> {
        self.0.get(directory).copied()
    }
}

/// The indexed directories that contain `key`, outermost first.
pub(super) fn directories_of(key: &str) -> impl Iterator<Item = &str> {
    let start = &key[..key.floor_char_boundary(NAME_BYTES_MAX)];
    start.match_indices('/').take(DEPTH_MAX).map(|(at, _)| &start[..=at])
}

impl Catalog {
    /// Rebuilds the index of directories from the entries and tombstones.
    pub(super) fn index_kv_directories(&mut self) {
        let written = self.kv.iter().map(|(key, entry)| (key, entry.modify_index));
        let mut directories: BTreeMap<&str, u64> = BTreeMap::new();
        for (key, index) in written.chain(self.tombstones.iter().map(|(key, index)| (key, *index))) {
            for directory in directories_of(key) {
                let last = directories.entry(directory).or_default();
                *last = index.max(*last);
            }
        }
        self.kv_directories = KvDirectories(directories.into_iter().collect());
    }
}
