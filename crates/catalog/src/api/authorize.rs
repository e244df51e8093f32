//! The request and the response of `/v1/agent/connect/authorize`.

use serde::Serialize;
use serde_json::Value;

use super::ApiError;
use crate::acl::DefaultPolicy;
use crate::encoding::fields::Table;
use crate::state::tables::config_entries::ConfigEntries;

const REQUEST: Table = Table {
    type_name: "structs.ConnectAuthorizeRequest",
    names: &["Target", "ClientCertURI", "ClientCertSerial"],
    aliases: &[],
};

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Authorization {
    pub authorized: bool,
    pub reason: String,
}

/// Validates a request, and returns the name of the service that has received the connection.
pub fn decode_target(body: &Value) -> Result<String, ApiError> {
    let fields = REQUEST.take(body)?;
    let target = fields.text("Target")?;
    if target.is_empty() {
        return Err(ApiError::Invalid("Target service must be specified".to_owned()));
    }
    let uri = fields.text("ClientCertURI")?;
    let parts: Vec<&str> = uri.split('/').collect();
    let text = match parts[..] {
        ["spiffe:", "", _, "ns", _, "dc", _, "svc", name] if !name.is_empty() => return Ok(target),
        ["spiffe:", "", _] | ["spiffe:", "", _, "agent", ..] => {
            "ClientCertURI not a valid Service identifier"
        }
        _ => "ClientCertURI not a valid Connect identifier",
    };
    Err(ApiError::Invalid(text.to_owned()))
}

/// Applies `default_intention_policy`, or else the default ACL policy.
///
/// Intentions can be stored as configuration entries, but they are not evaluated. An entry that restricts any client
/// therefore denies all clients, so that the restricted client is never admitted.
pub fn decide(
    entries: &ConfigEntries,
    target: &str,
    policy: Option<DefaultPolicy>,
    acls_deny: bool,
) -> Authorization {
    let (authorized, reason) = match policy {
        Some(policy) => (policy == DefaultPolicy::Allow, "Default intention policy"),
        None => (!acls_deny, "Default behavior configured by ACLs"),
    };
    let restricts = |name: &&str| {
        entries.get("service-intentions", name).is_some_and(|entry| is_restrictive(&entry.content))
    };
    match [target, "*"].into_iter().find(restricts) {
        Some(name) if authorized => Authorization {
            authorized: false,
            reason: format!(
                "Intentions are not supported, so the configuration entry service-intentions/{name} denies all \
                 clients; delete it to apply the default policy"
            ),
        },
        _ => Authorization { authorized, reason: reason.to_owned() },
    }
}

/// Consul also denies a client whose intention has `Permissions`, because only a proxy can apply them. Entries are
/// stored as compact JSON, in the letter case that their author used.
fn is_restrictive(content: &str) -> bool {
    let content = content.to_ascii_lowercase();
    [r#""deny""#, r#""permissions":[{"#, r#""permissions":{"#].into_iter().any(|text| content.contains(text))
}
