//! The state of the container network on one machine, as `network status --json` prints it.

use std::net::{Ipv4Addr, SocketAddr};

use corediscover_catalog::network::Settings;
use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

/// With keepalives, WireGuard repeats its handshake every two minutes, and discards a session after three.
pub const SESSION_SECONDS: u64 = 180;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// `None` until the machine has joined the network.
    pub settings: Option<Settings>,
    /// `None` if the WireGuard device does not exist.
    pub device: Option<DeviceStatus>,
    pub networks: Vec<NetworkStatus>,
    /// The other machines.
    pub peers: Vec<PeerStatus>,
    #[serde(default)]
    pub stable_addresses: Vec<StableAddress>,
    /// The problems of this machine. A peer without a handshake is not among them, because it may just be down.
    pub problems: Vec<Problem>,
}

impl Status {
    pub fn is_working(&self) -> bool {
        self.problems.iter().all(|problem| problem.kind.is_warning())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceStatus {
    pub implementation: Implementation,
    pub mtu: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Implementation {
    Kernel,
    Userspace,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkStatus {
    pub name: String,
    pub block: Ipv4Net,
    /// The number of running containers on this machine, or `None` if Docker does not have the network.
    pub containers: Option<usize>,
}

/// An address to which a service's names resolve.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StableAddress {
    pub application: String,
    pub service: String,
    pub replica: u32,
    pub network: String,
    pub address: Ipv4Addr,
    /// `None` if this machine refuses connections to the address.
    pub target: Option<StableTarget>,
}

/// The container to which this machine forwards a stable address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StableTarget {
    pub container: String,
    pub node: String,
    pub address: Ipv4Addr,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerStatus {
    pub node: String,
    pub incarnation: String,
    pub endpoint: SocketAddr,
    /// The machine's own address in the default network, where it responds to ICMP echo requests.
    pub address: Ipv4Addr,
    pub seconds_since_handshake: Option<u64>,
    pub received_bytes: u64,
    pub sent_bytes: u64,
}

impl PeerStatus {
    pub fn is_connected(&self) -> bool {
        self.seconds_since_handshake.is_some_and(|seconds| seconds <= SESSION_SECONDS)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    pub kind: ProblemKind,
    pub message: String,
    pub fix: String,
}

/// The end of the message about a service that has no running replica.
pub(super) const NO_CONTAINER: &str = "leads to no container";

impl Problem {
    /// Whether the network works, and only a service has no running replica.
    pub fn is_about_stopped_service(&self) -> bool {
        self.kind == ProblemKind::Applications && self.message.ends_with(NO_CONTAINER)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProblemKind {
    /// `network run` is not running.
    Stopped,
    /// The agent is unreachable, or the cluster has refused this machine.
    Cluster,
    /// The WireGuard device, a bridge or a route is missing or wrong.
    Device,
    Mtu,
    Overlap,
    Firewall,
    Docker,
    /// A deleted network still has containers.
    Leftover,
    FullBlock,
    /// The names, the stable addresses or the published ports of applications do not work fully.
    Applications,
}

impl ProblemKind {
    /// Whether the running containers of all networks can communicate in spite of the problem.
    pub fn is_warning(self) -> bool {
        matches!(self, Self::Leftover | Self::FullBlock | Self::Applications)
    }
}
