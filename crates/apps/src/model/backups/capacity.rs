//! Decides whether the machines can take the first backups of some data.

use std::collections::BTreeMap;

use corediscover_base::size;
use corediscover_catalog::volume_backups::HOLDERS;
use corediscover_scheduler::model::unit_data::Store;
use corediscover_volumes::model::space::Space;
use corediscover_volumes::model::{FILES_MAX, INSTALL_RESTIC};

use super::{Refusal, refuse};
use crate::model::enumerate;

const OPT_OUT: &str = "To run a service without backups, give it `x-backup: false`";

/// The facts about one machine.
#[derive(Debug, Clone)]
pub struct BackupFacts {
    /// Whether it has a version of restic that is recent enough.
    pub has_restic: bool,
    /// The disk of its repositories.
    pub disk: Space,
    pub stores: BTreeMap<Store, StoreSize>,
}

#[derive(Debug, Clone, Copy)]
pub struct StoreSize {
    /// The count stops above [`FILES_MAX`].
    pub files: u64,
    pub bytes: u64,
    pub disk: Space,
    /// Whether its staged copy shares the blocks of the original.
    pub has_reflinks: bool,
}

/// Data that has had no backups so far.
#[derive(Debug, Clone)]
pub struct NewData {
    pub node: String,
    pub store: Store,
    pub has_dump: bool,
}

pub struct Outlook<'a> {
    pub data: &'a [NewData],
    /// The connected machines, by node name.
    pub machines: BTreeMap<String, BackupFacts>,
    pub has_bucket: bool,
}

impl Outlook<'_> {
    fn size(&self, data: &NewData) -> Option<StoreSize> {
        self.machines.get(&data.node)?.stores.get(&data.store).copied()
    }

    pub fn has_content(&self, data: &NewData) -> bool {
        self.size(data).is_some_and(|size| size.bytes > 0 && size.files > 1)
    }

    /// The space that the staged copies need on the data's machines.
    fn staged_bytes(&self, is_wanted: impl Fn(&NewData, StoreSize) -> bool) -> u64 {
        let sizes = self.data.iter().filter_map(|data| self.size(data).filter(|size| is_wanted(data, *size)));
        sizes.filter(|size| !size.has_reflinks).map(|size| size.bytes).sum()
    }

    /// Returns the notes for the plan.
    pub fn check(&self) -> Result<Vec<String>, Refusal> {
        self.data.iter().try_for_each(|data| self.check_one(data))?;
        let lacking: Vec<&String> =
            self.machines.iter().filter(|(_, one)| !one.has_restic).map(|(node, _)| node).collect();
        let mut notes = Vec::from_iter((!lacking.is_empty()).then(|| {
            format!(
                "warning: restic 0.14 or later is not installed on {}, so no backup is taken or kept there\nhint: {INSTALL_RESTIC}",
                enumerate(lacking.iter())
            )
        }));
        let places = match (self.machines.len() - lacking.len()).saturating_sub(1).min(HOLDERS) {
            0 => "the same machine",
            1 => "another machine",
            _ => "two other machines",
        };
        let bucket = if self.has_bucket { " and to the bucket" } else { "" };
        let bytes: u64 = self.data.iter().filter_map(|data| self.size(data)).map(|size| size.bytes).sum();
        let space = if self.data.iter().any(|data| self.has_content(data)) {
            let [bytes, staged] = [bytes, self.staged_bytes(|_, _| true)].map(size::format);
            format!(". The first one needs up to {bytes} in each place, and {staged} next to the data")
        } else {
            String::new()
        };
        let stores = enumerate(self.data.iter().map(|data| data.store.source()));
        notes.push(format!("note: the backups of {stores} go to {places}{bucket}{space}"));
        Ok(notes)
    }

    fn check_one(&self, data @ NewData { node, store, has_dump }: &NewData) -> Result<(), Refusal> {
        let (Some(own), Some(found)) = (self.machines.get(node), self.size(data)) else { return Ok(()) };
        let cannot = |reason: String, fix: &str| {
            refuse(format!("{store} cannot be backed up: {reason}"), format!("{fix}. {OPT_OUT}"))
        };
        if !own.has_restic {
            return cannot(format!("restic 0.14 or later is not installed on {node}"), INSTALL_RESTIC);
        }
        if found.files > FILES_MAX && !has_dump {
            return cannot(
                format!("it has more than {FILES_MAX} files"),
                "list its mount under `exclude` in x-backup, or use `dump`",
            );
        }
        let staged =
            self.staged_bytes(|other, size| other.node == *node && size.disk.total == found.disk.total);
        // The size of a dump is unknown.
        if found.disk.room() <= if *has_dump { 0 } else { staged } {
            let [needed, room] = [staged, found.disk.room()].map(size::format);
            return cannot(
                format!("the staged copies need {needed} on {node}, whose disk has {room} to spare"),
                "enlarge the disk, keep the data on XFS or btrfs, or list large mounts under `exclude` in x-backup",
            );
        }
        let is_alone = self.machines.len() == 1;
        let mut holders = self.machines.iter().filter(|(other, _)| is_alone || *other != node);
        if !self.has_bucket && !holders.any(|(_, one)| one.has_restic && one.disk.room() > found.bytes) {
            let machines = if is_alone { "the machine has no" } else { "no other machine has restic and" };
            return cannot(
                format!("{machines} room for {}", size::format(found.bytes)),
                "mount a disk at /var/lib/corediscover-backups/repositories, or add a bucket with `corediscover snapshot schedule --upload URL`",
            );
        }
        Ok(())
    }
}
