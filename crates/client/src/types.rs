//! The parts of the agent's responses that commands and the registrator use. Other fields are ignored.

use std::collections::BTreeMap;

use corediscover_gossip::{ROLE_SERVER, TAG_ROLE};
use serde::{Deserialize, Deserializer};

/// A service in `GET /v1/agent/services`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AgentService {
    /// The service id, unique on this agent.
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(rename = "Service")]
    pub name: String,
    /// The service's tags. Old agents send `null` if there are none.
    #[serde(deserialize_with = "null_is_default")]
    pub tags: Vec<String>,
    /// Service metadata; absent before Consul 1.0.
    #[serde(deserialize_with = "null_is_default")]
    pub meta: BTreeMap<String, String>,
    /// 0 if the service has no port.
    pub port: u16,
    /// Empty if the service uses the node's address.
    pub address: String,
}

/// A check in `GET /v1/agent/checks`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AgentCheck {
    /// The check id, unique on this agent.
    #[serde(rename = "CheckID")]
    pub id: String,
    pub name: String,
    /// `passing`, `warning` or `critical`.
    pub status: String,
    /// Notes from its registration.
    pub notes: String,
    /// Output of the last run.
    pub output: String,
    /// The id of the check's service; empty for a node check.
    #[serde(rename = "ServiceID")]
    pub service_id: String,
}

/// A member in `GET /v1/agent/members`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Member {
    /// Node name.
    pub name: String,
    /// Gossip address.
    pub addr: String,
    /// Gossip port.
    pub port: u16,
    /// Gossip tags: role, datacenter, build and more.
    #[serde(deserialize_with = "null_is_default")]
    pub tags: BTreeMap<String, String>,
    /// 1 alive, 2 leaving, 3 left, 4 failed.
    pub status: u8,
}

impl Member {
    /// Whether the member's tags mark it as a server.
    pub fn is_server(&self) -> bool {
        self.tags.get(TAG_ROLE).is_some_and(|role| role == ROLE_SERVER)
    }
}

/// Deserializes `null` as the default value, because Go encodes an empty list or map as `null`.
pub fn null_is_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}
