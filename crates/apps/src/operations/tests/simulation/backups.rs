//! The backup service of the simulated machines.
//!
//! It takes the first backup of a set, the requested ones, and those before an update. Tests make the scheduled ones due.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use corediscover_base::secret::Secret;
use corediscover_catalog::volume_backups::{
    self as table, Attempt, Backup, DeclaredSet, Origin, Part, Report, Repository, SetChange, SetReport,
    StoredCopy, VolumeBackups, VolumeCommand, part_name,
};
use corediscover_scheduler::model::guard;
use corediscover_scheduler::model::unit_data::Store;

use super::container::Container;
use super::disk::DataCopy;
use super::world::World;

/// The last write to each store at the instant of a backup.
pub(super) type Contents = BTreeMap<Store, u64>;

/// The fetched data of one attempt to restore.
#[derive(Clone)]
pub(super) struct Staged {
    attempt: String,
    copy: DataCopy,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Occasion<'a> {
    /// Only the sets that have no backup yet, or a request.
    Demand,
    Schedule,
    /// The unit is about to write with its new version.
    Update(&'a str),
}

impl World {
    /// The machines whose backup service runs, and reaches the cluster.
    fn backers(&self) -> Vec<&'static str> {
        let working = self.machines.iter().filter(|(_, one)| one.backups_since.is_some() && one.is_heard());
        working.map(|(node, _)| *node).collect()
    }

    /// Does the work of one tick. `has_changed` is whether a container has started.
    pub(super) fn serve_backups(&mut self, has_changed: bool) {
        let table = self.servers.catalog.table::<VolumeBackups>().clone();
        let mut is_due = has_changed || table.sets.values().any(|set| set.is_requested());
        for node in self.backers() {
            if !table.machines.contains_key(node) {
                let machine = table::Machine { disk: node.to_owned(), ..table::Machine::default() };
                self.servers.change_backups(VolumeCommand::Announce { node: node.to_owned(), machine });
                is_due = true;
            }
            for (name, set) in &table.sets {
                let Some(sources) = set.left_behind.get(node) else { continue };
                let stores: Vec<Store> =
                    sources.iter().filter_map(|source| Store::of_source(source)).collect();
                let machine = self.machine(node);
                if machine
                    .containers
                    .values()
                    .all(|one| stores.iter().all(|store| !one.writes.contains(store)))
                {
                    machine.guard(&guard::Request::Retire { stores, current_node: set.node.clone() });
                    let change = Box::new(SetChange::Retired { node: node.to_owned() });
                    self.servers.change_backups(VolumeCommand::Change { set: name.clone(), change });
                }
            }
        }
        if is_due {
            self.take_backups(Occasion::Demand);
        }
    }

    pub(super) fn take_backups(&mut self, occasion: Occasion<'_>) {
        let (nodes, report) = (self.backers(), self.servers.backups());
        for SetReport { declared, stored } in report.sets.values() {
            let Some(set) = declared else { continue };
            let is_due = match occasion {
                Occasion::Demand => {
                    stored.as_ref().is_none_or(|row| row.last_attempt.is_none() || row.is_requested())
                }
                Occasion::Schedule => true,
                Occasion::Update(unit) => set.units.contains(unit),
            };
            let runs = |node: &&&str| {
                self.machines[**node].containers.get(&set.unit).is_some_and(Container::is_running)
            };
            if let Some(node) = nodes.iter().find(runs).filter(|_| is_due) {
                self.take_backup(set, node, occasion, &report);
            }
        }
    }

    fn take_backup(&mut self, set: &DeclaredSet, node: &str, occasion: Occasion<'_>, report: &Report) {
        let (name, unit, time) = (set.name.clone(), set.unit.clone(), report.time);
        let password = Secret::from("password".to_owned());
        let begin = VolumeCommand::Begin {
            set: name.clone(),
            node: node.to_owned(),
            unit: unit.clone(),
            password,
            now: time,
        };
        if !self.servers.change_backups(begin) {
            return;
        }
        let table = self.servers.catalog.table::<VolumeBackups>();
        let (row, id) = (table.sets[&name].clone(), format!("{:08x}", self.backups.len() + 1));
        let holders =
            report.available.iter().filter(|place| place.node() != Some(node) || report.available.len() == 1);
        let copies = holders.map(|place| StoredCopy {
            repository: Repository { place: place.clone(), lineage: table.lineage.clone() },
            snapshot: id.clone(),
        });
        let copies = copies.collect();
        let stores =
            self.machines[node].disk.copies.iter().filter(|(store, _)| set.policy.covers(store.source()));
        let contents: Contents = stores.map(|(store, copy)| (store.clone(), copy.last_write)).collect();
        let backup = Backup {
            id: id.clone(),
            time,
            generation: format!("{node}-{}", row.epoch),
            is_manual: row.is_requested(),
            is_before_update: matches!(occasion, Occasion::Update(_)),
            parts: contents.keys().map(|store| (part_name(store.source()), Part::default())).collect(),
            copies,
            ..Backup::default()
        };
        self.backups.insert(id, contents);
        let origin = Origin { node: node.to_owned(), unit, epoch: row.epoch };
        let attempt = Attempt { time, requests: row.requests, ..Attempt::default() };
        for change in
            [SetChange::Record { origin: origin.clone(), backup }, SetChange::Finish { origin, attempt }]
        {
            self.servers
                .change_backups(VolumeCommand::Change { set: name.clone(), change: Box::new(change) });
        }
    }

    /// Replaces the staged copies of any other attempt.
    pub(super) fn fetch(
        &mut self,
        node: &str,
        backup: &Backup,
        attempt: &str,
        stores: &[Store],
    ) -> anyhow::Result<()> {
        let mut holders = backup.copies.iter().filter_map(|copy| copy.repository.place.node());
        ensure!(
            holders.any(|holder| self.machines[holder].is_heard()),
            "no copy of the backup can be reached"
        );
        for store in stores {
            let (last_write, backup) = (self.backups[&backup.id][store], Some(backup.id.clone()));
            let staged =
                Staged { attempt: attempt.to_owned(), copy: DataCopy { last_write, stamp: None, backup } };
            self.machine(node).staged.insert(store.clone(), staged);
        }
        Ok(())
    }

    pub(super) fn activate(&mut self, node: &str, attempt: &str, stores: &[Store]) -> anyhow::Result<()> {
        let machine = self.machine(node);
        ensure!(!stores.iter().any(|store| machine.is_written(store)), "a container uses the data");
        let staged = |store: &Store| {
            let own = machine.staged.get(store).filter(|staged| staged.attempt == attempt);
            Ok((store.clone(), own.context("the staged copy is gone")?.copy.clone()))
        };
        let copies = stores.iter().map(staged).collect::<anyhow::Result<Vec<_>>>()?;
        machine.staged.retain(|store, _| !stores.contains(store));
        machine.disk.copies.extend(copies);
        machine.guard(&guard::Request::Receive { stores: stores.to_vec() });
        Ok(())
    }
}
