//! The log commands of the container network, and the reasons for refusing them.

use std::fmt;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::{DEFAULT_NETWORK, JoinRequest, Settings};

/// A change to the table. The reply indicates whether the table changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NetworkCommand {
    /// Adds or updates a peer.
    Join(Box<Join>),
    /// Removes peers, which frees their slots.
    Release {
        incarnations: Vec<String>,
    },
    Create {
        name: String,
    },
    Delete {
        name: String,
    },
}

/// A machine's request, with the fields that its agent adds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Join {
    pub incarnation: String,
    pub node: String,
    pub endpoint: SocketAddr,
    pub request: JoinRequest,
}

impl fmt::Display for NetworkCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Join(join) => write!(f, "join {}", join.node),
            Self::Release { incarnations } => write!(f, "release {}", incarnations.join(", ")),
            Self::Create { name } => write!(f, "create {name}"),
            Self::Delete { name } => write!(f, "delete {name}"),
        }
    }
}

/// Why a change to the table was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum NetworkError {
    #[error(
        "this machine requests {}, but the cluster's network has {}; remove this machine's network settings, or \
         run `corediscover fleet up --no-network` for all machines before you change the settings",
        describe(.requested), describe(.cluster)
    )]
    OtherSettings { requested: Settings, cluster: Settings },
    #[error(
        "the machine {holder} has the same WireGuard key; if this disk is a copy, stop corediscover-network.service, \
         run `corediscover network leave --local`, and start the service again. If {holder} is gone, run \
         `corediscover force-leave {holder}`"
    )]
    KeyInUse { holder: String },
    #[error(
        "the container network has reached its limit of {max} machines; release a machine that is gone with \
         `corediscover force-leave NAME`, or set up the network again with a higher `--network-max-machines`"
    )]
    NoSlot { max: u32 },
    #[error(
        "the range has room for {max} networks including the default network, but {needed} are needed; delete \
         networks with `corediscover network delete NAME`, or set up the network with a larger `--network-range`"
    )]
    RangeFull { max: u32, needed: usize },
    #[error(
        "the container networks of the snapshot and of the cluster together exceed the limit of {max}; delete \
         networks with `corediscover network delete NAME`, or run `corediscover fleet up --no-network`, and \
         restore the snapshot again"
    )]
    SnapshotDoesNotFit { max: u32 },
    #[error(
        "no machine takes part in the container network; turn it on with `corediscover fleet up --network`"
    )]
    NoPeers,
    #[error(
        "the default network {DEFAULT_NETWORK} cannot be deleted; `corediscover fleet up --no-network` turns the \
         container network off"
    )]
    DefaultNetwork,
    #[error("the network {name:?} does not exist; `corediscover network list` shows all networks")]
    UnknownNetwork { name: String },
}

fn describe(settings: &Settings) -> String {
    let Settings { range, block_prefix, max_machines, port } = settings;
    format!("the range {range} with /{block_prefix} blocks for {max_machines} machines and port {port}")
}
