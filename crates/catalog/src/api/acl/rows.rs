//! Tokens, policies and roles in Consul's response format.

use jiff::Timestamp;
use serde::{Serialize, Serializer};

use crate::acl::templates::Template;
use crate::federation::ReplicationStatus;
use crate::state::tables::acl::{Grants, Link, Policy, Role, Token};

/// Replaces a secret that the client may not see.
const HIDDEN: &str = "<hidden>";

/// A time in nanoseconds since 1970, serialized as an RFC 3339 string.
#[derive(Debug)]
struct Time(u64);

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let time = Timestamp::from_nanosecond(i128::from(self.0)).unwrap_or(Timestamp::MAX);
        serializer.collect_str(&time)
    }
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct LinkRow<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    name: &'a str,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServiceRow<'a> {
    service_name: &'a str,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    datacenters: &'a [String],
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct NodeRow<'a> {
    node_name: &'a str,
    datacenter: &'a str,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct TemplatedRow<'a> {
    template_name: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    template_variables: Option<Variables<'a>>,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    datacenters: &'a [String],
}

#[derive(Debug, Serialize)]
struct Variables<'a> {
    name: &'a str,
}

/// A token. Does not implement `Debug`, because it may contain the secret.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct TokenRow<'a> {
    /// A copy of the secret, set only in the bootstrap response.
    #[serde(rename = "ID", skip_serializing_if = "Option::is_none")]
    id: Option<&'a str>,
    #[serde(rename = "AccessorID")]
    accessor_id: &'a str,
    #[serde(rename = "SecretID")]
    secret_id: &'a str,
    description: &'a str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    policies: Vec<LinkRow<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    roles: Vec<LinkRow<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    service_identities: Vec<ServiceRow<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    node_identities: Vec<NodeRow<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    templated_policies: Vec<TemplatedRow<'a>>,
    local: bool,
    #[serde(skip_serializing_if = "str::is_empty")]
    auth_method: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    expiration_time: Option<Time>,
    create_time: Time,
    hash: &'a str,
    create_index: u64,
    modify_index: u64,
}

/// A policy.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct PolicyRow<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    name: &'a str,
    description: &'a str,
    rules: &'a str,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    datacenters: &'a [String],
    hash: &'a str,
    create_index: u64,
    modify_index: u64,
}

/// A policy in a list, without its rules.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct PolicyStub<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    name: &'a str,
    description: &'a str,
    datacenters: Option<&'a [String]>,
    hash: &'a str,
    create_index: u64,
    modify_index: u64,
}

/// A role.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct RoleRow<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    name: &'a str,
    description: &'a str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    policies: Vec<LinkRow<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    service_identities: Vec<ServiceRow<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    node_identities: Vec<NodeRow<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    templated_policies: Vec<TemplatedRow<'a>>,
    hash: &'a str,
    create_index: u64,
    modify_index: u64,
}

/// A templated policy.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct TemplateRow {
    template_name: &'static str,
    schema: &'static str,
    template: &'static str,
    description: &'static str,
}

/// The status of ACL replication between datacenters. The default is that of a primary.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ReplicationRow {
    enabled: bool,
    running: bool,
    source_datacenter: String,
    replication_type: &'static str,
    replicated_index: u64,
    replicated_role_index: u64,
    replicated_token_index: u64,
    last_success: String,
    last_error: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    last_error_message: String,
}

impl ReplicationRow {
    /// The status of a secondary datacenter.
    pub fn of(source: &str, status: &ReplicationStatus) -> Self {
        let time = |seconds: Option<i64>| Some(jiff::Timestamp::from_second(seconds?).ok()?.to_string());
        let never = Self::default();
        Self {
            enabled: true,
            running: true,
            source_datacenter: source.to_owned(),
            replication_type: "tokens",
            replicated_index: status.index,
            replicated_role_index: status.index,
            replicated_token_index: status.index,
            last_success: time(status.last_success).unwrap_or(never.last_success),
            last_error: time(status.last_error).unwrap_or(never.last_error),
            last_error_message: status.error.clone().unwrap_or_default(),
        }
    }
}

impl Default for ReplicationRow {
    fn default() -> Self {
        /// Go's zero time.
        const NEVER: &str = "0001-01-01T00:00:00Z";
        Self {
            enabled: false,
            running: false,
            source_datacenter: String::new(),
            replication_type: "",
            replicated_index: 0,
            replicated_role_index: 0,
            replicated_token_index: 0,
            last_success: NEVER.to_owned(),
            last_error: NEVER.to_owned(),
            last_error_message: String::new(),
        }
    }
}

impl<'a> TokenRow<'a> {
    /// Builds the row. The secret is hidden unless `shows_secret` is set.
    pub fn new(token: &'a Token, shows_secret: bool) -> Self {
        let grants = &token.grants;
        Self {
            id: None,
            accessor_id: &token.accessor_id,
            secret_id: if shows_secret { token.secret_id.expose() } else { HIDDEN },
            description: &token.description,
            policies: links(&grants.policies),
            roles: links(&token.roles),
            service_identities: services(grants),
            node_identities: nodes(grants),
            templated_policies: templated(grants),
            local: token.local,
            auth_method: &token.auth_method,
            expiration_time: token.expires_at.map(Time),
            create_time: Time(token.created_at),
            hash: &token.hash,
            create_index: token.create_index,
            modify_index: token.modify_index,
        }
    }

    /// The response to an ACL bootstrap request.
    pub fn first(token: &'a Token) -> Self {
        Self { id: Some(token.secret_id.expose()), ..Self::new(token, true) }
    }
}

impl<'a> From<&'a Policy> for PolicyRow<'a> {
    fn from(policy: &'a Policy) -> Self {
        Self {
            id: &policy.id,
            name: &policy.name,
            description: &policy.description,
            rules: &policy.rules,
            datacenters: &policy.datacenters,
            hash: &policy.hash,
            create_index: policy.create_index,
            modify_index: policy.modify_index,
        }
    }
}

impl<'a> From<&'a Policy> for PolicyStub<'a> {
    fn from(policy: &'a Policy) -> Self {
        Self {
            id: &policy.id,
            name: &policy.name,
            description: &policy.description,
            datacenters: Some(policy.datacenters.as_slice()).filter(|places| !places.is_empty()),
            hash: &policy.hash,
            create_index: policy.create_index,
            modify_index: policy.modify_index,
        }
    }
}

impl<'a> From<&'a Role> for RoleRow<'a> {
    fn from(role: &'a Role) -> Self {
        Self {
            id: &role.id,
            name: &role.name,
            description: &role.description,
            policies: links(&role.grants.policies),
            service_identities: services(&role.grants),
            node_identities: nodes(&role.grants),
            templated_policies: templated(&role.grants),
            hash: &role.hash,
            create_index: role.create_index,
            modify_index: role.modify_index,
        }
    }
}

impl From<Template> for TemplateRow {
    fn from(template: Template) -> Self {
        Self {
            template_name: template.name,
            schema: template.schema(),
            template: template.text,
            description: template.description,
        }
    }
}

fn links(links: &[Link]) -> Vec<LinkRow<'_>> {
    links.iter().map(|link| LinkRow { id: &link.id, name: &link.name }).collect()
}

fn services(grants: &Grants) -> Vec<ServiceRow<'_>> {
    let services = grants
        .service_identities
        .iter()
        .map(|service| ServiceRow { service_name: &service.service_name, datacenters: &service.datacenters });
    services.collect()
}

fn nodes(grants: &Grants) -> Vec<NodeRow<'_>> {
    let nodes = grants.node_identities.iter();
    nodes.map(|node| NodeRow { node_name: &node.node_name, datacenter: &node.datacenter }).collect()
}

fn templated(grants: &Grants) -> Vec<TemplatedRow<'_>> {
    let policies = grants.templated_policies.iter().map(|policy| TemplatedRow {
        template_name: &policy.template,
        template_variables: Some(Variables { name: &policy.name }).filter(|given| !given.name.is_empty()),
        datacenters: &policy.datacenters,
    });
    policies.collect()
}
