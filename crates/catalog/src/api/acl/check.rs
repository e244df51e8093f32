//! Validates tokens, policies and roles. Checks that depend on other rows are done in the catalog.

use std::time::Duration;

use corediscover_base::duration;
use corediscover_base::names::is_uuid;
use ring::digest::{SHA256, digest};

use super::GivenToken;
use crate::acl::rules;
use crate::acl::templates::Template;
use crate::state::tables::acl::{Grants, Policy, Role, TemplatedPolicy, Token, builtin};

/// Consul's limits on a token's lifetime.
pub(super) const EXPIRES_AFTER_MIN: Duration = Duration::from_mins(1);
const EXPIRES_AFTER_MAX: Duration = Duration::from_nanos(i64::MAX.unsigned_abs());
/// Longest name of a policy or role.
pub(super) const NAME_BYTES_MAX: usize = 128;
const ROLE_NAME_BYTES_MAX: usize = 256;
/// Longest name of a service or node in an identity.
const IDENTITY_BYTES_MAX: usize = 256;

/// Validates an id that is used to look up a row.
///
/// # Errors
/// Returns Consul's error message, as do all other checks in this module.
pub fn check_id(id: &str) -> Result<(), String> {
    if is_uuid(id) {
        return Ok(());
    }
    let problem = if id.len() == 36 { "Invalid UUID" } else { "UUID must be 36 characters" };
    Err(format!("index error: {problem}"))
}

/// Validates a create request and builds the token, whose ids may still be empty. `now` is in nanoseconds
/// since 1970.
pub fn new_token(given: GivenToken, now: u64) -> Result<Token, String> {
    if !given.token.accessor_id.is_empty() {
        check_accessor(&given.token.accessor_id)?;
    }
    if !given.token.secret_id.is_empty() && !is_uuid(given.token.secret_id.expose()) {
        return Err("Invalid Token: SecretID is not a valid UUID".to_owned());
    }
    let expires_at = end(&given, now)?;
    if !given.token.auth_method.is_empty() {
        return Err("AuthMethod field is disallowed outside of Login".to_owned());
    }
    check_token(&given)?;
    Ok(Token { created_at: now, expires_at, ..given.token })
}

/// Validates an update request and builds the updated token.
pub fn changed_token(given: GivenToken, now: u64) -> Result<Token, String> {
    check_accessor(&given.token.accessor_id)?;
    check_token(&given)?;
    // The expiration time is immutable, so the catalog rejects any value that differs from the stored one.
    let end = given.expires_at.and_then(|end| u64::try_from(end.as_nanosecond()).ok());
    let expires_at = if given.expires_after == 0 { end } else { Some(0) };
    Ok(Token { created_at: now, expires_at, ..given.token })
}

fn check_accessor(id: &str) -> Result<(), String> {
    check_id(id)
        .map_err(|error| format!("Failed acl token lookup by accessor: failed acl token lookup: {error}"))
}

fn check_token(given: &GivenToken) -> Result<(), String> {
    if given.has_rules {
        return Err("Rules cannot be specified for this token".to_owned());
    }
    let services = &given.token.grants.service_identities;
    if let Some(service) =
        services.iter().find(|service| given.token.local && !service.datacenters.is_empty())
    {
        let name = &service.service_name;
        return Err(format!(
            "Service identity {name:?} cannot specify a list of datacenters on a local token"
        ));
    }
    check_grants(&given.token.grants, "token")
}

/// The expiration time of a new token.
fn end(given: &GivenToken, now: u64) -> Result<Option<u64>, String> {
    let after = Duration::from_nanos(given.expires_after.unsigned_abs());
    let left = match given.expires_at {
        _ if given.expires_after < 0 => {
            return Err(format!("Token Expiration TTL '-{}' should be > 0", duration::format(after)));
        }
        None if after.is_zero() => return Ok(None),
        None => after,
        Some(_) if !after.is_zero() => {
            return Err("Token Expiration TTL and Expiration Time cannot both be set".to_owned());
        }
        Some(end) => {
            let end = u64::try_from(end.as_nanosecond().max(0)).unwrap_or(u64::MAX);
            let left = end.checked_sub(now).ok_or("ExpirationTime cannot be before CreateTime")?;
            Duration::from_nanos(left)
        }
    };
    for (is_wrong, word, limit) in [
        (left > EXPIRES_AFTER_MAX, "more", EXPIRES_AFTER_MAX),
        (left < EXPIRES_AFTER_MIN, "less", EXPIRES_AFTER_MIN),
    ] {
        if is_wrong {
            let (limit, left) = (duration::format(limit), duration::format(left));
            return Err(format!("ExpirationTime cannot be {word} than {limit} in the future (was {left})"));
        }
    }
    let left = u64::try_from(left.as_nanos()).unwrap_or(u64::MAX);
    Ok(Some(now.saturating_add(left)))
}

pub fn check_role(role: &Role) -> Result<(), String> {
    check_name("Role", &role.name, ROLE_NAME_BYTES_MAX)?;
    check_grants(&role.grants, "role")
}

/// Validates a policy, including its rules.
pub fn check_policy(policy: &Policy) -> Result<(), String> {
    if !builtin().iter().any(|builtin| builtin.name == policy.name) {
        // A name may have one slash, as in `team/web`. The prefix `builtin/` is reserved.
        let slashes = usize::from(!policy.name.starts_with('/') && !policy.name.starts_with("builtin/"));
        check_name("Policy", &policy.name.replacen('/', "-", slashes), NAME_BYTES_MAX)?;
    }
    rules::parse(&policy.rules).map(drop).map_err(|error| error.to_string())
}

pub(super) fn check_name(kind: &str, name: &str, bytes_max: usize) -> Result<(), String> {
    if name.is_empty() {
        return Err(format!("Invalid {kind}: no Name is set"));
    }
    let is_valid = name.len() <= bytes_max
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if is_valid {
        return Ok(());
    }
    Err(format!("Invalid {kind}: invalid Name. Only alphanumeric characters, '-' and '_' are allowed"))
}

/// Checks identities and templates; `owner` is `token` or `role`.
fn check_grants(grants: &Grants, owner: &str) -> Result<(), String> {
    const ALLOWED: &str = "has an invalid name. Only alphanumeric characters, '-' and '_' are allowed";
    for service in &grants.service_identities {
        let name = &service.service_name;
        if name.is_empty() {
            return Err(format!("Service identity is missing the service name field on this {owner}"));
        }
        check_case("Service", name)?;
        if !is_identity(name) {
            return Err(format!("Service identity {name:?} {ALLOWED}"));
        }
    }
    for node in &grants.node_identities {
        for (value, field) in [(&node.node_name, "node name"), (&node.datacenter, "datacenter")] {
            if value.is_empty() {
                return Err(format!("Node identity is missing the {field} field on this {owner}"));
            }
        }
        check_case("Node", &node.node_name)?;
        if !is_identity(&node.node_name) {
            return Err(format!("Node identity {ALLOWED}"));
        }
    }
    for policy in &grants.templated_policies {
        if policy.template.is_empty() {
            return Err(format!("templated policy is missing the template name field on this {owner}"));
        }
        check_templated(policy)?;
    }
    Ok(())
}

/// Rejects the name of an identity whose only fault is its case.
fn check_case(kind: &str, name: &str) -> Result<(), String> {
    let lowercase = name.to_ascii_lowercase();
    if lowercase == name || !is_identity(&lowercase) {
        return Ok(());
    }
    Err(format!(
        "{kind} identity {name:?} has an invalid name. Only lowercase alphanumeric characters, '-' and '_' are \
         allowed. Use {lowercase:?} here and in the registration, or attach a policy with a rule for {name:?}"
    ))
}

/// Checks that the template exists and that its required variables are set.
fn check_templated(policy: &TemplatedPolicy) -> Result<Template, String> {
    let name = &policy.template;
    let template =
        Template::named(name).ok_or_else(|| format!("no such ACL templated policy with Name {name:?}"))?;
    if template.needs_name() && policy.name.is_empty() {
        return Err(format!("validation error for templated policy {name:?}: name is required"));
    }
    Ok(template)
}

/// Renders a template with `name` as a synthetic policy.
pub fn preview(template: &str, name: &str) -> Result<Policy, String> {
    let (template, name) = (template.to_owned(), name.to_owned());
    let given = TemplatedPolicy { template, name, datacenters: Vec::new() };
    let rules = check_templated(&given)?.text_for(&given.name);
    let digest = digest(&SHA256, rules.as_bytes());
    let id: String = digest.as_ref()[..16].iter().map(|byte| format!("{byte:02x}")).collect();
    Ok(Policy {
        name: format!("synthetic-policy-{id}"),
        description: format!("synthetic policy generated from templated policy: {}", given.template),
        id,
        rules,
        ..Policy::default()
    })
}

/// Whether `name` is a valid identity name: lower-case letters and digits, with `-` and `_` allowed between
/// them.
pub(crate) fn is_identity(name: &str) -> bool {
    let is_inner = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_".contains(&byte);
    name.len() <= IDENTITY_BYTES_MAX
        && name.bytes().all(is_inner)
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.ends_with(|last: char| last.is_ascii_alphanumeric())
}
