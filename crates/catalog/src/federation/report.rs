//! One server's view of all datacenters, which `status`, `doctor` and `members -wan` show.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::state::tables::coordinates::vivaldi::Coordinate;
use crate::state::tables::datacenters::Mode;

/// The route that returns a [`Report`].
pub const PATH: &str = "/v1/operator/federation";
/// The key in `DebugConfig` that is present if federation was requested.
pub const IS_FEDERATED: &str = "Federated";

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Report {
    pub mode: Mode,
    /// The server that wrote the report.
    pub server: String,
    /// The datacenter that owns this one's ACLs.
    pub primary_datacenter: String,
    /// The local datacenter, then the reachable ones by round-trip time, then the others.
    pub datacenters: Vec<DatacenterView>,
    /// The datacenters that use this one, or that others reach, but that this one has not reached yet.
    pub joining: BTreeSet<String>,
    pub problems: Vec<Problem>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DatacenterView {
    pub name: String,
    /// The round-trip time to the nearest server; `None` if no server is reachable.
    pub round_trip_ms: Option<f64>,
    pub servers: Vec<ServerView>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServerView {
    pub node: String,
    /// The WAN address with its port.
    pub address: String,
    pub alive: bool,
    pub tags: BTreeMap<String, String>,
    pub coord: Option<Coordinate>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Problem {
    /// False if all requests still work.
    pub is_error: bool,
    pub message: String,
    pub cause: String,
    pub fix: String,
}

/// The state of ACL replication on the leader of a secondary datacenter.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplicationStatus {
    /// The primary's ACL index at the last complete copy.
    pub index: u64,
    /// In seconds since 1970.
    pub last_success: Option<i64>,
    pub last_error: Option<i64>,
    /// The error of the last attempt, if it failed.
    pub error: Option<String>,
    /// The first rows that are not copied, because local rows have their ids or secrets.
    pub conflicts: Vec<String>,
}
