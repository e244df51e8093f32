//! The request and response of `/v1/acl/explain`, which shows why a token has or lacks a permission.

use serde::{Deserialize, Serialize};

use crate::acl::{Access, DefaultPolicy, Resource, rules};
use crate::acl_explain::{Rule, Source, TokenRules, decide};

/// Maximum number of overridden rules, and of notes, in a response.
const LISTED_MAX: usize = 100;

/// Parses the permission to explain.
///
/// # Errors
/// Returns a message that lists the valid values.
pub fn parse_permission<'a>(
    kind: &str,
    name: &'a str,
    access: &str,
) -> Result<(Resource<'a>, Access), String> {
    let resource = super::question::resource(kind, name).ok_or_else(|| {
        format!(
            "The resource {kind:?} is unknown. Use acl, agent, event, key, keyring, mesh, node, operator, \
             peering, query, service or session."
        )
    })?;
    let is_unnamed = matches!(
        resource,
        Resource::Acl | Resource::Keyring | Resource::Mesh | Resource::Operator | Resource::Peering
    );
    if is_unnamed && !name.is_empty() {
        return Err(format!("The resource {kind} has no names. Omit the name {name:?}."));
    }
    super::question::with_access(resource, access).ok_or_else(|| {
        let valid = if kind == "key" { "read, write, list or write-prefix" } else { "read or write" };
        format!("The access {access:?} is not valid for the resource {kind}. Use {valid}.")
    })
}

/// A verdict with its cause.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Explanation {
    pub allowed: bool,
    pub decided_by: DecidedBy,
    /// The cause, as a sentence.
    pub summary: String,
    /// The deciding rule.
    pub rule: Option<RuleRow>,
    pub overridden: Vec<RuleRow>,
    /// The number of overridden rules and notes that exceed the limit.
    pub omitted: usize,
    pub notes: Vec<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DecidedBy {
    Rule,
    DefaultPolicy,
    /// The response has only the verdict.
    #[default]
    Unknown,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RuleRow {
    /// The rule in HCL.
    pub text: String,
    pub source: Source,
    /// Why the rule is overridden; empty for the deciding rule.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
}

impl Explanation {
    /// Explains whether a token has the `wanted` access to a resource.
    pub fn new(token: &TokenRules, default: DefaultPolicy, resource: Resource<'_>, wanted: Access) -> Self {
        let decision = decide(token, default, resource, wanted);
        let row = |rule: &Rule<'_>, reason: String| RuleRow {
            text: rule.to_string(),
            source: rule.source.clone(),
            reason,
        };
        let summary = match decision.rule.map(|rule| rule.access) {
            Some(Access::Deny) => "A rule denies access.".to_owned(),
            Some(access) if decision.is_allowed => {
                format!("A rule grants {} access.", rules::word_of(access))
            }
            Some(access) => format!("A rule limits the token to {} access.", rules::word_of(access)),
            None if decision.is_allowed => "No rule matches, and the default policy is allow.".to_owned(),
            None if default == DefaultPolicy::Deny => {
                "No rule matches, and the default policy is deny.".to_owned()
            }
            None => "No rule matches, and the default policy never grants access to ACLs.".to_owned(),
        };
        let overridden = decision.overridden.iter().take(LISTED_MAX);
        Self {
            allowed: decision.is_allowed,
            decided_by: if decision.rule.is_some() { DecidedBy::Rule } else { DecidedBy::DefaultPolicy },
            summary,
            rule: decision.rule.map(|rule| row(&rule, String::new())),
            overridden: overridden.map(|(rule, reason)| row(rule, reason.to_string())).collect(),
            omitted: decision.overridden.len().saturating_sub(LISTED_MAX)
                + token.notes.len().saturating_sub(LISTED_MAX),
            notes: token.notes.iter().take(LISTED_MAX).cloned().collect(),
        }
    }

    /// A verdict without rules. `summary` states why there are none.
    pub fn verdict(allowed: bool, summary: &str) -> Self {
        Self { allowed, summary: summary.to_owned(), ..Self::default() }
    }
}
