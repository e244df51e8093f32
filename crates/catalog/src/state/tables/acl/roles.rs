//! The table of ACL roles, which are sets of permissions that tokens can share.

use std::fmt;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::grants::{self, Grants, Link};
use super::{AclError, AclPolicies, AclRow};
use crate::state::query::changed_keys;
use crate::state::tables::{Applied, Holder, Table};
use crate::state::{Catalog, CatalogError, Changes, Key, Reply, key_of};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Role {
    /// Its UUID.
    pub id: String,
    /// Its unique name.
    pub name: String,
    /// A human-readable description.
    pub description: String,
    /// The sources of its permissions.
    pub grants: Grants,
    /// A hash of its content.
    pub hash: String,
    /// Raft index of its creation.
    pub create_index: u64,
    /// Raft index of its last change.
    pub modify_index: u64,
}

/// All roles.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "Vec<Role>", into = "Vec<Role>")]
pub struct AclRoles {
    by_id: OrdMap<Key, Arc<Role>>,
    by_name: OrdMap<Key, Key>,
}

/// A change to the table. Indexes and hashes in the command are ignored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclRoleCommand {
    /// Adds a role.
    Create(Box<Role>),
    /// Replaces the role with the same id.
    Update(Box<Role>),
    /// Removes a role.
    Delete { id: String },
}

impl fmt::Display for AclRoleCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create(role) => write!(f, "create {} {}", role.id, role.name),
            Self::Update(role) => write!(f, "update {} {}", role.id, role.name),
            Self::Delete { id } => write!(f, "delete {id}"),
        }
    }
}

impl From<Vec<Role>> for AclRoles {
    fn from(roles: Vec<Role>) -> Self {
        let mut table = Self::default();
        for role in roles {
            table.insert(role);
        }
        table
    }
}

impl From<AclRoles> for Vec<Role> {
    fn from(table: AclRoles) -> Self {
        table.all().cloned().collect()
    }
}

impl AclRoles {
    /// The ids of the roles that were deleted since `before`.
    pub(super) fn deleted_since<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = &'a str> {
        changed_keys(&before.by_id, &self.by_id).filter(|id| self.get(id).is_none())
    }

    /// All roles in stored form, sorted by id.
    pub fn all(&self) -> impl Iterator<Item = &Role> {
        self.by_id.values().map(Arc::as_ref)
    }

    /// The role with this id, in stored form.
    pub(super) fn get(&self, id: &str) -> Option<&Role> {
        self.by_id.get(&key_of(id)).map(Arc::as_ref)
    }

    /// The role with this name, in stored form.
    pub(crate) fn named(&self, name: &str) -> Option<&Role> {
        self.get(self.by_name.get(&key_of(name))?)
    }

    /// The id of the role that `link` refers to.
    pub(super) fn id_of(&self, link: &Link) -> Option<String> {
        let found = if link.id.is_empty() { self.named(&link.name) } else { self.get(&link.id) };
        found.map(|role| role.id.clone())
    }

    /// The number of roles.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub(super) fn insert(&mut self, role: Role) {
        let id = key_of(&role.id);
        self.remove(&id);
        self.by_name.insert(key_of(&role.name), id.clone());
        self.by_id.insert(id, Arc::new(role));
    }

    pub(super) fn remove(&mut self, id: &str) -> bool {
        let Some(role) = self.by_id.remove(id) else { return false };
        self.by_name.remove(&key_of(&role.name));
        true
    }

    /// Adds or replaces a role. Returns the stored role and whether anything changed.
    fn set(&mut self, role: &Role, catalog: &Catalog) -> Result<(Role, bool), AclError> {
        if self.named(&role.name).is_some_and(|other| !other.id.eq_ignore_ascii_case(&role.id)) {
            return Err(AclError::RoleNameTaken(role.name.clone()));
        }
        let (index, old) = (catalog.index(), self.get(&role.id));
        let grants = role.grants.stored(catalog.table::<AclPolicies>())?;
        let texts = [role.name.as_str(), &role.description].into_iter().chain(grants.texts());
        let mut role = Role {
            hash: grants::hash(texts),
            create_index: old.map_or(index, |old| old.create_index),
            modify_index: old.map_or(index, |old| old.modify_index),
            grants,
            ..role.clone()
        };
        if old == Some(&role) {
            return Ok((role, false));
        }
        role.modify_index = index;
        self.insert(role.clone());
        Ok((role, true))
    }
}

impl Role {
    /// Converts to the response form.
    pub(super) fn shown(&self, policies: &AclPolicies) -> Self {
        Self { grants: self.grants.shown(policies), ..self.clone() }
    }
}

impl Table for AclRoles {
    type Command = AclRoleCommand;

    const HOLDER: Holder = Holder::Servers;
    const PROTOCOL: u32 = 2;

    fn written_at(&mut self, index: u64) {
        let roles = self.all().cloned();
        let written = roles.map(|role| Role { create_index: index, modify_index: index, ..role });
        *self = written.collect::<Vec<_>>().into();
    }

    fn apply(
        &mut self,
        command: &AclRoleCommand,
        catalog: &mut Catalog,
        _changes: &mut Changes,
    ) -> Result<Applied, CatalogError> {
        let (role, changed) = match command {
            AclRoleCommand::Update(role) if self.get(&role.id).is_none() => {
                return Err(AclError::NoRole(role.id.clone()).into());
            }
            AclRoleCommand::Create(role) | AclRoleCommand::Update(role) => self.set(role, catalog)?,
            AclRoleCommand::Delete { id } => {
                let changed = self.remove(&key_of(id));
                return Ok(Applied { reply: Reply::Bool(true), changed });
            }
        };
        let role = role.shown(catalog.table::<AclPolicies>());
        Ok(Applied { reply: Reply::Acl(Box::new(AclRow::Role(role))), changed })
    }
}
