//! The changes that make the peers of the WireGuard device match the plan. Unchanged peers keep their sessions.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use ipnet::Ipv4Net;

use super::plan::{Key, Plan};
use super::status::SESSION_SECONDS;

/// A peer as the device reports it.
#[derive(Debug, Clone, Default)]
pub(crate) struct DevicePeer {
    pub endpoint: Option<SocketAddr>,
    pub blocks: BTreeSet<Ipv4Net>,
    pub seconds_since_handshake: Option<u64>,
    pub received_bytes: u64,
    pub sent_bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PeerChange {
    Remove(Key),
    Set {
        key: Key,
        endpoint: SocketAddr,
        blocks: BTreeSet<Ipv4Net>,
        /// WireGuard drops packets while it replaces a peer's blocks, so new blocks are only added.
        replaces_blocks: bool,
    },
}

pub(crate) fn changes(plan: &Plan, actual: &BTreeMap<Key, DevicePeer>) -> Vec<PeerChange> {
    let wanted: BTreeSet<&Key> = plan.peers.iter().map(|peer| &peer.key).collect();
    let removals = actual.keys().filter(|key| !wanted.contains(key)).map(|key| PeerChange::Remove(*key));
    let absent = DevicePeer::default();
    let updates = plan.peers.iter().filter_map(|peer| {
        let found = actual.get(&peer.key).unwrap_or(&absent);
        // WireGuard learns the address from which a peer really sends, which differs from the advertised one behind NAT.
        let is_connected = found.seconds_since_handshake.is_some_and(|seconds| seconds <= SESSION_SECONDS);
        let endpoint = found.endpoint.filter(|_| is_connected).unwrap_or(peer.row.endpoint);
        (found.endpoint != Some(endpoint) || found.blocks != peer.blocks).then(|| PeerChange::Set {
            key: peer.key,
            endpoint,
            blocks: peer.blocks.clone(),
            replaces_blocks: !found.blocks.is_subset(&peer.blocks),
        })
    });
    removals.chain(updates).collect()
}
