//! The volumes and directories of a simulated machine. All paths are on a second disk, which can be unmounted.

use std::collections::BTreeMap;

use corediscover_scheduler::model::guard::{Disk, Found, Stamp};
use corediscover_scheduler::model::unit_data::Store;

#[derive(Debug, Clone, Default)]
pub(super) struct DataCopy {
    /// The number of the last write, among all writes in the cluster; 0 if the copy is empty.
    pub last_write: u64,
    pub stamp: Option<Stamp>,
    /// The id of the backup from which the copy was restored.
    pub backup: Option<String>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct MemoryDisk {
    /// The copies that are visible now.
    pub copies: BTreeMap<Store, DataCopy>,
    /// The paths on the second disk, while it is not mounted.
    unmounted: Option<BTreeMap<Store, DataCopy>>,
    /// Makes the ids of stamps unique in the cluster.
    pub id_prefix: String,
    ids: u64,
}

impl MemoryDisk {
    fn take_paths(&mut self) -> BTreeMap<Store, DataCopy> {
        self.copies.extract_if(.., |store, _| matches!(store, Store::Path(_))).collect()
    }

    pub(super) fn is_mounted(&self) -> bool {
        self.unmounted.is_none()
    }

    /// Mounting the disk hides whatever was written below its mount point.
    pub(super) fn set_mounted(&mut self, is_mounted: bool) {
        if is_mounted != self.is_mounted() {
            let hidden = self.take_paths();
            match self.unmounted.take() {
                Some(mut paths) => self.copies.append(&mut paths),
                None => self.unmounted = Some(hidden),
            }
        }
    }
}

impl Disk for MemoryDisk {
    fn find(&self, store: &Store) -> anyhow::Result<Option<Found>> {
        let (copy, is_volume) = (self.copies.get(store), matches!(store, Store::Volume { .. }));
        Ok(Some(Found {
            exists: copy.is_some(),
            has_content: copy.is_some_and(|copy| copy.last_write > 0),
            stamp: copy.and_then(|copy| copy.stamp.clone()),
            mount_point: "/".to_owned(),
            unmounted: (!is_volume && !self.is_mounted()).then(|| "/mnt/disk".to_owned()),
            is_prunable: is_volume,
        }))
    }

    fn stamp(&mut self, store: &Store, stamp: &Stamp) -> anyhow::Result<bool> {
        self.copies.get_mut(store).unwrap().stamp = Some(stamp.clone());
        Ok(true)
    }

    fn new_id(&mut self) -> String {
        self.ids += 1;
        format!("{}-{}", self.id_prefix, self.ids)
    }
}
