//! Copies policies, roles and global tokens from the primary datacenter, and records which rows are copies.
//!
//! Replication changes and deletes only copies. A row that this datacenter already had becomes a copy only if it
//! equals the primary's, as it does after both were migrated from Consul.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use corediscover_base::secret::Secret;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::policies::is_builtin;
use super::{AclPolicies, AclRoles, AclRow, AclTokens, Grants, Policy, Role, Token};
use crate::acl::ANONYMOUS;
use crate::encoding::pairs;
use crate::state::tables::{Applied, Holder, Table};
use crate::state::{Catalog, CatalogError, Changes, Key, Reply, TableName, key_of};

/// Identifies a row by its id in lower case. Tokens sort first, so that they are deleted before their policies.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RowId {
    Token(Key),
    Role(Key),
    Policy(Key),
}

impl RowId {
    /// `None` for a row that is never replicated.
    pub(super) fn of(row: &AclRow) -> Option<Self> {
        match row {
            AclRow::Token(token) if !token.local => Some(Self::Token(key_of(&token.accessor_id))),
            AclRow::Role(role) => Some(Self::Role(key_of(&role.id))),
            AclRow::Policy(policy) if !is_builtin(&policy.id) => Some(Self::Policy(key_of(&policy.id))),
            _ => None,
        }
    }

    fn stored(&self, catalog: &Catalog) -> Option<AclRow> {
        match self {
            Self::Token(id) => catalog.table::<AclTokens>().get(id).cloned().map(AclRow::Token),
            Self::Role(id) => catalog.table::<AclRoles>().get(id).cloned().map(AclRow::Role),
            Self::Policy(id) => catalog.table::<AclPolicies>().get(id).cloned().map(AclRow::Policy),
        }
    }
}

impl fmt::Display for RowId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Token(id) => write!(f, "token {id}"),
            Self::Role(id) => write!(f, "role {id}"),
            Self::Policy(id) => write!(f, "policy {id}"),
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AclReplication {
    /// The token with which the leader reads from the primary. It is stored, so that a new server needs none.
    pub token: Secret,
    /// The primary's [`Catalog::acl_index`] at the last complete copy.
    pub index: u64,
    #[serde(with = "pairs")]
    copies: OrdMap<RowId, ()>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ReplicationCommand {
    SetToken(Secret),
    /// Removes copies, then writes rows, then records the primary's `index` if it is given. Replies false unless
    /// the table's index is `if_index`, so that a deposed leader cannot bring back a revoked token.
    Copy {
        remove: Vec<RowId>,
        write: Vec<AclRow>,
        index: Option<u64>,
        if_index: u64,
    },
}

impl fmt::Display for ReplicationCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SetToken(_) => f.write_str("set token"),
            Self::Copy { remove, write, .. } => {
                write!(f, "remove {} rows and write {}", remove.len(), write.len())
            }
        }
    }
}

/// The differences between this datacenter and the primary.
#[derive(Debug, Default)]
pub struct ReplicationPlan {
    pub remove: Vec<RowId>,
    pub write: Vec<AclRow>,
    /// The primary's rows that are not copied, because a local row has the same id or secret.
    pub conflicts: Vec<RowId>,
}

impl AclReplication {
    /// The rows that a primary sends. A row comes after the rows that it links to.
    pub fn export(catalog: &Catalog) -> Vec<AclRow> {
        let policies = catalog.table::<AclPolicies>().all().cloned().map(AclRow::Policy);
        let roles = catalog.table::<AclRoles>().all().cloned().map(AclRow::Role);
        let tokens = catalog.table::<AclTokens>().all().cloned().map(AclRow::Token);
        policies.chain(roles).chain(tokens).filter(|row| RowId::of(row).is_some()).collect()
    }

    /// Whether this row exists and is not a copy, so that it is changed here and not in the primary.
    pub fn is_own(&self, catalog: &Catalog, id: &RowId) -> bool {
        !self.copies.contains_key(id) && id.stored(catalog).is_some()
    }

    /// Compares the catalog with all rows of the primary. Rows that have expired at `now` are left out.
    pub fn plan(&self, catalog: &Catalog, rows: &[AclRow], now: u64) -> ReplicationPlan {
        let (mut plan, mut present) = (ReplicationPlan::default(), BTreeSet::new());
        for row in rows.iter().filter(|row| !matches!(row, AclRow::Token(token) if token.is_expired(now))) {
            let Some(id) = RowId::of(row) else { continue };
            match self.copy_of(catalog, &id, row) {
                None => {
                    plan.conflicts.push(id);
                    continue;
                }
                Some(copy)
                    if self.copies.contains_key(&id)
                        && id.stored(catalog).map(without_indexes).as_ref() == Some(&copy) => {}
                Some(_) => plan.write.push(row.clone()),
            }
            present.insert(id);
        }
        plan.remove = self.copies.keys().filter(|id| !present.contains(id)).cloned().collect();
        plan
    }

    /// The form in which a row of the primary is stored; `None` if it would overwrite a local row.
    fn copy_of(&self, catalog: &Catalog, id: &RowId, row: &AclRow) -> Option<AclRow> {
        let mut copy = without_indexes(row.clone());
        // Leaving out a policy whose name is taken would drop its deny rules from the tokens that link to it.
        let (name, own_id, holder) = match &mut copy {
            AclRow::Policy(Policy { name, id, .. }) => {
                let holder = catalog.table::<AclPolicies>().named(name).map(|other| &other.id);
                (Some(name), id, holder)
            }
            AclRow::Role(Role { name, id, .. }) => {
                let holder = catalog.table::<AclRoles>().named(name).map(|other| &other.id);
                (Some(name), id, holder)
            }
            AclRow::Token(Token { accessor_id, secret_id, .. }) => {
                let holder = catalog.table::<AclTokens>().with_secret(&secret_id.hash());
                (None, accessor_id, holder.map(|other| &other.accessor_id))
            }
            _ => return None,
        };
        if holder.is_some_and(|holder| !holder.eq_ignore_ascii_case(own_id)) {
            name?.extend(["-", own_id.as_str()]);
        }
        let own = id.stored(catalog).filter(|_| !self.copies.contains_key(id)).map(without_indexes);
        let is_replaceable = match (own, &copy) {
            (None, _) => true,
            (Some(AclRow::Token(own)), AclRow::Token(copy)) => {
                let is_unused =
                    own.accessor_id == ANONYMOUS && own.roles.is_empty() && own.grants == Grants::default();
                is_unused || Token { created_at: copy.created_at, ..own } == *copy
            }
            (Some(own), copy) => own == *copy,
        };
        is_replaceable.then_some(copy)
    }

    /// Prepares a restored table: it keeps the current token, and the rows that are copies now stay copies.
    pub(in crate::state) fn restart_with(&mut self, current: &Self) {
        self.index = 0;
        self.copies.extend(current.copies.clone());
        if !current.token.is_empty() {
            self.token = current.token.clone();
        }
    }
}

fn without_indexes(mut row: AclRow) -> AclRow {
    if let Some((created, modified)) = indexes(&mut row) {
        (*created, *modified) = (0, 0);
    }
    row
}

fn indexes(row: &mut AclRow) -> Option<(&mut u64, &mut u64)> {
    match row {
        AclRow::Token(Token { create_index, modify_index, .. })
        | AclRow::Role(Role { create_index, modify_index, .. })
        | AclRow::Policy(Policy { create_index, modify_index, .. }) => Some((create_index, modify_index)),
        _ => None,
    }
}

/// Replaces or removes a row. The tables' own commands would reject the links to deleted rows that tokens may have.
fn store(catalog: &mut Catalog, changes: &mut Changes, id: &RowId, mut row: Option<AclRow>) {
    let index = catalog.index();
    let created = id.stored(catalog).as_mut().and_then(indexes).map_or(index, |(created, _)| *created);
    if let Some((create_index, modify_index)) = row.as_mut().and_then(indexes) {
        (*create_index, *modify_index) = (created, index);
    }
    let tables = &mut catalog.tables;
    match (id, row) {
        (_, Some(AclRow::Token(token))) => tables.acl_tokens.rows.insert(Arc::new(token)),
        (_, Some(AclRow::Role(role))) => tables.acl_roles.rows.insert(role),
        (_, Some(AclRow::Policy(policy))) => tables.acl_policies.rows.insert(policy),
        (RowId::Token(id), _) => _ = tables.acl_tokens.rows.remove(id),
        (RowId::Role(id), _) => _ = tables.acl_roles.rows.remove(id),
        (RowId::Policy(id), _) => _ = tables.acl_policies.rows.remove(id),
    }
    let (table_index, name) = match id {
        RowId::Token(_) => (&mut tables.acl_tokens.index, TableName::AclTokens),
        RowId::Role(_) => (&mut tables.acl_roles.index, TableName::AclRoles),
        RowId::Policy(_) => (&mut tables.acl_policies.index, TableName::AclPolicies),
    };
    *table_index = index;
    changes.tables.insert(name);
}

impl Table for AclReplication {
    type Command = ReplicationCommand;
    const HOLDER: Holder = Holder::Servers;
    const PROTOCOL: u32 = 8;

    fn apply(
        &mut self,
        command: &ReplicationCommand,
        catalog: &mut Catalog,
        changes: &mut Changes,
    ) -> Result<Applied, CatalogError> {
        match command {
            ReplicationCommand::SetToken(token) => {
                let changed = std::mem::replace(&mut self.token, token.clone()) != *token;
                Ok(Applied { reply: Reply::Done, changed })
            }
            ReplicationCommand::Copy { if_index, .. } if *if_index != catalog.table_index::<Self>() => {
                Ok(Applied { reply: Reply::Bool(false), changed: false })
            }
            ReplicationCommand::Copy { remove, write, index, .. } => {
                for id in remove.iter().filter(|id| self.copies.remove(*id).is_some()) {
                    store(catalog, changes, id, None);
                }
                for (id, row) in write.iter().filter_map(|row| Some((RowId::of(row)?, row))) {
                    if let Some(copy) = self.copy_of(catalog, &id, row) {
                        store(catalog, changes, &id, Some(copy));
                        self.copies.insert(id, ());
                    }
                }
                // Otherwise anybody could obtain a management token once this datacenter leaves the federation.
                catalog.tables.acl_tokens.rows.end_bootstrap(catalog.index);
                self.index = index.unwrap_or(self.index);
                Ok(Applied { reply: Reply::Bool(true), changed: true })
            }
        }
    }
}
