//! Collects a token's rules together with the policies, roles and identities that they come from.

use std::collections::BTreeMap;
use std::{fmt, slice};

use serde::{Deserialize, Serialize};

use crate::acl::templates::{NODE, SERVICE, Template};
use crate::acl::{Rules, discovery_rules, rules};
use crate::state::tables::acl::{Grants, Policy, Role, Token};

/// The origin of a rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Source {
    pub kind: SourceKind,
    /// The policy's id; empty for other kinds.
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    /// The role through which the token has this source.
    pub role: Option<RoleLink>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SourceKind {
    Policy,
    ServiceIdentity,
    NodeIdentity,
    TemplatedPolicy,
    /// The rules that the security mode `on` adds for requests without a token.
    SecurityMode,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RoleLink {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
}

/// The unmerged rules of a token in one datacenter.
#[derive(Debug, Clone, Default)]
pub struct TokenRules {
    datacenter: String,
    pub(super) sources: Vec<(Source, Rules)>,
    /// Warnings about sources and rules that do not have the effect that they appear to have.
    pub notes: Vec<String>,
}

impl TokenRules {
    /// Collects the rules of `token`. A link to a row that is not in `roles` or `policies` grants nothing.
    pub fn new(token: &Token, roles: &[Role], policies: &[Policy], datacenter: &str) -> Self {
        let roles: BTreeMap<_, _> = roles.iter().map(|role| (role.id.as_str(), role)).collect();
        let policies: BTreeMap<_, _> = policies.iter().map(|policy| (policy.id.as_str(), policy)).collect();
        let mut collected = Self { datacenter: datacenter.to_owned(), ..Self::default() };
        collected.add_grants(&token.grants, None, &policies);
        for role in token.roles.iter().filter_map(|link| roles.get(link.id.as_str()).copied()) {
            collected.add_grants(&role.grants, Some(role), &policies);
        }
        collected
    }

    /// Adds the rules of [`Permissions::with_discovery`](crate::acl::Permissions::with_discovery).
    pub fn add_discovery(&mut self) {
        self.add(Source::new(SourceKind::SecurityMode, "on", None), &[], discovery_rules());
    }

    fn add_grants(&mut self, grants: &Grants, role: Option<&Role>, policies: &BTreeMap<&str, &Policy>) {
        for policy in grants.policies.iter().filter_map(|link| policies.get(link.id.as_str())) {
            let source =
                Source { id: policy.id.clone(), ..Source::new(SourceKind::Policy, &policy.name, role) };
            let warnings = rules::warnings(&policy.rules);
            self.notes.extend(warnings.iter().map(|warning| format!("In the {source}, {warning}.")));
            let rules = rules::parse_stored(&policy.rules).unwrap_or_else(|_| self.unsupported(&source));
            self.add(source, &policy.datacenters, rules);
        }
        for service in &grants.service_identities {
            let source = Source::new(SourceKind::ServiceIdentity, &service.service_name, role);
            self.add(source, &service.datacenters, SERVICE.rules_for(&service.service_name));
        }
        for node in &grants.node_identities {
            let source = Source::new(SourceKind::NodeIdentity, &node.node_name, role);
            self.add(source, slice::from_ref(&node.datacenter), NODE.rules_for(&node.node_name));
        }
        for policy in &grants.templated_policies {
            let name = format!("{} {}", policy.template, policy.name);
            let source = Source::new(SourceKind::TemplatedPolicy, name.trim_end(), role);
            let rules = Template::named(&policy.template)
                .map_or_else(|| self.unsupported(&source), |template| template.rules_for(&policy.name));
            self.add(source, &policy.datacenters, rules);
        }
    }

    fn add(&mut self, source: Source, datacenters: &[String], rules: Rules) {
        if datacenters.is_empty() || datacenters.contains(&self.datacenter) {
            self.sources.push((source, rules));
        } else {
            self.notes.push(format!("The {source} does not apply in the datacenter {:?}.", self.datacenter));
        }
    }

    fn unsupported(&mut self, source: &Source) -> Rules {
        self.notes.push(format!(
            "This release cannot parse the {source}, and treats it as a denial of everything."
        ));
        Rules::closed()
    }
}

impl Source {
    fn new(kind: SourceKind, name: &str, role: Option<&Role>) -> Self {
        let role = role.map(|role| RoleLink { id: role.id.clone(), name: role.name.clone() });
        Self { kind, id: String::new(), name: name.to_owned(), role }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            SourceKind::Policy => "policy",
            SourceKind::ServiceIdentity => "service identity",
            SourceKind::NodeIdentity => "node identity",
            SourceKind::TemplatedPolicy => "templated policy",
            SourceKind::SecurityMode => "security mode",
        };
        write!(f, "{kind} {:?}", self.name)?;
        self.role.as_ref().map_or(Ok(()), |role| write!(f, " of role {:?}", role.name))
    }
}
