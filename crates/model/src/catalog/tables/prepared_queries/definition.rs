//! What a prepared query is made of. The fields have the names and the order of Consul's API.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The value of [`Template::kind`] for a template that answers all names with its own name as their beginning.
pub const NAME_PREFIX_MATCH: &str = "name_prefix_match";
/// Stands for a token that a client may not see (Consul's).
pub const HIDDEN: &str = "<hidden>";

/// A prepared query: a search for instances of a service that clients start by its name or id.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PreparedQuery {
    /// UUID, made by the agent that created the query.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its name. May be empty if it belongs to a session, or for the template that answers all names.
    pub name: String,
    /// The session that it ends with; empty for none.
    pub session: String,
    /// The ACL token with which it runs; empty for that of whoever runs it.
    pub token: String,
    /// Set if this is a template.
    pub template: Template,
    /// What it searches for.
    pub service: ServiceQuery,
    /// Settings for answers over DNS.
    #[serde(rename = "DNS")]
    pub dns: DnsOptions,
    /// Raft index of its creation.
    pub create_index: u64,
    /// Raft index of its last change.
    pub modify_index: u64,
}

impl PreparedQuery {
    /// Whether it is a template.
    pub fn is_template(&self) -> bool {
        !self.template.kind.is_empty()
    }

    /// The name by which ACL rules decide about it; `None` if only its id is known.
    pub fn ruled_name(&self) -> Option<&str> {
        (!self.name.is_empty() || self.is_template()).then_some(self.name.as_str())
    }

    /// The query for those who may not see the token in it.
    #[must_use]
    pub fn without_token(self) -> Self {
        let token = if self.token.is_empty() { String::new() } else { HIDDEN.to_owned() };
        Self { token, ..self }
    }
}

/// How a template makes a query of the name that was asked for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Template {
    /// [`NAME_PREFIX_MATCH`]; empty for a query that is no template.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Regular expression for the whole name; `${match(N)}` is its group N.
    pub regexp: String,
    /// Leave out tags that are empty once the texts are filled in.
    pub remove_empty_tags: bool,
}

/// Which instances a query finds. As in Go, an absent list or map is `null`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceQuery {
    /// The service's name.
    pub service: String,
    /// Where else to search. There is one datacenter, so it is kept and has no effect.
    pub failover: Failover,
    /// Leave out instances with a warning.
    pub only_passing: bool,
    /// Checks that do not count.
    #[serde(rename = "IgnoreCheckIDs")]
    pub ignore_check_ids: Option<Vec<String>>,
    /// The node whose neighbours come first: a name, `_agent` or `_ip`.
    pub near: String,
    /// Tags that an instance must have, or must not have if they begin with `!`.
    pub tags: Option<Vec<String>>,
    /// Metadata that the node must have.
    pub node_meta: Option<BTreeMap<String, String>>,
    /// Metadata that the instance must have.
    pub service_meta: Option<BTreeMap<String, String>>,
    /// Find only instances in a service mesh. There is none, so nothing is found.
    pub connect: bool,
}

/// Other datacenters to search when there is no healthy instance in this one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Failover {
    /// How many of the nearest ones.
    pub nearest_n: i64,
    /// These by name.
    pub datacenters: Option<Vec<String>>,
    /// Datacenters and peers in the order of their use. Clients of Consul before 1.14 do not know the field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub targets: Option<Vec<FailoverTarget>>,
}

/// One place to search.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FailoverTarget {
    /// Another cluster.
    pub peer: String,
    /// A datacenter of this cluster.
    pub datacenter: String,
}

/// Settings for answers over DNS.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DnsOptions {
    /// How long resolvers may keep an answer, as a Go duration; if empty, the agent's setting for the service counts.
    #[serde(rename = "TTL")]
    pub ttl: String,
}
