//! The container network's addresses, its replicated table, and the bodies of the routes under `/v1/network`.
//!
//! The cluster's range is divided into one subnet for each network, and each subnet into one block for each machine.
//! The log therefore assigns only two kinds of numbers: one to each network, and a slot to each machine.
//! No container has the first or the last address of a block, so these are the network's [`StablePool`].

mod command;
mod pool;
mod settings;
mod table;
#[cfg(test)]
mod tests;
mod validation;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};

use serde::{Deserialize, Serialize};

pub use self::command::{Join, NetworkCommand, NetworkError};
pub use self::pool::StablePool;
pub use self::settings::{PORT_DEFAULT, RequestedSettings, Settings, gateway};
pub use self::table::ContainerNetwork;
pub use self::validation::{check_name, check_public_key};

/// The network that always exists. Its number is 0.
pub const DEFAULT_NETWORK: &str = "corediscover";
/// The containers of a network with this prefix reach only each other. Docker takes a container's default route from its
/// first network by name, so the prefix lets any other network provide it.
pub const INTERNAL_PREFIX: &str = "zz-internal_";
/// The label of the Docker networks that belong to the container network. Its value is the network's name.
pub const DOCKER_LABEL: &str = "corediscover.network";
/// The name of the WireGuard device.
pub const DEVICE: &str = "wg-corediscover";
/// The address of each machine's resolver for containers.
pub const RESOLVER: Ipv4Addr = Ipv4Addr::new(169, 254, 53, 1);
/// The source that a container sees if the proxy cannot pass on the address of a client. RFC 7600 reserves it as a
/// dummy address, and it is in no private range.
pub const OUTSIDE_CLIENT: Ipv4Addr = Ipv4Addr::new(192, 0, 0, 8);

/// The response of `GET /v1/network/topology`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Topology {
    /// `None` while no machine takes part.
    pub settings: Option<Settings>,
    /// The number of each network, by name.
    pub networks: BTreeMap<String, u32>,
    pub peers: Vec<Peer>,
}

/// A machine that takes part in the container network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Peer {
    pub incarnation: String,
    pub node: String,
    /// The WireGuard public key, in base64.
    pub public_key: String,
    pub endpoint: SocketAddr,
    /// The position of the machine's block in every subnet.
    pub slot: u32,
}

/// The body of `PUT /v1/network/peer`. The agent adds its own incarnation, name and address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct JoinRequest {
    pub public_key: String,
    /// The first machine's settings become the cluster's. Those of later machines must be the same.
    pub settings: Settings,
    /// The slot that the machine's containers already use. The machine gets it again if it is free.
    #[serde(default)]
    pub previous_slot: Option<u32>,
}
