//! The table that records which tokens belong to which machine.
//!
//! Machine tokens are ordinary tokens. A token that is listed here but missing from the token table was deleted by
//! an operator. It is not created again, so its agent has to generate a new secret.

use std::collections::BTreeMap;
use std::fmt;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::enrollment::{Enrollment, link};
use super::{
    AclPolicies, AclPolicyCommand, AclRoleCommand, AclRoles, AclSecurity, AclTokenCommand, AclTokens, Grants,
    Link, Policy, Role, Token,
};
use crate::acl::{MachineToken, SecurityMode};
use crate::encoding::pairs;
use crate::state::tables::{Applied, Holder, Table};
use crate::state::{Catalog, CatalogError, Changes, Reply, TableCommand};

/// The machines that have registered tokens.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AclMachines {
    #[serde(with = "pairs")]
    by_node_id: OrdMap<String, Machine>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Machine {
    node: String,
    /// `None` for a removed machine, whose row lists only the tokens that an operator had deleted.
    policy_id: Option<String>,
    accessor_ids: BTreeMap<MachineToken, String>,
}

/// A change to the table, and to the tokens, policies and roles of machines.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclMachineCommand {
    /// Creates the missing rows of a machine. Replies false, and creates nothing, if the leader would remove them
    /// again because the node is not in the catalog or needs no tokens.
    Enroll(Box<Enrollment>),
    /// Deletes the tokens of these machines.
    Remove { node_ids: Vec<String> },
}

impl fmt::Display for AclMachineCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Enroll(enrollment) => write!(f, "enroll {}", enrollment.node),
            Self::Remove { node_ids } => write!(f, "remove {} machines", node_ids.len()),
        }
    }
}

impl AclMachines {
    /// The node id and node name of each machine that has tokens.
    pub fn enrolled(&self) -> impl Iterator<Item = (&str, &str)> {
        let enrolled = self.by_node_id.iter().filter(|(_, machine)| machine.policy_id.is_some());
        enrolled.map(|(id, machine)| (id.as_str(), machine.node.as_str()))
    }

    /// Whether this is the accessor id of a machine token.
    pub fn has_token(&self, accessor_id: &str) -> bool {
        self.by_node_id.values().flat_map(|machine| machine.accessor_ids.values()).any(|id| id == accessor_id)
    }

    /// Deletes the tokens of all machines from `catalog`, and returns the table that remains.
    pub(in crate::state) fn remove_all(catalog: &mut Catalog) -> Result<Self, CatalogError> {
        let mut table = catalog.table::<Self>().clone();
        let node_ids = table.by_node_id.keys().cloned().collect();
        table.apply(&AclMachineCommand::Remove { node_ids }, catalog, &mut Changes::default())?;
        Ok(table)
    }
}

impl Table for AclMachines {
    type Command = AclMachineCommand;

    const HOLDER: Holder = Holder::Servers;
    const PROTOCOL: u32 = SecurityMode::PROTOCOL;

    fn apply(
        &mut self,
        command: &AclMachineCommand,
        catalog: &mut Catalog,
        changes: &mut Changes,
    ) -> Result<Applied, CatalogError> {
        let mut draft = Draft { machines: self.clone(), catalog: catalog.clone(), changes: changes.clone() };
        let mut changed = false;
        match command {
            AclMachineCommand::Enroll(wanted) => {
                let needs_tokens =
                    wanted.is_secure || catalog.table::<AclSecurity>().mode != SecurityMode::Off;
                if !needs_tokens || catalog.node_with_id(&wanted.node_id).is_none() {
                    return Ok(Applied { reply: Reply::Bool(false), changed });
                }
                changed = draft.enroll(wanted)?;
            }
            AclMachineCommand::Remove { node_ids } => {
                for node_id in node_ids {
                    changed |= draft.remove(node_id)?;
                }
            }
        }
        (*self, *catalog, *changes) = (draft.machines, draft.catalog, draft.changes);
        Ok(Applied { reply: Reply::Bool(true), changed })
    }
}

/// A copy of the state. A command writes to several tables, and must change nothing if one write is rejected.
struct Draft {
    machines: AclMachines,
    catalog: Catalog,
    changes: Changes,
}

impl Draft {
    fn write(&mut self, command: &TableCommand) -> Result<(), CatalogError> {
        self.catalog.apply_table(command, &mut self.changes).map(drop)
    }

    fn has_policy(&self, id: &str) -> bool {
        self.catalog.table::<AclPolicies>().get(id).is_some()
    }

    fn set_policy(&mut self, policy: &Policy) -> Result<(), CatalogError> {
        self.write(&TableCommand::AclPolicies(AclPolicyCommand::Create(Box::new(policy.clone()))))
    }

    fn delete_token(&mut self, accessor_id: String) -> Result<(), CatalogError> {
        self.write(&TableCommand::AclTokens(AclTokenCommand::Delete { accessor_id }))
    }

    /// Returns whether the machine's row changed.
    fn enroll(&mut self, wanted: &Enrollment) -> Result<bool, CatalogError> {
        let before = self.machines.by_node_id.get(&wanted.node_id).cloned().unwrap_or_default();
        let is_renamed = before.node != wanted.node;
        let missing = wanted.builtin.iter().filter(|policy| !self.has_policy(&policy.id)).cloned().collect();
        self.write(&TableCommand::AclPolicies(AclPolicyCommand::Builtin(missing)))?;
        let policy = &wanted.agent_policy;
        if let Some(id) = before.policy_id.clone().filter(|id| *id != policy.id) {
            self.write(&TableCommand::AclPolicies(AclPolicyCommand::Delete { id }))?;
        }
        if is_renamed || !self.has_policy(&policy.id) {
            self.set_policy(policy)?;
        }
        let mut accessor_ids = before.accessor_ids.clone();
        for (kind, token) in &wanted.tokens {
            match accessor_ids.insert(*kind, token.accessor_id.clone()) {
                Some(known) if known == token.accessor_id => {
                    if is_renamed {
                        self.rename(token, &before.node)?;
                    }
                    continue;
                }
                Some(replaced) => self.delete_token(replaced)?,
                None => {}
            }
            let role = wanted.shared.get(kind).map(|policy| self.role(policy)).transpose()?;
            let token = Token { roles: role.into_iter().collect(), ..token.clone() };
            self.write(&TableCommand::AclTokens(AclTokenCommand::Create(Box::new(token))))?;
        }
        let machine = Machine { node: wanted.node.clone(), policy_id: Some(policy.id.clone()), accessor_ids };
        let changed = machine != before;
        self.machines.by_node_id.insert(wanted.node_id.clone(), machine);
        Ok(changed)
    }

    /// Moves a token to its node's new name, and keeps the permissions that an operator has added.
    fn rename(&mut self, wanted: &Token, old_name: &str) -> Result<(), CatalogError> {
        let Some(stored) = self.catalog.table::<AclTokens>().get(&wanted.accessor_id) else { return Ok(()) };
        let mut token = Token { description: wanted.description.clone(), ..stored.shown(&self.catalog) };
        token.grants.node_identities.retain(|identity| identity.node_name != old_name);
        token.grants.node_identities.extend_from_slice(&wanted.grants.node_identities);
        self.write(&TableCommand::AclTokens(AclTokenCommand::Update(Box::new(token))))
    }

    /// Finds or creates a unit's role. An existing role or policy is never changed.
    fn role(&mut self, initial: &Policy) -> Result<Link, CatalogError> {
        let Policy { id, name, description, .. } = initial.clone();
        let (roles, policies) = (self.catalog.table::<AclRoles>(), self.catalog.table::<AclPolicies>());
        if let Some(role) = roles.get(&id).or_else(|| roles.named(&name)) {
            return Ok(link(&role.id));
        }
        let existing = policies.get(&id).or_else(|| policies.named(&name)).map(|policy| link(&policy.id));
        if existing.is_none() {
            self.set_policy(initial)?;
        }
        let grants = Grants { policies: vec![existing.unwrap_or_else(|| link(&id))], ..Grants::default() };
        let role = Role { id, name, description, grants, ..Role::default() };
        self.write(&TableCommand::AclRoles(AclRoleCommand::Create(Box::new(role))))?;
        Ok(link(&initial.id))
    }

    /// Returns whether the machine's row changed.
    fn remove(&mut self, node_id: &str) -> Result<bool, CatalogError> {
        let Some(Machine { node, policy_id: Some(id), accessor_ids }) =
            self.machines.by_node_id.get(node_id).cloned()
        else {
            return Ok(false);
        };
        self.write(&TableCommand::AclPolicies(AclPolicyCommand::Delete { id }))?;
        let tokens = self.catalog.table::<AclTokens>();
        let (valid, revoked): (BTreeMap<_, _>, BTreeMap<_, _>) =
            accessor_ids.into_iter().partition(|(_, id)| tokens.get(id).is_some());
        for accessor_id in valid.into_values() {
            self.delete_token(accessor_id)?;
        }
        if revoked.is_empty() {
            self.machines.by_node_id.remove(node_id);
        } else {
            // The machine may return with the secrets that were revoked while it was down.
            let machine = Machine { node, policy_id: None, accessor_ids: revoked };
            self.machines.by_node_id.insert(node_id.to_owned(), machine);
        }
        Ok(true)
    }
}
