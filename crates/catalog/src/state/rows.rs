//! The rows of the catalog's tables, as stored in the log and in snapshots. `model::api` renders them as JSON.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::SharedTags;

/// Health of a check. The health of a service instance is the worst of its checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    /// Healthy.
    Passing,
    /// Impaired. DNS still serves the instance, unless `only_passing` is set.
    Warning,
    /// Failed. DNS does not serve the instance.
    Critical,
}

impl Status {
    /// Consul's name for the status.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Passing => "passing",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }

    /// Reads Consul's name for a status.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "passing" => Some(Self::Passing),
            "warning" => Some(Self::Warning),
            "critical" => Some(Self::Critical),
            _ => None,
        }
    }
}

/// A machine in the catalog.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// UUID of the agent, empty for externally registered nodes.
    pub id: String,
    /// The node's name.
    pub node: String,
    /// IP address or host name.
    pub address: String,
    pub datacenter: String,
    /// `lan`, `wan`, `lan_ipv4`, …; `None` is `null` in JSON.
    pub tagged_addresses: Option<BTreeMap<String, String>>,
    /// The node's metadata; `None` is `null` in JSON.
    pub meta: Option<BTreeMap<String, String>>,
    /// Raft index of its creation.
    pub create_index: u64,
    /// Raft index of its last change.
    pub modify_index: u64,
}

/// Address and port of a service in one of its networks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceAddress {
    /// IP address or host name.
    pub address: String,
    pub port: u16,
}

/// DNS SRV weights by health.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Weights {
    /// Weight while passing, at least 1.
    pub passing: u16,
    /// Weight while warning.
    pub warning: u16,
}

impl Default for Weights {
    fn default() -> Self {
        Self { passing: 1, warning: 1 }
    }
}

/// Service mesh fields as JSON strings; empty when not set. Only `Connect.Native` has an effect; the rest is
/// stored and returned.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Mesh {
    /// Consul's `Proxy` object.
    pub proxy: String,
    /// Consul's `Connect` object.
    pub connect: String,
    /// Consul's `Locality` object: region and zone.
    pub locality: String,
}

impl Mesh {
    /// Whether the instance itself accepts TLS connections with the certificates of the cluster CA.
    pub fn is_native(&self) -> bool {
        self.connect.contains(r#""Native":true"#)
    }

    /// Whether no field is set.
    pub fn is_empty(&self) -> bool {
        self.proxy.is_empty() && self.connect.is_empty() && self.locality.is_empty()
    }
}

/// One instance of a service on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    /// The instance's id, unique on its node.
    pub id: String,
    /// The service's name.
    pub name: String,
    /// Tags in the order given.
    pub tags: Vec<String>,
    /// IP address or host name; empty means the node's address.
    pub address: String,
    /// Addresses by network name.
    pub tagged_addresses: BTreeMap<String, ServiceAddress>,
    /// User-defined metadata.
    pub meta: BTreeMap<String, String>,
    /// Whether the catalog registration had an empty `Meta` object. Consul then shows `{}`, but `null` if
    /// `Meta` was absent. Release 0.1 omits this field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_empty_meta: bool,
    /// Port, 0 for none.
    pub port: u16,
    /// Path of a Unix socket, used instead of address and port.
    pub socket_path: String,
    pub weights: Weights,
    /// Whether tags written to the catalog take precedence over the agent's.
    pub enable_tag_override: bool,
    /// Consul's kind of service; empty for an ordinary one.
    pub kind: String,
    /// The service mesh fields. Release 0.1 omits them.
    #[serde(default, skip_serializing_if = "Mesh::is_empty")]
    pub mesh: Mesh,
    /// Raft index of its creation.
    pub create_index: u64,
    /// Raft index of its last change.
    pub modify_index: u64,
}

/// One health check of a node or of a service instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    /// The node's name.
    pub node: String,
    /// The check's id, unique on its node.
    pub check_id: String,
    /// The check's name.
    pub name: String,
    /// The current status.
    pub status: Status,
    /// Human-readable notes.
    pub notes: String,
    /// The last output of the check.
    pub output: String,
    /// The instance it belongs to; empty for a node-level check.
    pub service_id: String,
    /// That service's name.
    pub service_name: String,
    /// That service's tags.
    pub service_tags: SharedTags,
    /// The check type, such as `ttl` or `http`; empty when unknown.
    pub kind: String,
    /// A Go duration string, empty when unknown.
    pub interval: String,
    /// A Go duration string, empty when unknown.
    pub timeout: String,
    /// Consul's `Definition` object as a JSON string; `{}` when there is none.
    pub definition: String,
    /// Raft index of its creation.
    pub create_index: u64,
    /// Raft index of its last change.
    pub modify_index: u64,
}

impl Default for Check {
    fn default() -> Self {
        Self {
            node: String::new(),
            check_id: String::new(),
            name: String::new(),
            status: Status::Critical,
            notes: String::new(),
            output: String::new(),
            service_id: String::new(),
            service_name: String::new(),
            service_tags: SharedTags::default(),
            kind: String::new(),
            interval: String::new(),
            timeout: String::new(),
            definition: "{}".to_owned(),
            create_index: 0,
            modify_index: 0,
        }
    }
}

impl Check {
    /// A copy without the service's tags, for a log entry or a snapshot. The catalog fills them in again.
    #[must_use]
    pub fn without_tags(&self) -> Self {
        Self { service_tags: SharedTags::default(), ..self.clone() }
    }

    /// Whether the check belongs to the node itself, and so affects every service on the node.
    pub fn is_node_level(&self) -> bool {
        self.service_id.is_empty()
    }
}
