//! The sources of a token's or role's permissions: policy links, identities and templated policies.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

use super::{AclError, AclPolicies};
use crate::acl::Rules;
use crate::acl::templates::{NODE, SERVICE, Template};

/// A reference to a policy or role. Requests give an id or a name. Stored rows keep only the id, because
/// names can change. Responses contain both.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Link {
    pub id: String,
    /// The name; empty in a stored row.
    pub name: String,
}

/// Grants the permissions that a service needs to register itself and discover other services.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceIdentity {
    pub service_name: String,
    /// The datacenters in which it applies; all if empty.
    pub datacenters: Vec<String>,
}

/// Grants the permissions that the agent on a node needs.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeIdentity {
    pub node_name: String,
    /// The datacenter in which it applies.
    pub datacenter: String,
}

/// A policy template with its variable.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct TemplatedPolicy {
    /// The template's name, `builtin/…`.
    pub template: String,
    /// The value of the template's `Name` variable; empty if it has none.
    pub name: String,
    /// The datacenters in which it applies; all if empty.
    pub datacenters: Vec<String>,
}

/// The permission sources that tokens and roles have in common.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Grants {
    pub policies: Vec<Link>,
    pub service_identities: Vec<ServiceIdentity>,
    pub node_identities: Vec<NodeIdentity>,
    pub templated_policies: Vec<TemplatedPolicy>,
}

impl Grants {
    /// Converts to the stored form, with policy links resolved to ids.
    pub(super) fn stored(&self, policies: &AclPolicies) -> Result<Self, AclError> {
        Ok(Self { policies: stored(&self.policies, "policy", |link| policies.id_of(link))?, ..self.clone() })
    }

    /// Converts to the response form, with policy names filled in.
    pub(super) fn shown(&self, policies: &AclPolicies) -> Self {
        let name_of = |id: &str| policies.get(id).map(|policy| policy.name.clone());
        Self { policies: shown(&self.policies, name_of), ..self.clone() }
    }

    /// The rules from the identities and templates that apply in `datacenter`.
    pub(super) fn rules(&self, datacenter: &str) -> Vec<Rules> {
        let counts = |places: &[String]| places.is_empty() || places.iter().any(|place| place == datacenter);
        let services = self.service_identities.iter().filter(|service| counts(&service.datacenters));
        let services = services.map(|service| SERVICE.rules_for(&service.service_name));
        let nodes = self.node_identities.iter().filter(|node| node.datacenter == datacenter);
        let nodes = nodes.map(|node| NODE.rules_for(&node.node_name));
        let templates = self.templated_policies.iter().filter(|policy| counts(&policy.datacenters));
        // An unknown template from a later release might deny something, so deny everything.
        let templates = templates.map(|policy| {
            Template::named(&policy.template)
                .map_or_else(Rules::closed, |template| template.rules_for(&policy.name))
        });
        services.chain(nodes).chain(templates).collect()
    }

    /// The inputs for [`hash`]. Servers of all releases must compute the same hash for a log entry, so the
    /// order must not change.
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

/// Converts links to the stored form: ids only, without duplicates. `find` resolves a link by id, or else by
/// name.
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

/// Converts links to the response form: fills in names, and drops links to deleted rows.
pub(super) fn shown(links: &[Link], name_of: impl Fn(&str) -> Option<String>) -> Vec<Link> {
    let named = links.iter().filter_map(|link| Some(Link { id: link.id.clone(), name: name_of(&link.id)? }));
    named.collect()
}

/// Computes the content hash that tools use to detect changes to a row.
pub(super) fn hash<'a>(texts: impl IntoIterator<Item = &'a str>) -> String {
    let mut context = Context::new(&SHA256);
    for text in texts {
        context.update(text.as_bytes());
        context.update(b"\0");
    }
    STANDARD.encode(context.finish())
}
