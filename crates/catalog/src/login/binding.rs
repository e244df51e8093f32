//! Evaluates binding rules.
//!
//! Claims are only compared and inserted into names. They are never parsed as a selector, as `${…}` or as ACL
//! rules, and a name is validated after the claims have been inserted.

use super::Bindings;
use crate::acl::jwt::{Attributes, JwtConfig, LoginError};
use crate::acl::templates::Template;
use crate::api::acl::is_identity;
use crate::api::filter::{Filter, Shape, Work};
use crate::state::Catalog;
use crate::state::tables::acl::{
    AclAuthMethods, AclPolicies, AclRoles, BindingRule, Grants, Link, NodeIdentity, ServiceIdentity,
    TemplatedPolicy, builtin,
};
use crate::state::tables::prepared_queries::interpolation::{Scope, fill};

/// Maximum number of binding rules of an auth method. Every login evaluates all of them.
pub const RULES_MAX: usize = 1024;
/// Maximum length of `BindName` and `BindVars.Name`.
const NAME_BYTES_MAX: usize = 1024;
const TEMPLATED_POLICY: &str = "templated-policy";
const FIELDS: &[(&str, Shape)] = &[("value", Shape::TextMap), ("list", Shape::TextsMap)];

/// The result of one rule.
enum Binding {
    Service(String),
    Node(String),
    Role(String),
    Policy(String),
    Templated(TemplatedPolicy),
}

/// The variables of `${…}`.
struct Variables<'a> {
    config: &'a JwtConfig,
    attributes: &'a Attributes,
}

impl Scope for Variables<'_> {
    const NAME_PUNCTUATION: &'static str = "_.-";

    fn variable(&self, name: &str) -> Option<String> {
        let name = name.strip_prefix("value.")?;
        let is_mapped = self.config.values.values().any(|target| target == name);
        // Unicode's lowercase mapping would turn the Kelvin sign into `k`, and so one identity into another.
        let value = self.attributes.value.get(name).map(|value| value.to_ascii_lowercase());
        is_mapped.then(|| value.unwrap_or_default())
    }
}

/// Validates a rule for an auth method with this configuration.
pub fn check_rule(rule: &BindingRule, config: &JwtConfig) -> Result<(), String> {
    selector(rule)?;
    for (value, field) in [(&rule.bind_type, "BindType"), (&rule.bind_name, "BindName")] {
        if value.is_empty() {
            return Err(format!("no {field} is set"));
        }
    }
    if rule.bind_name.len().max(rule.variable.len()) > NAME_BYTES_MAX {
        return Err(format!("BindName and BindVars are limited to {NAME_BYTES_MAX} bytes each"));
    }
    if !rule.variable.is_empty() && rule.bind_type != TEMPLATED_POLICY {
        return Err(format!("BindVars can be set only with the BindType {TEMPLATED_POLICY:?}"));
    }
    let value = config.values.values().map(|target| (target.clone(), "example".to_owned())).collect();
    evaluate(rule, &Variables { config, attributes: &Attributes { value, ..Attributes::default() } })
        .map(drop)
}

/// Applies the rules of the auth method `method`. As in Consul, a role or policy that does not exist is skipped.
pub fn bind(
    catalog: &Catalog,
    method: &str,
    config: &JwtConfig,
    attributes: &Attributes,
    datacenter: &str,
) -> Result<Bindings, LoginError> {
    let methods = catalog.table::<AclAuthMethods>();
    let revision = methods.revision(method).ok_or_else(|| LoginError::NoMethod(method.to_owned()))?;
    let fields = serde_json::json!(attributes);
    let (mut roles, mut grants, mut work) = (Vec::new(), Grants::default(), Work::default());
    let link = |id: &str| Link { id: id.to_owned(), name: String::new() };
    let mut skipped = None;
    for rule in methods.rules_of(method) {
        let failed = |reason: String| LoginError::denied(format!("binding rule {}: {reason}", rule.id));
        if let Some(filter) = selector(rule).map_err(failed)? {
            if !filter.evaluate(&fields, &mut work).map_err(|limit| failed(limit.to_string()))? {
                continue;
            }
            if let Err(reason) = check_mapped(&filter, config) {
                skipped = Some(failed(reason));
                continue;
            }
        }
        match evaluate(rule, &Variables { config, attributes }).map_err(failed)? {
            Binding::Service(service_name) => {
                add(
                    &mut grants.service_identities,
                    ServiceIdentity { service_name, datacenters: Vec::new() },
                );
            }
            Binding::Node(node_name) => {
                add(
                    &mut grants.node_identities,
                    NodeIdentity { node_name, datacenter: datacenter.to_owned() },
                );
            }
            Binding::Templated(policy) => add(&mut grants.templated_policies, policy),
            Binding::Role(name) => {
                roles.extend(catalog.table::<AclRoles>().named(&name).map(|role| link(&role.id)));
            }
            Binding::Policy(name) => {
                let policy = catalog.table::<AclPolicies>().named(&name);
                grants.policies.extend(policy.map(|policy| link(&policy.id)));
            }
        }
    }
    if roles.is_empty() && grants == Grants::default() {
        return Err(skipped.unwrap_or(LoginError::denied(
            "no binding rule grants anything to this JWT; check the rules' selectors, and that the roles and \
             policies that they name exist",
        )));
    }
    Ok(Bindings { revision, roles, grants })
}

fn add<T: PartialEq>(items: &mut Vec<T>, item: T) {
    if !items.contains(&item) {
        items.push(item);
    }
}

/// Returns `None` for an empty selector, which matches every JWT.
fn selector(rule: &BindingRule) -> Result<Option<Filter>, String> {
    let filter = (!rule.selector.is_empty()).then(|| Filter::parse(&rule.selector, FIELDS));
    filter.transpose().map_err(|error| format!("Selector is invalid: {error}"))
}

/// Refuses a selector with a field that no mapping defines, because `banned not in list.gruops` matches every JWT.
/// Consul's clients expect that such a rule can be created, so only a login checks this.
fn check_mapped(filter: &Filter, config: &JwtConfig) -> Result<(), String> {
    for (field, setting, mappings) in
        [("value", "ClaimMappings", &config.values), ("list", "ListClaimMappings", &config.lists)]
    {
        let is_unmapped = |name: &&str| mappings.values().all(|target| target != name);
        if let Some(name) = filter.keys_of(field).into_iter().find(is_unmapped) {
            return Err(format!(
                "the selector uses the unknown name {name:?}; correct the selector, or add the claim to the auth \
                 method's {setting}"
            ));
        }
    }
    Ok(())
}

fn evaluate(rule: &BindingRule, variables: &Variables<'_>) -> Result<Binding, String> {
    let name = |is_valid: fn(&str) -> bool| interpolate("BindName", &rule.bind_name, variables, is_valid);
    match rule.bind_type.as_str() {
        "service" => name(is_identity).map(Binding::Service),
        "node" => name(is_identity).map(Binding::Node),
        "role" => name(is_link_name).map(Binding::Role),
        "policy" if builtin().iter().any(|policy| policy.name == rule.bind_name) => {
            Ok(Binding::Policy(rule.bind_name.clone()))
        }
        "policy" => name(is_link_name).map(Binding::Policy),
        TEMPLATED_POLICY => templated(rule, variables).map(Binding::Templated),
        other => {
            Err(format!("unknown BindType {other:?}; use service, node, role, policy or {TEMPLATED_POLICY}"))
        }
    }
}

fn templated(rule: &BindingRule, variables: &Variables<'_>) -> Result<TemplatedPolicy, String> {
    let template = rule.bind_name.clone();
    let known = Template::named(&template).ok_or_else(|| {
        format!("no templated policy is named {template:?}; see `acl templated-policy list`")
    })?;
    let name = match (known.variant_for(&rule.variable).needs_name(), rule.variable.is_empty()) {
        (true, false) => interpolate("BindVars", &rule.variable, variables, is_identity)?,
        (false, true) => String::new(),
        (true, true) => return Err(format!("the templated policy {template} needs a Name in BindVars")),
        (false, false) => return Err(format!("the templated policy {template} takes no BindVars")),
    };
    Ok(TemplatedPolicy { template, name, datacenters: Vec::new() })
}

fn interpolate(
    field: &str,
    text: &str,
    variables: &Variables<'_>,
    is_valid: fn(&str) -> bool,
) -> Result<String, String> {
    let name =
        fill(text, variables).map_err(|error| format!("invalid {field}: {error}"))?.map_err(|reason| {
            format!("invalid {field}: {reason}; the auth method's ClaimMappings define the variables")
        })?;
    if !is_valid(&name) {
        return Err(format!(
            "invalid {field}: the result {name:?} must consist of lowercase letters and digits, with '-' or '_' \
             between them"
        ));
    }
    Ok(name)
}

fn is_link_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}
