//! The protocol version that the source text of a policy or an auth method needs.
//!
//! Both are stored as they were written, so that tools such as Terraform read back what they wrote. A server that
//! cannot parse the text denies everything, so newer syntax may enter the log only when every server accepts it.
//!
//! Copies from a primary datacenter are exempt, because a replication that waits would also delay revocations.

use corediscover_base::protocol;
use serde_json::Value;

use crate::acl::jwt::JwtConfig;
use crate::acl::rules;
use crate::state::TableCommand;
use crate::state::tables::acl::{AclAuthMethodCommand, AclPolicyCommand};

/// The protocol version that accepts identity rules, empty rules, empty OIDC keys, and leeways without a unit.
pub const LENIENT_SYNTAX: u32 = 10;

/// The protocol version that a server needs to parse the source text in `command`.
pub(crate) fn of(command: &TableCommand) -> u32 {
    let is_lenient = match command {
        TableCommand::AclPolicies(AclPolicyCommand::Create(policy) | AclPolicyCommand::Update(policy)) => {
            rules::has_ignored_entries(&policy.rules)
        }
        TableCommand::AclAuthMethods(AclAuthMethodCommand::Set(method)) => {
            let config: Value = serde_json::from_str(&method.config).unwrap_or_default();
            JwtConfig::has_oidc_keys(&config) || !JwtConfig::leeway_warnings(&config).is_empty()
        }
        _ => false,
    };
    if is_lenient { LENIENT_SYNTAX } else { protocol::FIRST }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::{AclAuthMethodCommand, AclPolicyCommand, JwtConfig, LENIENT_SYNTAX, TableCommand, rules};
    use crate::state::Command;
    use crate::state::tables::acl::{AuthMethod, Policy};

    #[test]
    fn ignored_rules_grant_nothing_and_need_the_newer_protocol() {
        let protocol = |text: &str| {
            let policy = Box::new(Policy { rules: text.to_owned(), ..Policy::default() });
            Command::Table(TableCommand::AclPolicies(AclPolicyCommand::Update(policy))).protocol()
        };
        for (text, equivalent) in [
            (r#"identity_prefix "" { policy = "write" intentions = "read" }"#, ""),
            (r#"{"identity": {"web": {"policy": "deny"}}, "acl": "read"}"#, r#"acl = "read""#),
            (r#"operator = """#, ""),
            (r#"service "a" { policy = "read" intentions = "" }"#, r#"service "a" { policy = "read" }"#),
        ] {
            assert_eq!(rules::parse(text).unwrap(), rules::parse(equivalent).unwrap(), "{text}");
            assert!(rules::warnings(text)[0].contains("has no effect"), "{text}");
            assert_eq!(protocol(text), LENIENT_SYNTAX, "{text}");
            assert!(protocol(equivalent) < LENIENT_SYNTAX, "{equivalent}");
        }
        for text in [r#"key "a" { policy = "" }"#, r#"identity "a" { policy = "zz" }"#] {
            assert!(rules::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn empty_oidc_keys_and_bare_leeways_need_the_newer_protocol() {
        let config = |key: &str, value: Value| json!({ "JWTValidationPubKeys": "k", key: value }).to_string();
        let protocol = |config: String| {
            let method = Box::new(AuthMethod { config, ..AuthMethod::default() });
            Command::Table(TableCommand::AclAuthMethods(AclAuthMethodCommand::Set(method))).protocol()
        };
        for (text, equivalent) in [
            (config("OIDCClientID", json!("")), config("BoundIssuer", json!(""))),
            (config("OIDCScopes", Value::Null), config("BoundIssuer", json!(""))),
            (config("ClockSkewLeeway", json!(60)), config("ClockSkewLeeway", json!("60ns"))),
        ] {
            assert_eq!(JwtConfig::parse(&text).unwrap(), JwtConfig::parse(&equivalent).unwrap());
            assert_eq!(protocol(text), LENIENT_SYNTAX);
            assert!(protocol(equivalent) < LENIENT_SYNTAX);
        }
        let error = JwtConfig::parse(&config("OIDCClientSecret", json!("hunter2"))).unwrap_err();
        assert!(
            error.contains("'OIDCClientSecret' must not be set") && !error.contains("hunter2"),
            "{error}"
        );
    }
}
