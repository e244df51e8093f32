//! Decides whether a pinned unit may start on the data that its machine has.
//!
//! The pin selects the machine, and the machine checks the rest at every start. It keeps a [`Record`] of each volume and
//! path on its system disk, and a matching [`Stamp`] on the data itself. A pruned volume, an unmounted disk or another
//! `data-root` loses the stamp but not the record. If the system disk is lost, the pin's marker keeps the unit away.

mod requests;
mod stores;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::schedule::detail::outdated_copy;
use serde::{Deserialize, Serialize};

pub use self::requests::{CopyReport, CopyState, Request};
pub use self::stores::GuardedStores;
use super::unit_data::Store;

/// The identity of a volume or directory. It is stored with the data, where a container cannot see it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Stamp {
    #[serde(rename = "ID")]
    pub id: String,
    /// It rises whenever a copy becomes the current one.
    pub generation: u64,
}

/// The way in which a machine recognises its data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Evidence {
    Stamp(Stamp),
    /// The data only has to exist on this file system. NFS cannot store a stamp, and editors replace single files.
    MountPoint(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all_fields = "PascalCase")]
pub enum Record {
    /// The operator has allowed the next writer to start without data.
    New,
    Current {
        evidence: Evidence,
        /// The unit for which the volume is protected from `docker system prune`.
        held_for: Option<String>,
    },
    /// The data has moved to another machine.
    Outdated { current_node: String },
    /// The operator has deleted the data. Only a new deployment may start without it.
    Deleted,
}

/// A volume or path as it is now.
#[derive(Debug, Clone, Default)]
pub struct Found {
    pub exists: bool,
    pub has_content: bool,
    pub stamp: Option<Stamp>,
    pub mount_point: String,
    /// The mount point in `/etc/fstab` that belongs above the data, if nothing is mounted there.
    pub unmounted: Option<String>,
    /// Whether `docker system prune --volumes` would delete it while no container runs.
    pub is_prunable: bool,
}

/// The volumes and paths of one machine.
pub trait Disk {
    /// Returns `None` for a volume whose data is not in a local directory, such as one on NFS.
    fn find(&self, store: &Store) -> anyhow::Result<Option<Found>>;

    /// Returns false if the data cannot have a stamp.
    fn stamp(&mut self, store: &Store, stamp: &Stamp) -> anyhow::Result<bool>;

    fn new_id(&mut self) -> String;
}

/// The records of one machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<(Store, Record)>", into = "Vec<(Store, Record)>")]
pub struct Records(BTreeMap<Store, Record>);

impl From<Vec<(Store, Record)>> for Records {
    fn from(pairs: Vec<(Store, Record)>) -> Self {
        Self(pairs.into_iter().collect())
    }
}

impl From<Records> for Vec<(Store, Record)> {
    fn from(records: Records) -> Self {
        records.0.into_iter().collect()
    }
}

impl Records {
    /// The record of a store. A path inside an outdated directory is outdated too.
    fn get(&self, store: &Store) -> Option<&Record> {
        let is_outdated_parent = |(other, record): &(&Store, &Record)| {
            matches!(record, Record::Outdated { .. }) && other.contains(store)
        };
        self.0.get(store).or_else(|| Some(self.0.iter().find(is_outdated_parent)?.1))
    }

    /// The reason why a unit with these stores must not start.
    pub fn obstacle(&self, stores: &GuardedStores, disk: &dyn Disk) -> anyhow::Result<Option<String>> {
        let recorded = stores.checked.iter().filter(|store| self.get(store).is_some());
        for store in stores.owned.iter().chain(recorded) {
            if let Some(reason) = disk.find(store)?.and_then(|found| self.judge(store, &found)) {
                return Ok(Some(reason));
            }
        }
        Ok(None)
    }

    fn judge(&self, store: &Store, found: &Found) -> Option<String> {
        let unmounted =
            found.unmounted.as_ref().map(|point| format!("{store} belongs on {point}, which is not mounted"));
        let evidence = match self.get(store) {
            None => return unmounted.filter(|_| !found.has_content),
            Some(Record::New) => return unmounted,
            Some(Record::Outdated { .. }) if injected!(OldCopyTrusted) => return None,
            Some(Record::Outdated { current_node }) => {
                return Some(outdated_copy(&store.to_string(), current_node));
            }
            Some(Record::Deleted) => return Some(format!("{store} was deleted with its application")),
            Some(Record::Current { .. }) if injected!(MissingDataIgnored) => return None,
            Some(Record::Current { evidence, .. }) => evidence,
        };
        let reason = match (evidence, &found.stamp) {
            _ if !found.exists => format!("{store} does not exist"),
            (Evidence::MountPoint(point), _) if *point == found.mount_point => return None,
            (Evidence::MountPoint(point), _) => format!("{store} is not on the file system {point}"),
            // The stamp is written first, and two stores can lead to one directory, so it may be ahead of the record.
            (Evidence::Stamp(wanted), Some(stamp)) if stamp.id == wanted.id => {
                if stamp.generation >= wanted.generation {
                    return None;
                }
                format!("{store} is an earlier copy of the data")
            }
            _ if found.has_content => format!("{store} is not the data with which the unit last ran"),
            _ => format!("{store} is empty, so its data was deleted or its disk is not mounted"),
        };
        unmounted.or(Some(reason))
    }

    /// Whether [`Records::record`] has nothing left to do for a unit.
    pub fn is_recorded(&self, stores: &GuardedStores) -> bool {
        stores.owned.iter().all(|store| matches!(self.0.get(store), Some(Record::Current { .. })))
    }

    /// Records the data of a unit, as far as it exists and passes the checks.
    pub fn record(&mut self, unit: &str, stores: &GuardedStores, disk: &mut dyn Disk) -> anyhow::Result<()> {
        for store in &stores.owned {
            let Some(found) = disk.find(store)?.filter(|found| found.exists) else { continue };
            if self.judge(store, &found).is_some() {
                continue;
            }
            let evidence = match (self.0.get(store), &found.stamp) {
                (Some(Record::Current { evidence, .. }), _) => evidence.clone(),
                (_, Some(stamp)) => Evidence::Stamp(stamp.clone()),
                (_, None) => next_generation(store, &found, disk)?,
            };
            let held_for = found.is_prunable.then(|| unit.to_owned());
            self.0.insert(store.clone(), Record::Current { evidence, held_for });
        }
        Ok(())
    }

    /// The volumes to protect from `docker system prune`. An application's volume stays protected without a replica,
    /// until the application releases it.
    pub fn held_volumes(&self, is_installed: impl Fn(&str) -> bool) -> BTreeSet<&str> {
        let held = self.0.iter().filter_map(|(store, record)| match (store, record) {
            (Store::Volume { name, .. }, Record::Current { held_for: Some(unit), .. }) => {
                (UnitName::parse(unit).is_some() || is_installed(unit)).then_some(name.as_str())
            }
            _ => None,
        });
        held.filter(|_| !injected!(VolumesNotHeld)).collect()
    }
}

/// Stamps the data that is there as the next generation.
fn next_generation(store: &Store, found: &Found, disk: &mut dyn Disk) -> anyhow::Result<Evidence> {
    let stamp = match &found.stamp {
        Some(old) => Stamp { id: old.id.clone(), generation: old.generation.saturating_add(1) },
        None => Stamp { id: disk.new_id(), generation: 1 },
    };
    let is_stamped = disk.stamp(store, &stamp)?;
    Ok(if is_stamped { Evidence::Stamp(stamp) } else { Evidence::MountPoint(found.mount_point.clone()) })
}
