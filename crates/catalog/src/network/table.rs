//! The replicated table, which assigns a slot to each machine and a number to each network.
//!
//! A machine that is cut off from the cluster keeps using the addresses that it knows. Numbers are therefore assigned
//! in rotation, which delays their reuse.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use super::settings::NETWORKS_MAX;
use super::{DEFAULT_NETWORK, Join, NetworkCommand, NetworkError, Peer, Settings, StablePool, Topology};

/// The container network's settings, networks and peers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerNetwork {
    /// `None` while there are no peers.
    settings: Option<Settings>,
    /// The peers by slot. A peer outlives its node, because a client leaves the catalog whenever its agent stops.
    peers: Arc<BTreeMap<u32, Peer>>,
    networks: Arc<BTreeMap<String, u32>>,
    /// The numbers of deleted networks, until they are assigned again.
    deleted: Arc<BTreeMap<String, u32>>,
    next_slot: u32,
    next_number: u32,
}

impl ContainerNetwork {
    /// The peers in the order of their slots.
    pub fn peers(&self) -> impl Iterator<Item = &Peer> {
        self.peers.values()
    }

    /// The subnet of a network; `None` if the network does not exist or no machine takes part.
    pub fn subnet(&self, name: &str) -> Option<Ipv4Net> {
        self.settings?.subnet(*self.networks.get(name)?)
    }

    /// The stable addresses of a network; `None` if it has no subnet.
    pub fn pool(&self, name: &str) -> Option<StablePool> {
        Some(StablePool { subnet: self.subnet(name)?, block_prefix: self.settings?.block_prefix })
    }

    pub fn range(&self) -> Option<Ipv4Net> {
        self.settings.map(|settings| settings.range)
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.networks.keys().map(String::as_str)
    }

    pub fn topology(&self) -> Topology {
        Topology {
            settings: self.settings,
            networks: BTreeMap::clone(&self.networks),
            peers: self.peers().cloned().collect(),
        }
    }

    /// Returns the table after a command, or `None` if the command changes nothing.
    pub fn after(&self, command: &NetworkCommand) -> Result<Option<Self>, NetworkError> {
        let mut next = self.clone();
        match command {
            NetworkCommand::Join(join) => next.join(join)?,
            NetworkCommand::Release { incarnations } => next.release(incarnations),
            NetworkCommand::Create { name } => next.create(name)?,
            NetworkCommand::Delete { name } => next.delete(name)?,
        }
        Ok((next != *self).then_some(next))
    }

    /// Returns the table after a snapshot is restored. Running containers use the current addresses, so the
    /// snapshot contributes only the networks that are missing.
    pub(crate) fn restored(&self, saved: &Self) -> Result<Self, NetworkError> {
        let mut next = self.clone();
        next.add_missing(&saved.networks)
            .map_err(|_| NetworkError::SnapshotDoesNotFit { max: self.max_networks() })?;
        Ok(next)
    }

    fn join(&mut self, join: &Join) -> Result<(), NetworkError> {
        self.agree_on(join.request.settings)?;
        let own = self.peers().find(|peer| peer.incarnation == join.incarnation);
        let same_key = self
            .peers()
            .find(|peer| peer.public_key == join.request.public_key && peer.incarnation != join.incarnation);
        let slot = match (own, same_key) {
            (Some(own), None) => own.slot,
            // The agent's data was erased, but the machine and its containers are the same.
            (None, Some(former)) if former.node.eq_ignore_ascii_case(&join.node) => former.slot,
            (_, Some(other)) => return Err(NetworkError::KeyInUse { holder: other.node.clone() }),
            (None, None) => self.free_slot(join.request.previous_slot, join.request.settings.max_machines)?,
        };
        let Join { incarnation, node, endpoint, request } = join.clone();
        Arc::make_mut(&mut self.peers)
            .insert(slot, Peer { incarnation, node, public_key: request.public_key, endpoint, slot });
        Ok(())
    }

    /// Adopts the settings of the first peer, and requires the same settings of all others.
    fn agree_on(&mut self, requested: Settings) -> Result<(), NetworkError> {
        match self.settings {
            Some(cluster) if cluster == requested => Ok(()),
            Some(cluster) => Err(NetworkError::OtherSettings { requested, cluster }),
            None => {
                self.settings = Some(requested);
                // The networks of an earlier, larger range may need new numbers.
                let mut networks = Arc::unwrap_or_clone(std::mem::take(&mut self.networks));
                networks.insert(DEFAULT_NETWORK.to_owned(), 0);
                self.add_missing(&networks).map_err(|_| NetworkError::RangeFull {
                    max: requested.max_networks(),
                    needed: networks.len(),
                })
            }
        }
    }

    fn free_slot(&mut self, previous: Option<u32>, max: u32) -> Result<u32, NetworkError> {
        let is_free = |slot: &u32| *slot < max && !self.peers.contains_key(slot);
        previous
            .filter(is_free)
            .or_else(|| next_fit(&mut self.next_slot, 0..max, is_free))
            .ok_or(NetworkError::NoSlot { max })
    }

    fn release(&mut self, incarnations: &[String]) {
        Arc::make_mut(&mut self.peers).retain(|_, peer| !incarnations.contains(&peer.incarnation));
        if self.peers.is_empty() {
            self.settings = None;
        }
    }

    fn create(&mut self, name: &str) -> Result<(), NetworkError> {
        if self.peers.is_empty() { Err(NetworkError::NoPeers) } else { self.add(name) }
    }

    fn delete(&mut self, name: &str) -> Result<(), NetworkError> {
        if name == DEFAULT_NETWORK {
            return Err(NetworkError::DefaultNetwork);
        }
        let number = Arc::make_mut(&mut self.networks)
            .remove(name)
            .ok_or_else(|| NetworkError::UnknownNetwork { name: name.to_owned() })?;
        Arc::make_mut(&mut self.deleted).insert(name.to_owned(), number);
        Ok(())
    }

    /// Adds the missing networks. Those that can keep their number come first, so that no other network takes it.
    fn add_missing(&mut self, networks: &BTreeMap<String, u32>) -> Result<(), NetworkError> {
        for (name, &number) in networks {
            let is_free = number < self.max_networks() && self.networks.values().all(|used| *used != number);
            if is_free && !self.networks.contains_key(name) {
                self.assign(name, number);
            }
        }
        networks.keys().try_for_each(|name| self.add(name))
    }

    /// Adds a network unless it exists.
    fn add(&mut self, name: &str) -> Result<(), NetworkError> {
        if self.networks.contains_key(name) {
            return Ok(());
        }
        let max = self.max_networks();
        let used: BTreeSet<u32> = self.networks.values().copied().collect();
        let former = self.deleted.get(name).copied().filter(|number| *number < max);
        let number = former
            .or_else(|| next_fit(&mut self.next_number, 1..max, |number| !used.contains(number)))
            .ok_or(NetworkError::RangeFull { max, needed: used.len() + 1 })?;
        self.assign(name, number);
        Ok(())
    }

    fn assign(&mut self, name: &str, number: u32) {
        Arc::make_mut(&mut self.deleted).retain(|deleted, former| deleted != name && *former != number);
        Arc::make_mut(&mut self.networks).insert(name.to_owned(), number);
    }

    fn max_networks(&self) -> u32 {
        self.settings.map_or(NETWORKS_MAX, |settings| settings.max_networks())
    }
}

/// Finds the first free number from `cursor` on, wrapping around once, and moves the cursor past that number.
fn next_fit(cursor: &mut u32, numbers: Range<u32>, is_free: impl Fn(&u32) -> bool) -> Option<u32> {
    let start = if numbers.contains(cursor) { *cursor } else { numbers.start };
    let found = (start..numbers.end).chain(numbers.start..start).find(is_free)?;
    *cursor = found + 1;
    Some(found)
}
