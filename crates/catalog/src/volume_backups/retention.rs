//! Decides which backups expire. It counts backups and not their age, so neither an outage nor a wrong clock expires all of them.

use std::collections::BTreeSet;

use super::table::{Backup, BackupSet};

const RECENT: usize = 3;
const MANUAL: usize = 3;
/// A failed update and its rollback each take one.
const BEFORE_UPDATES: usize = 4;
const HOURLY: usize = 6;
const DAILY: usize = 7;
/// The last backup of an earlier generation shows the data before a restore, or before a start on empty volumes.
const GENERATIONS: usize = 4;

impl BackupSet {
    pub(super) fn expire(&mut self) {
        let newest_first = || self.backups.iter().enumerate().rev();
        let newest = |count: usize, is_wanted: &dyn Fn(&Backup) -> bool| -> Vec<usize> {
            newest_first().filter(|(_, backup)| is_wanted(backup)).take(count).map(|(at, _)| at).collect()
        };
        let has_copy = |backup: &Backup, is_wanted: &dyn Fn(Option<&str>) -> bool| {
            backup.copies.iter().any(|copy| is_wanted(copy.repository.place.node()))
        };
        let kept: BTreeSet<usize> = [
            newest(RECENT, &|_| true),
            newest(MANUAL, &|backup| backup.is_manual),
            newest(BEFORE_UPDATES, &|backup| backup.is_before_update),
            // Backups that have reached only some places must not displace the last one in the others.
            newest(1, &|backup| has_copy(backup, &|node| node.is_none())),
            newest(1, &|backup| has_copy(backup, &|node| node.is_some_and(|node| node != self.node))),
            newest_of_each(&self.backups, HOURLY, |backup| backup.time.div_euclid(3600)),
            newest_of_each(&self.backups, DAILY, |backup| backup.time.div_euclid(86_400)),
            newest_of_each(&self.backups, GENERATIONS, |backup| backup.generation.clone()),
        ]
        .into_iter()
        .flatten()
        .collect();
        let all = std::mem::take(&mut self.backups).into_iter().enumerate();
        self.backups = all.filter(|(at, _)| kept.contains(at)).map(|(_, backup)| backup).collect();
    }
}

/// The position of the newest backup in each of the last `count` groups.
fn newest_of_each<G: Ord>(backups: &[Backup], count: usize, group: impl Fn(&Backup) -> G) -> Vec<usize> {
    let mut seen = BTreeSet::new();
    let firsts = backups.iter().enumerate().rev().filter(|(_, backup)| seen.insert(group(backup)));
    firsts.take(count).map(|(at, _)| at).collect()
}
