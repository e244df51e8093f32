//! The table of ACL policies, which are named sets of rules.

use std::fmt;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::grants::hash;
use super::{AclError, AclRow};
use crate::acl::{Rules, rules};
use crate::state::query::changed_keys;
use crate::state::tables::{Applied, Holder, Table};
use crate::state::{Catalog, CatalogError, Changes, Key, Reply, key_of};

/// Id of the policy that allows everything.
pub const GLOBAL_MANAGEMENT: &str = "00000000-0000-0000-0000-000000000001";
/// Id of the policy that allows reading everything.
pub const GLOBAL_READ_ONLY: &str = "00000000-0000-0000-0000-000000000002";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Policy {
    /// Its UUID.
    pub id: String,
    /// Its unique name.
    pub name: String,
    /// A human-readable description.
    pub description: String,
    /// The source text of its rules.
    pub rules: String,
    /// The datacenters in which it applies; all if empty.
    pub datacenters: Vec<String>,
    /// A hash of its content.
    pub hash: String,
    /// Raft index of its creation.
    pub create_index: u64,
    /// Raft index of its last change.
    pub modify_index: u64,
}

/// All policies.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "Vec<Policy>", into = "Vec<Policy>")]
pub struct AclPolicies {
    by_id: OrdMap<Key, Arc<Row>>,
    by_name: OrdMap<Key, Key>,
}

/// A policy with its parsed rules.
#[derive(Debug, Clone, PartialEq)]
struct Row {
    policy: Policy,
    rules: Rules,
}

/// A change to the table. Indexes and hashes in the command are ignored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclPolicyCommand {
    /// Writes the built-in policies, as defined by the leader's release.
    Builtin(Vec<Policy>),
    /// Adds a policy.
    Create(Box<Policy>),
    /// Replaces the policy with the same id.
    Update(Box<Policy>),
    /// Removes a policy.
    Delete { id: String },
}

impl fmt::Display for AclPolicyCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Builtin(_) => f.write_str("builtin policies"),
            Self::Create(policy) => write!(f, "create {} {}", policy.id, policy.name),
            Self::Update(policy) => write!(f, "update {} {}", policy.id, policy.name),
            Self::Delete { id } => write!(f, "delete {id}"),
        }
    }
}

/// The built-in policies, which every cluster has.
pub fn builtin() -> Vec<Policy> {
    let rules = |access: &str| {
        let named = |kind: &str| format!("{kind}_prefix \"\" {{\n\tpolicy = \"{access}\"\n}}\n");
        let intentions = format!("\tintentions = \"{access}\"\n");
        format!(
            "\nacl = \"{access}\"\n{}{}{}keyring = \"{access}\"\n{}operator = \"{access}\"\n{}\
             service_prefix \"\" {{\n\tpolicy = \"{access}\"\n{intentions}}}\n{}",
            named("agent"),
            named("event"),
            named("key"),
            named("node"),
            named("query"),
            named("session").trim_end()
        )
    };
    let policy = |id: &str, name: &str, description: &str, access| Policy {
        id: id.to_owned(),
        name: name.to_owned(),
        description: description.to_owned(),
        rules: rules(access),
        ..Policy::default()
    };
    vec![
        policy(
            GLOBAL_MANAGEMENT,
            "global-management",
            "Builtin Policy that grants unlimited access",
            "write",
        ),
        policy(
            GLOBAL_READ_ONLY,
            "builtin/global-read-only",
            "Builtin Policy that grants unlimited read-only access to all components",
            "read",
        ),
    ]
}

impl From<Vec<Policy>> for AclPolicies {
    fn from(policies: Vec<Policy>) -> Self {
        let mut table = Self::default();
        for policy in policies {
            table.insert(policy);
        }
        table
    }
}

impl From<AclPolicies> for Vec<Policy> {
    fn from(table: AclPolicies) -> Self {
        table.all().cloned().collect()
    }
}

impl AclPolicies {
    /// The ids of the policies that were deleted since `before`.
    pub(super) fn deleted_since<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = &'a str> {
        changed_keys(&before.by_id, &self.by_id).filter(|id| self.get(id).is_none())
    }

    /// All policies, sorted by id.
    pub fn all(&self) -> impl Iterator<Item = &Policy> {
        self.by_id.values().map(|row| &row.policy)
    }

    /// The policy with this id.
    pub fn get(&self, id: &str) -> Option<&Policy> {
        self.by_id.get(&key_of(id)).map(|row| &row.policy)
    }

    /// The policy with this name.
    pub fn named(&self, name: &str) -> Option<&Policy> {
        self.get(self.by_name.get(&key_of(name))?)
    }

    /// The rules of a policy, if it applies in `datacenter`.
    pub(super) fn rules(&self, id: &str, datacenter: &str) -> Option<&Rules> {
        let row = self.by_id.get(&key_of(id))?;
        let places = &row.policy.datacenters;
        (places.is_empty() || places.iter().any(|place| place == datacenter)).then_some(&row.rules)
    }

    /// The id of the policy that `link` refers to.
    pub(super) fn id_of(&self, link: &super::Link) -> Option<String> {
        let found = if link.id.is_empty() { self.named(&link.name) } else { self.get(&link.id) };
        found.map(|policy| policy.id.clone())
    }

    pub(super) fn insert(&mut self, policy: Policy) {
        let id = key_of(&policy.id);
        self.remove(&id);
        self.by_name.insert(key_of(&policy.name), id.clone());
        // Agents reject invalid rules before they reach the log, so unparsable rules may come from a later
        // release.
        let rules = rules::parse_stored(&policy.rules).unwrap_or_else(|_| Rules::closed());
        self.by_id.insert(id, Arc::new(Row { policy, rules }));
    }

    pub(super) fn remove(&mut self, id: &str) -> bool {
        let Some(row) = self.by_id.remove(id) else { return false };
        self.by_name.remove(&key_of(&row.policy.name));
        true
    }

    /// Adds or replaces a policy. Returns the stored policy and whether anything changed.
    fn set(&mut self, policy: &Policy, index: u64) -> Result<(Policy, bool), AclError> {
        if self.named(&policy.name).is_some_and(|other| !other.id.eq_ignore_ascii_case(&policy.id)) {
            return Err(AclError::PolicyNameTaken(policy.name.clone()));
        }
        let old = self.get(&policy.id);
        let texts = [policy.name.as_str(), &policy.description, &policy.rules];
        let mut policy = Policy {
            hash: hash(texts.into_iter().chain(policy.datacenters.iter().map(String::as_str))),
            create_index: old.map_or(index, |old| old.create_index),
            modify_index: old.map_or(index, |old| old.modify_index),
            ..policy.clone()
        };
        if old == Some(&policy) {
            return Ok((policy, false));
        }
        policy.modify_index = index;
        self.insert(policy.clone());
        Ok((policy, true))
    }

    fn update(&mut self, policy: &Policy, index: u64) -> Result<(Policy, bool), AclError> {
        let old = self.get(&policy.id).ok_or_else(|| AclError::NoPolicy(policy.id.clone()))?;
        let is_same = old.rules == policy.rules && old.datacenters == policy.datacenters;
        if is_builtin(&policy.id) && !is_same {
            return Err(AclError::BuiltinRules(old.name.clone()));
        }
        self.set(policy, index)
    }
}

pub(super) fn is_builtin(id: &str) -> bool {
    [GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY].contains(&id)
}

impl Table for AclPolicies {
    type Command = AclPolicyCommand;

    const HOLDER: Holder = Holder::Servers;
    const PROTOCOL: u32 = 2;

    fn written_at(&mut self, index: u64) {
        let policies = self.all().cloned();
        let written = policies.map(|policy| Policy { create_index: index, modify_index: index, ..policy });
        *self = written.collect::<Vec<_>>().into();
    }

    fn apply(
        &mut self,
        command: &AclPolicyCommand,
        catalog: &mut Catalog,
        _changes: &mut Changes,
    ) -> Result<Applied, CatalogError> {
        let index = catalog.index();
        let (policy, changed) = match command {
            AclPolicyCommand::Create(policy) => self.set(policy, index)?,
            AclPolicyCommand::Update(policy) => self.update(policy, index)?,
            AclPolicyCommand::Builtin(policies) => {
                let mut changed = false;
                for policy in policies {
                    // Keep the existing name and description, which users may have edited.
                    let described =
                        self.get(&policy.id).map(|old| (old.name.clone(), old.description.clone()));
                    let (name, description) =
                        described.unwrap_or_else(|| (policy.name.clone(), policy.description.clone()));
                    changed |= self.set(&Policy { name, description, ..policy.clone() }, index)?.1;
                }
                return Ok(Applied { reply: Reply::Done, changed });
            }
            AclPolicyCommand::Delete { id } => {
                if let Some(policy) = self.get(id).filter(|policy| is_builtin(&policy.id)) {
                    return Err(AclError::BuiltinPolicy(policy.name.clone()).into());
                }
                let changed = self.remove(&key_of(id));
                return Ok(Applied { reply: Reply::Bool(true), changed });
            }
        };
        Ok(Applied { reply: Reply::Acl(Box::new(AclRow::Policy(policy))), changed })
    }
}
