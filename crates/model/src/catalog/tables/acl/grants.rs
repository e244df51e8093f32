//! Where the permissions of a token or a role come from.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

use super::{AclError, AclPolicies};
use crate::acl::Rules;
use crate::acl::templates::{NODE, SERVICE, Template};

/// A policy or role that a row refers to. Requests name it by its id or its name. Rows keep the id, because names change, and
/// answers have both.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Link {
    /// Its id.
    pub id: String,
    /// Its name; empty in a stored row.
    pub name: String,
}

/// The permissions of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceIdentity {
    /// The service.
    pub service_name: String,
    /// Where it counts; everywhere if empty.
    pub datacenters: Vec<String>,
}

/// The permissions of the agent on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeIdentity {
    /// The node.
    pub node_name: String,
    /// Where it counts.
    pub datacenter: String,
}

/// A template with its name.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct TemplatedPolicy {
    /// The template's name, `builtin/…`.
    pub template: String,
    /// What stands in it; empty if it needs nothing.
    pub name: String,
    /// Where it counts; everywhere if empty.
    pub datacenters: Vec<String>,
}

/// What tokens and roles have in common.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Grants {
    /// Policies.
    pub policies: Vec<Link>,
    /// Services.
    pub service_identities: Vec<ServiceIdentity>,
    /// Nodes.
    pub node_identities: Vec<NodeIdentity>,
    /// Templates.
    pub templated_policies: Vec<TemplatedPolicy>,
}

impl Grants {
    /// As rows keep them.
    pub(super) fn stored(&self, policies: &AclPolicies) -> Result<Self, AclError> {
        Ok(Self { policies: stored(&self.policies, "policy", |link| policies.id_of(link))?, ..self.clone() })
    }

    /// As answers have them.
    pub(super) fn shown(&self, policies: &AclPolicies) -> Self {
        let name_of = |id: &str| policies.get(id).map(|policy| policy.name.clone());
        Self { policies: shown(&self.policies, name_of), ..self.clone() }
    }

    /// The rules of identities and templates that count in a datacenter.
    pub(super) fn rules(&self, datacenter: &str) -> Vec<Rules> {
        let counts = |places: &[String]| places.is_empty() || places.iter().any(|place| place == datacenter);
        let services = self.service_identities.iter().filter(|service| counts(&service.datacenters));
        let services = services.map(|service| SERVICE.rules_for(&service.service_name));
        let nodes = self.node_identities.iter().filter(|node| node.datacenter == datacenter);
        let nodes = nodes.map(|node| NODE.rules_for(&node.node_name));
        let templates = self.templated_policies.iter().filter(|policy| counts(&policy.datacenters));
        // A template of a later release may deny something.
        let templates = templates.map(|policy| {
            Template::named(&policy.template)
                .map_or_else(Rules::closed, |template| template.rules_for(&policy.name))
        });
        services.chain(nodes).chain(templates).collect()
    }

    /// Texts for [`hash`]. What stands in the log under one index is hashed by servers of every release, so the order stays.
    pub(super) fn texts(&self) -> Vec<&str> {
        let mut texts: Vec<&str> = self.policies.iter().map(|link| link.id.as_str()).collect();
        for service in &self.service_identities {
            texts.push(&service.service_name);
            texts.extend(service.datacenters.iter().map(String::as_str));
        }
        for node in &self.node_identities {
            texts.extend([node.node_name.as_str(), &node.datacenter]);
        }
        for policy in &self.templated_policies {
            texts.extend([policy.template.as_str(), &policy.name]);
            texts.extend(policy.datacenters.iter().map(String::as_str));
        }
        texts
    }
}

/// The links as rows keep them: with the id, and each once. `find` gives the id of the row with an id, or else with a name.
pub(super) fn stored(
    links: &[Link],
    kind: &str,
    find: impl Fn(&Link) -> Option<String>,
) -> Result<Vec<Link>, AclError> {
    let mut known = BTreeSet::new();
    let mut stored = Vec::new();
    for link in links {
        let Some(id) = find(link) else {
            let (by, value) = if link.id.is_empty() { ("name", &link.name) } else { ("ID", &link.id) };
            return Err(AclError::NoLink { kind: kind.to_owned(), by: by.to_owned(), value: value.clone() });
        };
        if known.insert(id.clone()) {
            stored.push(Link { id, name: String::new() });
        }
    }
    Ok(stored)
}

/// The links as answers have them: with their names, and without what was removed since.
pub(super) fn shown(links: &[Link], name_of: impl Fn(&str) -> Option<String>) -> Vec<Link> {
    let named = links.iter().filter_map(|link| Some(Link { id: link.id.clone(), name: name_of(&link.id)? }));
    named.collect()
}

/// By which tools see that a row has changed.
pub(super) fn hash<'a>(texts: impl IntoIterator<Item = &'a str>) -> String {
    let mut context = Context::new(&SHA256);
    for text in texts {
        context.update(text.as_bytes());
        context.update(b"\0");
    }
    STANDARD.encode(context.finish())
}
