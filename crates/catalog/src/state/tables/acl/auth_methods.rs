//! The table of auth methods and their binding rules.

use std::fmt;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::{AclError, AclRow, AclTokens, Token};
use crate::encoding::pairs;
use crate::state::tables::{Applied, Holder, Table, TableName};
use crate::state::{Catalog, CatalogError, Changes, Key, Reply, key_of};

/// An issuer of JWTs that can be exchanged for tokens. Every auth method has the type `jwt`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AuthMethod {
    /// Its unique name.
    pub name: String,
    pub display_name: String,
    pub description: String,
    /// The lifetime of its tokens in nanoseconds; 0 if they do not expire.
    pub max_token_ttl: u64,
    /// `local`, `global`, or empty for `local`.
    pub token_locality: String,
    /// The JSON that [`crate::acl::jwt::JwtConfig`] parses. Responses return it with its original spelling.
    pub config: String,
    pub create_index: u64,
    pub modify_index: u64,
}

/// Grants permissions to the JWTs that its selector matches.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BindingRule {
    /// Its UUID.
    pub id: String,
    pub description: String,
    /// The name of its auth method.
    pub auth_method: String,
    pub selector: String,
    pub bind_type: String,
    pub bind_name: String,
    /// `BindVars.Name`, for a templated policy.
    pub variable: String,
    pub create_index: u64,
    pub modify_index: u64,
}

/// All auth methods and binding rules.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AclAuthMethods {
    #[serde(with = "pairs")]
    methods: OrdMap<Key, Entry>,
    /// The key in `methods` for each rule id.
    #[serde(with = "pairs")]
    owners: OrdMap<Key, Key>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Entry {
    method: Arc<AuthMethod>,
    #[serde(with = "pairs")]
    rules: OrdMap<Key, Arc<BindingRule>>,
    revision: u64,
}

/// A change to the table. The indexes of rows in the command are ignored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclAuthMethodCommand {
    /// Adds an auth method, or replaces the one with the same name.
    Set(Box<AuthMethod>),
    /// Removes an auth method with its binding rules and its tokens.
    Delete {
        name: String,
    },
    CreateRule(Box<BindingRule>),
    /// Replaces the rule with the same id.
    UpdateRule(Box<BindingRule>),
    DeleteRule {
        id: String,
    },
    /// Creates the token for a verified JWT, unless the token's auth method is no longer at `revision`.
    Login {
        token: Box<Token>,
        revision: u64,
    },
}

impl fmt::Display for AclAuthMethodCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Set(method) => write!(f, "set {}", method.name),
            Self::Delete { name } => write!(f, "delete {name}"),
            Self::CreateRule(rule) => write!(f, "create rule {}", rule.id),
            Self::UpdateRule(rule) => write!(f, "update rule {}", rule.id),
            Self::DeleteRule { id } => write!(f, "delete rule {id}"),
            Self::Login { token, .. } => write!(f, "login {}", token.accessor_id),
        }
    }
}

impl AclAuthMethods {
    /// All auth methods, sorted by name.
    pub fn all(&self) -> impl Iterator<Item = &AuthMethod> {
        self.methods.values().map(|entry| entry.method.as_ref())
    }

    pub fn named(&self, name: &str) -> Option<&AuthMethod> {
        self.methods.get(&key_of(name)).map(|entry| entry.method.as_ref())
    }

    /// The Raft index of the last change to an auth method or to any of its rules.
    pub fn revision(&self, name: &str) -> Option<u64> {
        self.methods.get(&key_of(name)).map(|entry| entry.revision)
    }

    /// All binding rules, sorted by id.
    pub fn rules(&self) -> impl Iterator<Item = &BindingRule> {
        self.owners.keys().filter_map(|id| self.rule(id))
    }

    /// The binding rules of one auth method, sorted by id.
    pub fn rules_of(&self, name: &str) -> impl Iterator<Item = &BindingRule> {
        let entry = self.methods.get(&key_of(name));
        entry.into_iter().flat_map(|entry| entry.rules.values()).map(Arc::as_ref)
    }

    pub fn rule(&self, id: &str) -> Option<&BindingRule> {
        let id = key_of(id);
        self.methods.get(self.owners.get(&id)?)?.rules.get(&id).map(Arc::as_ref)
    }

    fn set(&mut self, method: &AuthMethod, index: u64) -> Applied {
        let old = self.named(&method.name);
        let mut method = AuthMethod {
            // Rules and tokens refer to the name in its first spelling.
            name: old.unwrap_or(method).name.clone(),
            create_index: old.map_or(index, |old| old.create_index),
            modify_index: old.map_or(index, |old| old.modify_index),
            ..method.clone()
        };
        let changed = old != Some(&method);
        if changed {
            method.modify_index = index;
            let entry = self.methods.entry(key_of(&method.name)).or_default();
            (entry.method, entry.revision) = (Arc::new(method.clone()), index);
        }
        written(AclRow::AuthMethod(method), changed)
    }

    fn delete(&mut self, name: &str, catalog: &mut Catalog, changes: &mut Changes) -> bool {
        let Some(entry) = self.methods.remove(&key_of(name)) else { return false };
        for id in entry.rules.keys() {
            self.owners.remove(id);
        }
        let mut tokens = catalog.table::<AclTokens>().clone();
        if tokens.remove_where(|token| token.auth_method == entry.method.name) {
            replace_tokens(tokens, catalog, changes);
        }
        true
    }

    fn set_rule(&mut self, rule: &BindingRule, index: u64) -> Result<Applied, AclError> {
        let (id, owner) = (key_of(&rule.id), key_of(&rule.auth_method));
        if self.owners.get(&id).is_some_and(|old| *old != owner) {
            return Err(AclError::AuthMethodChanged(rule.id.clone()));
        }
        let entry =
            self.methods.get_mut(&owner).ok_or_else(|| AclError::NoAuthMethod(rule.auth_method.clone()))?;
        let old = entry.rules.get(&id).map(Arc::as_ref);
        let mut rule = BindingRule {
            auth_method: entry.method.name.clone(),
            create_index: old.map_or(index, |old| old.create_index),
            modify_index: old.map_or(index, |old| old.modify_index),
            ..rule.clone()
        };
        let changed = old != Some(&rule);
        if changed {
            (rule.modify_index, entry.revision) = (index, index);
            entry.rules.insert(id.clone(), Arc::new(rule.clone()));
            self.owners.insert(id, owner);
        }
        Ok(written(AclRow::BindingRule(rule), changed))
    }

    fn delete_rule(&mut self, id: &Key, index: u64) -> bool {
        let Some(owner) = self.owners.remove(id) else { return false };
        if let Some(entry) = self.methods.get_mut(&owner) {
            entry.rules.remove(id);
            entry.revision = index;
        }
        true
    }

    fn login(
        &self,
        token: &Token,
        revision: u64,
        catalog: &mut Catalog,
        changes: &mut Changes,
    ) -> Result<Applied, AclError> {
        let entry = self.methods.get(&key_of(&token.auth_method)).filter(|entry| entry.revision == revision);
        let method = &entry.ok_or(AclError::LoginOutdated)?.method;
        let token = Token {
            auth_method: method.name.clone(),
            local: method.token_locality != "global",
            expires_at: (method.max_token_ttl > 0)
                .then(|| token.created_at.saturating_add(method.max_token_ttl)),
            ..token.clone()
        };
        let mut tokens = catalog.table::<AclTokens>().clone();
        let token = tokens.create(&token, catalog)?;
        replace_tokens(tokens, catalog, changes);
        Ok(written(AclRow::Token(token.shown(catalog)), false))
    }
}

fn written(row: AclRow, changed: bool) -> Applied {
    Applied { reply: Reply::Acl(Box::new(row)), changed }
}

fn replace_tokens(tokens: AclTokens, catalog: &mut Catalog, changes: &mut Changes) {
    catalog.tables.acl_tokens.rows = tokens;
    catalog.tables.acl_tokens.index = catalog.index();
    changes.tables.insert(TableName::AclTokens);
}

impl Table for AclAuthMethods {
    type Command = AclAuthMethodCommand;

    const HOLDER: Holder = Holder::Servers;
    const PROTOCOL: u32 = 5;

    fn written_at(&mut self, index: u64) {
        let rule = |(id, rule): (Key, Arc<BindingRule>)| {
            (
                id,
                Arc::new(BindingRule {
                    create_index: index,
                    modify_index: index,
                    ..Arc::unwrap_or_clone(rule)
                }),
            )
        };
        for (key, entry) in std::mem::take(&mut self.methods) {
            let method =
                AuthMethod { create_index: index, modify_index: index, ..Arc::unwrap_or_clone(entry.method) };
            let rules = entry.rules.into_iter().map(rule).collect();
            self.methods.insert(key, Entry { method: Arc::new(method), rules, revision: index });
        }
    }

    fn apply(
        &mut self,
        command: &AclAuthMethodCommand,
        catalog: &mut Catalog,
        changes: &mut Changes,
    ) -> Result<Applied, CatalogError> {
        let index = catalog.index();
        let deleted = |changed| Applied { reply: Reply::Bool(true), changed };
        Ok(match command {
            AclAuthMethodCommand::Set(method) => self.set(method, index),
            AclAuthMethodCommand::Delete { name } => deleted(self.delete(name, catalog, changes)),
            AclAuthMethodCommand::UpdateRule(rule) if self.rule(&rule.id).is_none() => {
                return Err(AclError::NoBindingRule(rule.id.clone()).into());
            }
            AclAuthMethodCommand::CreateRule(rule) | AclAuthMethodCommand::UpdateRule(rule) => {
                self.set_rule(rule, index)?
            }
            AclAuthMethodCommand::DeleteRule { id } => deleted(self.delete_rule(&key_of(id), index)),
            AclAuthMethodCommand::Login { token, revision } => {
                self.login(token, *revision, catalog, changes)?
            }
        })
    }
}
