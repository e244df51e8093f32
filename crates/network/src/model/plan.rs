//! The addresses of one machine and its peers, derived from the cluster's topology.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use corediscover_catalog::network::{Peer, Settings, StablePool, Topology, gateway};
use ipnet::Ipv4Net;

/// Firewall rules for Docker's bridges, which match `br-*`, also cover ours. Docker's own names continue in hexadecimal.
pub(crate) const BRIDGE_PREFIX: &str = "br-core";

/// A public or private WireGuard key.
pub(crate) type Key = [u8; 32];

pub(crate) fn parse_key(text: &str) -> Option<Key> {
    STANDARD.decode(text).ok()?.try_into().ok()
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Plan {
    pub settings: Settings,
    pub slot: u32,
    /// The address at which the peers reach this machine.
    pub advertised: IpAddr,
    pub networks: Vec<Network>,
    pub peers: Vec<RemotePeer>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Network {
    pub name: String,
    pub number: u32,
    pub subnet: Ipv4Net,
    /// This machine's part of the subnet.
    pub block: Ipv4Net,
    pub bridge: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RemotePeer {
    pub row: Peer,
    pub key: Key,
    /// The peer's own address in the default network.
    pub address: Ipv4Addr,
    pub blocks: BTreeSet<Ipv4Net>,
}

impl Plan {
    /// Returns the plan of the machine with this key, or `None` if the topology does not include that machine.
    pub(crate) fn new(topology: &Topology, public_key: &str) -> anyhow::Result<Option<Self>> {
        let own = topology.peers.iter().find(|peer| peer.public_key == public_key);
        let (Some(settings), Some(own)) = (topology.settings, own) else { return Ok(None) };
        settings.check().map_err(anyhow::Error::msg)?;
        let networks = topology.networks.iter().map(|(name, number)| {
            Network::new(&settings, name, *number, own.slot)
                .with_context(|| format!("this machine's block of the network {name:?} is outside the range"))
        });
        let peers = topology.peers.iter().filter(|peer| peer.public_key != public_key).map(|peer| {
            RemotePeer::new(&settings, topology, peer)
                .with_context(|| format!("the peer {:?} has an invalid key or slot", peer.node))
        });
        Ok(Some(Self {
            settings,
            slot: own.slot,
            advertised: own.endpoint.ip(),
            networks: networks.collect::<anyhow::Result<_>>()?,
            peers: peers.collect::<anyhow::Result<_>>()?,
        }))
    }

    pub(crate) fn network(&self, name: &str) -> Option<&Network> {
        self.networks.iter().find(|network| network.name == name)
    }

    /// The first and the last addresses of all blocks in the range, each as an address with a mask for iptables.
    pub(crate) fn pool_patterns(&self) -> [String; 2] {
        let Settings { range, block_prefix, .. } = self.settings;
        let host_mask = Ipv4Addr::from_bits(StablePool { subnet: range, block_prefix }.host_mask());
        [range.network(), range.network() | host_mask]
            .map(|address| format!("{address}/{}", range.netmask() | host_mask))
    }

    pub(crate) fn has_bridge(&self, bridge: &str) -> bool {
        self.networks.iter().any(|network| network.bridge == bridge)
    }
}

impl Network {
    fn new(settings: &Settings, name: &str, number: u32, slot: u32) -> Option<Self> {
        let (subnet, block) = (settings.subnet(number)?, settings.block(number, slot)?);
        // The number makes the bridges of a plan distinct. The digest keeps the containers of a deleted network out of a
        // later network that gets the same number.
        let digest = crc32fast::hash(format!("{name} {subnet} {block}").as_bytes()) >> 8;
        let bridge = format!("{BRIDGE_PREFIX}{:02x}{digest:06x}", u8::try_from(number).ok()?);
        Some(Self { name: name.to_owned(), number, subnet, block, bridge })
    }

    pub(crate) fn is_internal(&self) -> bool {
        self.name.starts_with(corediscover_catalog::network::INTERNAL_PREFIX)
    }

    pub(crate) fn gateway(&self) -> Ipv4Addr {
        gateway(self.block)
    }

    pub(crate) fn pool(&self) -> StablePool {
        StablePool { subnet: self.subnet, block_prefix: self.block.prefix_len() }
    }

    /// The addresses of this machine's block that belong to the pool, and therefore to no container.
    pub(crate) fn unassigned_addresses(&self) -> impl Iterator<Item = Ipv4Addr> {
        self.reserved_addresses().map(|(_, address)| address)
    }

    /// Docker withholds the first and last address of the subnet. Reserving those of the block gives every machine room
    /// for the same number of containers.
    pub(crate) fn reserved_addresses(&self) -> impl Iterator<Item = (&'static str, Ipv4Addr)> {
        let withheld = [self.subnet.network(), self.subnet.broadcast()];
        let ends = [("first", self.block.network()), ("last", self.block.broadcast())];
        ends.into_iter().filter(move |(_, address)| !withheld.contains(address))
    }
}

impl RemotePeer {
    fn new(settings: &Settings, topology: &Topology, row: &Peer) -> Option<Self> {
        let blocks = topology.networks.values().map(|number| settings.block(*number, row.slot));
        Some(Self {
            row: row.clone(),
            key: parse_key(&row.public_key)?,
            address: gateway(settings.block(0, row.slot)?),
            blocks: blocks.collect::<Option<_>>()?,
        })
    }
}

/// Whether [`Network`] could have chosen this name. An operator's own bridge may also begin with the prefix.
pub(crate) fn is_own_bridge(name: &str) -> bool {
    name.strip_prefix(BRIDGE_PREFIX)
        .is_some_and(|rest| rest.len() == 8 && rest.bytes().all(|byte| byte.is_ascii_hexdigit()))
}
