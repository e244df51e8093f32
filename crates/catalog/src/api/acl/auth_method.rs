//! Auth methods, binding rules and logins in Consul's request and response formats.

use std::collections::BTreeMap;
use std::time::Duration;

use corediscover_base::duration;
use corediscover_base::secret::Secret;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::check::{EXPIRES_AFTER_MIN, NAME_BYTES_MAX, check_name};
use super::template_variable;
use crate::acl::jwt::JwtConfig;
use crate::encoding::fields::{DecodeError, Table};
use crate::state::tables::acl::{AuthMethod, BindingRule};

/// The only supported type of auth method.
const JWT: &str = "jwt";
/// Maximum size of a login's `Meta` as JSON. It is stored in the token's description.
const META_BYTES_MAX: usize = 4096;

const METHOD: Table = Table {
    type_name: "structs.ACLAuthMethod",
    names: &[
        "Name",
        "Type",
        "DisplayName",
        "Description",
        "MaxTokenTTL",
        "TokenLocality",
        // It has no effect, because tokens have no names.
        "TokenNameFormat",
        "Config",
        "CreateIndex",
        "ModifyIndex",
    ],
    aliases: &[],
};
const RULE: Table = Table {
    type_name: "structs.ACLBindingRule",
    names: &[
        "ID",
        "Description",
        "AuthMethod",
        "Selector",
        "BindType",
        "BindName",
        "BindVars",
        "CreateIndex",
        "ModifyIndex",
    ],
    aliases: &[],
};
const LOGIN: Table = Table {
    type_name: "structs.ACLLoginParams",
    names: &["AuthMethod", "BearerToken", "Meta"],
    aliases: &[],
};

/// The body of a request that writes an auth method.
#[derive(Debug, Clone)]
pub struct AuthMethodRequest {
    pub method: AuthMethod,
    /// `Type`, which an update may omit.
    pub kind: String,
    has_negative_ttl: bool,
}

impl AuthMethodRequest {
    pub fn decode(value: &Value) -> Result<Self, DecodeError> {
        let fields = METHOD.take(value)?;
        let ttl = fields.nanoseconds("MaxTokenTTL")?;
        let method = AuthMethod {
            name: fields.text("Name")?,
            display_name: fields.text("DisplayName")?,
            description: fields.text("Description")?,
            max_token_ttl: ttl.unsigned_abs(),
            token_locality: fields.text("TokenLocality")?,
            config: fields.get("Config").unwrap_or(&Value::Null).to_string(),
            ..AuthMethod::default()
        };
        Ok(Self { method, kind: fields.text("Type")?, has_negative_ttl: ttl < 0 })
    }

    /// Validates everything except the signing keys. `exists` is whether the request replaces an auth method.
    pub fn check(self, exists: bool) -> Result<AuthMethod, String> {
        let Self { method, kind, has_negative_ttl } = self;
        check_name("Auth Method", &method.name, NAME_BYTES_MAX)?;
        if kind != JWT && !(exists && kind.is_empty()) {
            return Err(format!(
                "Invalid Auth Method: Type should be one of: [{JWT}]. The type {kind:?} is not supported; for \
                 Kubernetes or an OIDC provider, use the type {JWT} with OIDCDiscoveryURL or JWKSURL"
            ));
        }
        let ttl = Duration::from_nanos(method.max_token_ttl);
        if has_negative_ttl || (!ttl.is_zero() && ttl < EXPIRES_AFTER_MIN) {
            let min = duration::format(EXPIRES_AFTER_MIN);
            return Err(format!("Invalid Auth Method: MaxTokenTTL cannot be less than {min}"));
        }
        if !matches!(method.token_locality.as_str(), "" | "local" | "global") {
            return Err("Invalid Auth Method: TokenLocality should be one of 'local' or 'global'".to_owned());
        }
        JwtConfig::parse(&method.config).map_err(|error| format!("Invalid Auth Method: {error}"))?;
        Ok(method)
    }
}

/// Decodes the body of a request that writes a binding rule.
pub fn decode_binding_rule(value: &Value) -> Result<BindingRule, DecodeError> {
    let fields = RULE.take(value)?;
    Ok(BindingRule {
        id: fields.text("ID")?,
        description: fields.text("Description")?,
        auth_method: fields.text("AuthMethod")?,
        selector: fields.text("Selector")?,
        bind_type: fields.text("BindType")?,
        bind_name: fields.text("BindName")?,
        variable: template_variable(fields.get("BindVars").unwrap_or(&Value::Null))?,
        ..BindingRule::default()
    })
}

/// The body of a login.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct LoginRequest {
    pub auth_method: String,
    pub bearer_token: Secret,
    pub meta: BTreeMap<String, String>,
}

impl LoginRequest {
    pub fn decode(value: &Value) -> Result<Self, DecodeError> {
        let fields = LOGIN.take(value)?;
        Ok(Self {
            auth_method: fields.text("AuthMethod")?,
            bearer_token: fields.text("BearerToken")?.into(),
            meta: fields.text_map("Meta")?.unwrap_or_default(),
        })
    }

    /// The description of the new token, in Consul's format.
    pub fn description(&self) -> Result<String, String> {
        const PREFIX: &str = "token created via login";
        let meta = serde_json::json!(self.meta).to_string();
        if meta.len() > META_BYTES_MAX {
            return Err(format!("Meta is limited to {META_BYTES_MAX} bytes; send fewer or shorter entries"));
        }
        Ok(if self.meta.is_empty() { PREFIX.to_owned() } else { format!("{PREFIX}: {meta}") })
    }
}

/// An auth method in a response.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AuthMethodRow {
    pub name: String,
    #[serde(rename = "Type")]
    pub kind: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub display_name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    #[serde(rename = "MaxTokenTTL", skip_serializing_if = "String::is_empty")]
    pub max_token_ttl: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub token_locality: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config: Option<Value>,
    pub create_index: u64,
    pub modify_index: u64,
}

impl AuthMethodRow {
    /// The row in a list, which omits the configuration.
    pub fn stub(method: AuthMethod) -> Self {
        let ttl = Duration::from_nanos(method.max_token_ttl);
        Self {
            name: method.name,
            kind: JWT.to_owned(),
            display_name: method.display_name,
            description: method.description,
            max_token_ttl: if ttl.is_zero() { String::new() } else { duration::format(ttl) },
            token_locality: method.token_locality,
            config: None,
            create_index: method.create_index,
            modify_index: method.modify_index,
        }
    }
}

impl From<AuthMethod> for AuthMethodRow {
    fn from(method: AuthMethod) -> Self {
        Self { config: serde_json::from_str(&method.config).ok(), ..Self::stub(method) }
    }
}

/// A binding rule in a response.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BindingRuleRow {
    #[serde(rename = "ID")]
    pub id: String,
    pub description: String,
    pub auth_method: String,
    pub selector: String,
    pub bind_type: String,
    pub bind_name: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub bind_vars: BTreeMap<String, String>,
    pub create_index: u64,
    pub modify_index: u64,
}

impl From<BindingRule> for BindingRuleRow {
    fn from(rule: BindingRule) -> Self {
        let variable = Some(rule.variable).filter(|name| !name.is_empty());
        Self {
            id: rule.id,
            description: rule.description,
            auth_method: rule.auth_method,
            selector: rule.selector,
            bind_type: rule.bind_type,
            bind_name: rule.bind_name,
            bind_vars: variable.map(|name| ("name".to_owned(), name)).into_iter().collect(),
            create_index: rule.create_index,
            modify_index: rule.modify_index,
        }
    }
}
