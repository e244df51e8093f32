//! The part of the table that a machine needs in order to reach repositories. It contains secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use corediscover_base::secret::Secret;
use serde::{Deserialize, Serialize};

use super::policy::SetName;
use super::table::{BackupSet, Machine, Place, VolumeBackups};
use crate::backups::{Backups, Upload};
use crate::schedule::Schedule;
use crate::schedule::rows::Presence;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessQuery {
    /// The sets on which a machine has work to do.
    Node(String),
    Set(SetName),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Access {
    pub lineage: String,
    pub predecessors: BTreeSet<String>,
    /// The machines that send heartbeats, by node name.
    pub peers: BTreeMap<String, Peer>,
    pub sets: BTreeMap<SetName, Arc<BackupSet>>,
    /// By application.
    pub passwords: BTreeMap<String, Secret>,
    pub bucket: Option<Upload>,
    /// Whether the cluster uses [`super::EXTENDED_PROTOCOL`], and all machines support it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_extended: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Peer {
    pub address: IpAddr,
    /// `None` until the machine's backup service has started.
    pub machine: Option<Arc<Machine>>,
}

impl Access {
    /// The place that a machine offers now.
    pub fn place_of(&self, node: &str) -> Option<Place> {
        let machine = self.peers.get(node)?.machine.as_ref()?;
        Some(Place::Machine { node: node.to_owned(), disk: machine.disk.clone() })
    }

    pub fn bucket_place(&self) -> Option<Place> {
        self.bucket.as_ref().map(|bucket| Place::Bucket { url: bucket.url.clone() })
    }

    /// Whether the repositories at a place can be reached, as far as the table shows.
    pub fn is_available(&self, place: &Place) -> bool {
        place.node().map_or_else(|| self.bucket_place(), |node| self.place_of(node)).as_ref() == Some(place)
    }
}

/// The bucket of the snapshots. Lifecycle rules would delete files that a repository still needs, so a bucket that
/// leaves the expiry to them gets no volumes.
pub(super) fn usable_bucket(snapshots: &Backups) -> Option<&Upload> {
    snapshots.settings.upload.as_ref().filter(|upload| !upload.keep_all)
}

impl BackupSet {
    fn concerns(&self, node: &str) -> bool {
        self.node == node
            || self.is_deleted
            || !self.unscanned.is_empty()
            || self.problems.iter().any(|problem| problem.repository.place.node() == Some(node))
            || self.left_behind.contains_key(node)
            || self.diverged.contains_key(node)
            || self.copies().any(|copy| copy.repository.place.node() == Some(node))
    }
}

impl VolumeBackups {
    pub fn access(&self, query: &AccessQuery, schedule: &Schedule, snapshots: &Backups) -> Access {
        let sets: BTreeMap<SetName, Arc<BackupSet>> = match query {
            AccessQuery::Node(node) => {
                let own = self.sets.iter().filter(|(_, set)| set.concerns(node));
                own.map(|(name, set)| (name.clone(), set.clone())).collect()
            }
            AccessQuery::Set(name) => {
                self.sets.get(name).map(|set| (name.clone(), set.clone())).into_iter().collect()
            }
        };
        let password = |name: &SetName| {
            Some((name.application().to_owned(), self.passwords.get(name.application())?.clone()))
        };
        Access {
            passwords: sets.keys().filter_map(password).collect(),
            sets,
            ..self.places(schedule, snapshots)
        }
    }

    /// An [`Access`] without any set.
    pub(super) fn places(&self, schedule: &Schedule, snapshots: &Backups) -> Access {
        let online = schedule.machines.iter().filter(|(_, machine)| machine.presence == Presence::Online);
        let peers = online.filter_map(|(node, machine)| {
            let peer =
                Peer { address: machine.report.address?.ip(), machine: self.machines.get(node).cloned() };
            Some((node.clone(), peer))
        });
        Access {
            lineage: self.lineage.clone(),
            predecessors: self.predecessors.clone(),
            peers: peers.collect(),
            bucket: usable_bucket(snapshots).cloned(),
            ..Access::default()
        }
    }
}
