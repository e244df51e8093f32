//! The messages between an executor and the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use corediscover_base::metadata::Metadata;
use serde::{Deserialize, Serialize};

use super::inventory::Inventory;
use super::pins::Markers;
use super::rows::{Phase, SignedUnit};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Heartbeat {
    /// The epoch of the executor's plan; 0 if it has none.
    pub epoch: u64,
    pub report: Report,
}

/// The state of a machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Report {
    #[serde(rename = "MachineID")]
    pub machine_id: String,
    /// The agent's gossip address, which the agent fills in.
    pub address: Option<SocketAddr>,
    pub metadata: Metadata,
    /// The fingerprints of the allowed signers.
    pub signers: BTreeSet<String>,
    /// The reason why the machine cannot accept units.
    pub problem: Option<String>,
    /// Units that `fleet` has installed over SSH.
    pub unmanaged: BTreeSet<String>,
    /// The epoch of the plan that the executor followed when it made this report.
    pub epoch: u64,
    /// Every unit that is installed or assigned.
    pub units: BTreeMap<String, UnitState>,
    #[serde(skip_serializing_if = "Markers::is_empty")]
    pub markers: Markers,
    #[serde(skip_serializing_if = "Inventory::is_empty")]
    pub inventory: Inventory,
}

/// The state of one copy of a unit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UnitState {
    /// The token, version and restart count of the assignment that the executor last applied or refused.
    pub token: u64,
    pub version: u64,
    pub restarts: u64,
    pub phase: Phase,
    /// fleet's hash of the installed file.
    pub hash: String,
    /// systemd's `LoadState`, `ActiveState` and `SubState`.
    pub load: String,
    pub active: String,
    pub sub: String,
    pub health: Health,
    /// The reason for any health but `Ready`, in the format of [`super::detail`]. A ready replica has its
    /// [restarts](super::detail::restarted) here, and a scheduled job its [runs](super::jobs).
    pub detail: String,
    /// The names of the unit's registered services.
    pub services: BTreeSet<String>,
    /// Whether a replica has changed a file that was sent with it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_changed_files: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Health {
    #[default]
    Pending,
    /// The unit is in its desired state, and its services pass their checks.
    Ready,
    Failed,
    /// The machine does not accept the assigned version. An earlier version may still run.
    Refused,
}

/// Everything that one machine must run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Plan {
    /// The cluster id in the signatures.
    pub cluster: String,
    pub epoch: u64,
    pub units: Vec<Assignment>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Assignment {
    pub unit: Arc<SignedUnit>,
    pub desired: Phase,
    pub token: u64,
    pub restarts: u64,
    /// Whether the machine keeps the version that it has installed, if any.
    pub held: bool,
}
