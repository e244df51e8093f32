//! Decodes tokens, policies and roles from request bodies.

use corediscover_base::secret::Secret;
use jiff::Timestamp;
use serde_json::Value;

use crate::encoding::fields::{DecodeError, Fields, Table};
use crate::state::tables::acl::{
    Grants, Link, NodeIdentity, Policy, Role, ServiceIdentity, TemplatedPolicy, Token,
};

const TOKEN: Table = Table {
    type_name: "structs.ACLToken",
    names: &[
        "AccessorID",
        "SecretID",
        // It has no effect, because tokens have no names.
        "Name",
        "Description",
        "Policies",
        "Roles",
        "ServiceIdentities",
        "NodeIdentities",
        "TemplatedPolicies",
        "Rules",
        "Local",
        "AuthMethod",
        "ExpirationTime",
        "ExpirationTTL",
        "CreateTime",
        "Hash",
        "CreateIndex",
        "ModifyIndex",
    ],
    aliases: &[],
};
const ROLE: Table = Table {
    type_name: "structs.ACLRole",
    names: &[
        "ID",
        "Name",
        "Description",
        "Policies",
        "ServiceIdentities",
        "NodeIdentities",
        "TemplatedPolicies",
        "Hash",
        "CreateIndex",
        "ModifyIndex",
    ],
    aliases: &[],
};
const POLICY: Table = Table {
    type_name: "structs.ACLPolicy",
    names: &["ID", "Name", "Description", "Rules", "Datacenters", "Hash", "CreateIndex", "ModifyIndex"],
    aliases: &[],
};
const LINK: Table = Table { type_name: "structs.ACLLink", names: &["ID", "Name"], aliases: &[] };
const SERVICE: Table =
    Table { type_name: "structs.ACLServiceIdentity", names: &["ServiceName", "Datacenters"], aliases: &[] };
const NODE: Table =
    Table { type_name: "structs.ACLNodeIdentity", names: &["NodeName", "Datacenter"], aliases: &[] };
const TEMPLATED: Table = Table {
    type_name: "structs.ACLTemplatedPolicy",
    names: &["TemplateID", "TemplateName", "TemplateVariables", "Datacenters"],
    aliases: &[],
};
const VARIABLES: Table =
    Table { type_name: "structs.ACLTemplatedPolicyVariables", names: &["Name"], aliases: &[] };
const BOOTSTRAP: Table =
    Table { type_name: "api.BootstrapRequest", names: &["BootstrapSecret"], aliases: &[] };

/// A token from a request, with the request fields that are not stored.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GivenToken {
    /// The token, without its creation and expiration times.
    pub token: Token,
    /// Whether the request has inline `Rules`, as before Consul 1.4.
    pub(super) has_rules: bool,
    /// `ExpirationTTL` in nanoseconds; 0 if unset.
    pub(super) expires_after: i64,
    /// `ExpirationTime`, if set.
    pub(super) expires_at: Option<Timestamp>,
}

/// Decodes the body of a request that writes a token.
///
/// # Errors
/// Returns Go's error messages.
pub fn decode_token(value: &Value) -> Result<GivenToken, DecodeError> {
    let fields = TOKEN.take(value)?;
    let expires_at = fields.text("ExpirationTime")?;
    let expires_at = Some(expires_at).filter(|text| !text.is_empty()).map(|text| time(&text)).transpose()?;
    let token = Token {
        accessor_id: fields.text("AccessorID")?,
        secret_id: fields.text("SecretID")?.into(),
        description: fields.text("Description")?,
        roles: links(&fields, "Roles")?,
        grants: grants(&fields)?,
        local: fields.boolean("Local")?,
        auth_method: fields.text("AuthMethod")?,
        ..Token::default()
    };
    Ok(GivenToken {
        token,
        has_rules: fields.is_set("Rules"),
        expires_after: fields.nanoseconds("ExpirationTTL")?,
        expires_at,
    })
}

/// Decodes the body of a request that writes a role.
///
/// # Errors
/// Returns Go's error messages.
pub fn decode_role(value: &Value) -> Result<Role, DecodeError> {
    let fields = ROLE.take(value)?;
    let (id, name) = (fields.text("ID")?, fields.text("Name")?);
    let (description, grants) = (fields.text("Description")?, grants(&fields)?);
    Ok(Role { id, name, description, grants, ..Role::default() })
}

/// Decodes the body of a request that writes a policy.
///
/// # Errors
/// Returns Go's error messages.
pub fn decode_policy(value: &Value) -> Result<Policy, DecodeError> {
    let fields = POLICY.take(value)?;
    Ok(Policy {
        id: fields.text("ID")?,
        name: fields.text("Name")?,
        description: fields.text("Description")?,
        rules: fields.text("Rules")?,
        datacenters: fields.texts("Datacenters")?,
        ..Policy::default()
    })
}

/// Decodes the requested secret for the first management token; empty if unset.
///
/// # Errors
/// Returns Go's error messages.
pub fn bootstrap_secret(value: &Value) -> Result<Secret, DecodeError> {
    Ok(BOOTSTRAP.take(value)?.text("BootstrapSecret")?.into())
}

/// Decodes a template's `Name` variable; empty if unset.
///
/// # Errors
/// Returns Go's error messages.
pub fn template_variable(value: &Value) -> Result<String, DecodeError> {
    VARIABLES.take(value)?.text("Name")
}

fn time(text: &str) -> Result<Timestamp, DecodeError> {
    let error = || DecodeError::Syntax(format!("parsing time {text:?} as \"2006-01-02T15:04:05Z07:00\""));
    text.parse().map_err(|_| error())
}

fn grants(fields: &Fields<'_>) -> Result<Grants, DecodeError> {
    let service = |value: &Value| -> Result<ServiceIdentity, DecodeError> {
        let fields = SERVICE.take(value)?;
        let (service_name, datacenters) = (fields.text("ServiceName")?, fields.texts("Datacenters")?);
        Ok(ServiceIdentity { service_name, datacenters })
    };
    let node = |value: &Value| -> Result<NodeIdentity, DecodeError> {
        let fields = NODE.take(value)?;
        Ok(NodeIdentity { node_name: fields.text("NodeName")?, datacenter: fields.text("Datacenter")? })
    };
    let templated = |value: &Value| -> Result<TemplatedPolicy, DecodeError> {
        let fields = TEMPLATED.take(value)?;
        Ok(TemplatedPolicy {
            template: fields.text("TemplateName")?,
            name: template_variable(fields.get("TemplateVariables").unwrap_or(&Value::Null))?,
            datacenters: fields.texts("Datacenters")?,
        })
    };
    Ok(Grants {
        policies: links(fields, "Policies")?,
        service_identities: list(fields, "ServiceIdentities", service)?,
        node_identities: list(fields, "NodeIdentities", node)?,
        templated_policies: list(fields, "TemplatedPolicies", templated)?,
    })
}

fn links(fields: &Fields<'_>, name: &'static str) -> Result<Vec<Link>, DecodeError> {
    list(fields, name, |value| {
        let fields = LINK.take(value)?;
        Ok(Link { id: fields.text("ID")?, name: fields.text("Name")? })
    })
}

/// Decodes a list and drops duplicates.
fn list<T: PartialEq>(
    fields: &Fields<'_>,
    name: &'static str,
    one: impl Fn(&Value) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    let mut found = Vec::new();
    for value in fields.list(name, "[]struct")? {
        let item = one(value)?;
        if !found.contains(&item) {
            found.push(item);
        }
    }
    Ok(found)
}
