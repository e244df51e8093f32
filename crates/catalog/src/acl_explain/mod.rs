//! Finds the rule that decides a request, and the rules that it overrides.
//!
//! [`Permissions`](crate::acl::Permissions) merges a token's rules and discards their sources, so this module
//! evaluates the unmerged rules. A property test checks that both reach the same verdict.

mod sources;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt;

pub use self::sources::{RoleLink, Source, SourceKind, TokenRules};
use crate::acl::{Access, DefaultPolicy, Kind, Resource, of_resource, rules};

/// One rule of a token. It is displayed as HCL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rule<'a> {
    pub kind: Kind,
    /// The name or prefix; empty for a kind without names.
    pub name: &'a str,
    pub is_exact: bool,
    pub access: Access,
    pub source: &'a Source,
}

/// The reason why the deciding rule takes precedence over another rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Precedence {
    ExactName,
    LongerPrefix,
    Denial,
    HigherAccess,
    /// Both rules are equal, but have different sources.
    Duplicate,
    /// The request writes a whole prefix, and the deciding rule protects some of its keys.
    ProtectedKeys,
    /// A `mesh` or `peering` rule replaces the `operator` rule.
    OwnKind,
}

/// A verdict with its cause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision<'a> {
    pub is_allowed: bool,
    /// The deciding rule; `None` if the default policy decides.
    pub rule: Option<Rule<'a>>,
    /// The other matching rules, with the most specific first.
    pub overridden: Vec<(Rule<'a>, Precedence)>,
}

/// Decides whether a token has the `wanted` access to a resource.
pub fn decide<'a>(
    token: &'a TokenRules,
    default: DefaultPolicy,
    resource: Resource<'_>,
    wanted: Access,
) -> Decision<'a> {
    let (kind, name) = of_resource(resource);
    let writes_prefix = matches!(resource, Resource::KeyPrefix(_)) && wanted == Access::Write;
    let mut matching = ranked(token, kind);
    if matches!(kind, Kind::Mesh | Kind::Peering) {
        matching.extend(ranked(token, Kind::Operator));
    }
    let protecting = if writes_prefix { protecting(&matching, name) } else { None };
    matching.retain(|rule| {
        let covers =
            if rule.is_exact { rule.name == name && !writes_prefix } else { name.starts_with(rule.name) };
        covers || protecting.is_some_and(|protecting| protecting.target() == rule.target())
    });
    let Some(rule) = protecting.or(matching.first().copied()) else {
        let is_allowed = default == DefaultPolicy::Allow && kind != Kind::Acl;
        return Decision { is_allowed, rule: None, overridden: Vec::new() };
    };
    let others = matching.into_iter().filter(|other| *other != rule);
    Decision {
        is_allowed: rule.access != Access::Deny && rule.access >= wanted,
        rule: Some(rule),
        overridden: others.map(|other| (other, rule.precedence_over(&other, protecting.is_some()))).collect(),
    }
}

/// Lists the rules of one kind in the order of their precedence.
fn ranked(token: &TokenRules, kind: Kind) -> Vec<Rule<'_>> {
    let rules = token.sources.iter().flat_map(|(source, rules)| {
        rules.of_kind(kind).map(move |(name, is_exact, access)| Rule { kind, name, is_exact, access, source })
    });
    let mut rules: Vec<_> = rules.collect();
    rules.sort_by_key(|rule| {
        Reverse((rule.is_exact, rule.name.len(), rule.access == Access::Deny, rule.access))
    });
    rules
}

/// Finds the strictest rule that withholds write access from keys under `prefix`.
fn protecting<'a>(ranked: &[Rule<'a>], prefix: &str) -> Option<Rule<'a>> {
    // Only the first rule for each target has an effect.
    let mut seen = BTreeSet::new();
    let effective = ranked.iter().filter(|rule| rule.name.starts_with(prefix) && seen.insert(rule.target()));
    effective.filter(|rule| rule.access < Access::Write).min_by_key(|rule| rule.access).copied()
}

impl<'a> Rule<'a> {
    fn target(&self) -> (Kind, &'a str, bool) {
        (self.kind, self.name, self.is_exact)
    }

    fn precedence_over(&self, other: &Self, protects_keys: bool) -> Precedence {
        if self.target() == other.target() {
            match self.access {
                access if access == other.access => Precedence::Duplicate,
                Access::Deny => Precedence::Denial,
                _ => Precedence::HigherAccess,
            }
        } else if self.kind != other.kind {
            Precedence::OwnKind
        } else if protects_keys {
            Precedence::ProtectedKeys
        } else if self.is_exact {
            Precedence::ExactName
        } else {
            Precedence::LongerPrefix
        }
    }
}

impl fmt::Display for Rule<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&rules::one_line(self.kind, self.name, self.is_exact, self.access))
    }
}

impl fmt::Display for Precedence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ExactName => "A rule for the exact name takes precedence over a prefix.",
            Self::LongerPrefix => "The longer prefix takes precedence.",
            Self::Denial => "For the same name, a denial takes precedence.",
            Self::HigherAccess => "For the same name, the higher access level takes precedence.",
            Self::Duplicate => "It equals the deciding rule, so removing only one of them changes nothing.",
            Self::ProtectedKeys => "Writing a prefix needs write access to every key under it.",
            Self::OwnKind => "The operator rule applies only if the resource has no rule of its own.",
        })
    }
}
