//! The table of ACL tokens.
//!
//! This module reads no clock. Queries carry the current time and skip expired tokens, which the leader
//! eventually removes.

use std::fmt;
use std::sync::Arc;

use corediscover_base::secret::{Secret, SecretHash};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::grants::{self, Grants, Link};
use super::{AclAuthMethods, AclError, AclPolicies, AclRoles, AclRow, RESERVED};
use crate::acl::ANONYMOUS;
use crate::state::tables::{Applied, Holder, Table};
use crate::state::{Catalog, CatalogError, Changes, Key, Reply, key_of};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Token {
    /// The token's public UUID.
    pub accessor_id: String,
    /// The secret that requests present.
    pub secret_id: Secret,
    /// A human-readable description.
    pub description: String,
    /// Roles whose permissions the token inherits.
    pub roles: Vec<Link>,
    /// The sources of its own permissions.
    pub grants: Grants,
    /// Whether the token is valid only in this datacenter.
    pub local: bool,
    /// The auth method that created the token; empty unless it comes from a login.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub auth_method: String,
    /// When it expires, in nanoseconds since 1970.
    pub expires_at: Option<u64>,
    /// When it was created, in nanoseconds since 1970.
    pub created_at: u64,
    /// A hash of its content.
    pub hash: String,
    /// Raft index of its creation.
    pub create_index: u64,
    /// Raft index of its last change.
    pub modify_index: u64,
}

/// All tokens.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub struct AclTokens {
    pub(super) by_accessor: OrdMap<Key, Arc<Token>>,
    by_secret: OrdMap<SecretHash, Key>,
    /// Raft index at which the first management token was created; 0 until then.
    bootstrapped: u64,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Stored {
    tokens: Vec<Arc<Token>>,
    bootstrapped: u64,
}

/// A change to the table. Indexes and hashes in the command are ignored. The token's `created_at` is the time
/// of the request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclTokenCommand {
    /// Creates the first management token.
    Bootstrap {
        token: Box<Token>,
        /// The reset index, which an operator supplies to bootstrap ACLs again.
        reset: Option<u64>,
    },
    /// Adds a token from the configuration, unless a token with its accessor id or secret exists.
    Configured {
        token: Box<Token>,
        /// Whether this is a management token, which disables [`AclTokenCommand::Bootstrap`].
        manages: bool,
    },
    /// Adds a token.
    Create(Box<Token>),
    /// Replaces the token with the same accessor id. An empty secret or a missing expiration time keeps the
    /// stored value.
    Update(Box<Token>),
    /// Adds a token with the permissions of another one.
    Clone {
        /// The accessor id of the source token.
        of: String,
        /// The new token's ids and creation time. A non-empty description replaces the source token's.
        token: Box<Token>,
    },
    /// Removes a token.
    Delete { accessor_id: String },
    /// Removes the tokens that have expired.
    RemoveExpired {
        /// The leader's current time, in nanoseconds since 1970.
        now: u64,
    },
}

impl fmt::Display for AclTokenCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bootstrap { token, .. } => write!(f, "bootstrap {}", token.accessor_id),
            Self::Configured { token, .. } => write!(f, "configured {}", token.accessor_id),
            Self::Create(token) => write!(f, "create {}", token.accessor_id),
            Self::Update(token) => write!(f, "update {}", token.accessor_id),
            Self::Clone { of, token } => write!(f, "clone {of} as {}", token.accessor_id),
            Self::Delete { accessor_id } => write!(f, "delete {accessor_id}"),
            Self::RemoveExpired { .. } => f.write_str("remove expired"),
        }
    }
}

impl From<Stored> for AclTokens {
    fn from(Stored { tokens, bootstrapped }: Stored) -> Self {
        let mut table = Self { bootstrapped, ..Self::default() };
        for token in tokens {
            table.insert(token);
        }
        table
    }
}

impl From<AclTokens> for Stored {
    fn from(table: AclTokens) -> Self {
        Self { tokens: table.by_accessor.values().cloned().collect(), bootstrapped: table.bootstrapped }
    }
}

impl Token {
    /// Whether the token has expired at `now`.
    pub fn is_expired(&self, now: u64) -> bool {
        self.expires_at.is_some_and(|end| end <= now)
    }

    /// Converts to the response form.
    pub(super) fn shown(&self, catalog: &Catalog) -> Self {
        let roles = catalog.table::<AclRoles>();
        let name_of = |id: &str| roles.get(id).map(|role| role.name.clone());
        let roles = grants::shown(&self.roles, name_of);
        Self { roles, grants: self.grants.shown(catalog.table::<AclPolicies>()), ..self.clone() }
    }

    /// Converts to the stored form and computes the hash.
    fn stored(&self, catalog: &Catalog) -> Result<Self, AclError> {
        let known = catalog.table::<AclRoles>();
        let roles = grants::stored(&self.roles, "role", |link| known.id_of(link))?;
        let own = self.grants.stored(catalog.table::<AclPolicies>())?;
        let texts = [self.description.as_str(), if self.local { "local" } else { "global" }];
        let texts = texts.into_iter().chain(roles.iter().map(|link| link.id.as_str())).chain(own.texts());
        let hash = grants::hash(texts);
        Ok(Self { roles, grants: own, hash, ..self.clone() })
    }
}

impl AclTokens {
    /// All tokens in stored form, including expired ones, sorted by accessor id.
    pub fn all(&self) -> impl Iterator<Item = &Token> {
        self.by_accessor.values().map(Arc::as_ref)
    }

    pub(crate) fn count(&self) -> usize {
        self.by_accessor.len()
    }

    /// The tokens whose accessor id begins with `prefix`, which must be in lower case.
    pub(crate) fn with_prefix(&self, prefix: &str) -> impl Iterator<Item = &Token> {
        let rest = self.by_accessor.range(key_of(prefix)..);
        rest.take_while(move |(id, _)| id.starts_with(prefix)).map(|(_, token)| token.as_ref())
    }

    /// The token with this accessor id, in stored form.
    pub fn get(&self, accessor_id: &str) -> Option<&Token> {
        self.by_accessor.get(&key_of(accessor_id)).map(Arc::as_ref)
    }

    /// The token with this secret, in stored form.
    pub fn with_secret(&self, secret: &SecretHash) -> Option<&Token> {
        self.get(self.by_secret.get(secret)?)
    }

    /// Raft index at which the first management token was created; 0 until then.
    pub fn bootstrapped(&self) -> u64 {
        self.bootstrapped
    }

    /// Disables [`AclTokenCommand::Bootstrap`].
    pub(super) fn end_bootstrap(&mut self, index: u64) {
        if self.bootstrapped == 0 {
            self.bootstrapped = index;
        }
    }

    pub(super) fn insert(&mut self, token: Arc<Token>) {
        let id = key_of(&token.accessor_id);
        self.remove(&id);
        self.by_secret.insert(token.secret_id.hash(), id.clone());
        self.by_accessor.insert(id, token);
    }

    pub(super) fn remove(&mut self, id: &str) -> bool {
        let Some(token) = self.by_accessor.remove(id) else { return false };
        self.by_secret.remove(&token.secret_id.hash());
        true
    }

    /// Whether any token uses `id` as its accessor id or its secret.
    fn is_used(&self, id: &str) -> bool {
        self.get(id).is_some() || self.by_secret.contains_key(&Secret::from(id).hash())
    }

    pub(super) fn create(&mut self, token: &Token, catalog: &Catalog) -> Result<Token, AclError> {
        if self.is_used(&token.accessor_id) {
            return Err(AclError::AccessorTaken);
        }
        if self.is_used(token.secret_id.expose()) {
            return Err(AclError::SecretTaken);
        }
        if token.accessor_id.starts_with(RESERVED) || token.secret_id.expose().starts_with(RESERVED) {
            return Err(AclError::Reserved);
        }
        self.add(token, catalog)
    }

    fn add(&mut self, token: &Token, catalog: &Catalog) -> Result<Token, AclError> {
        let index = catalog.index();
        let token = Token { create_index: index, modify_index: index, ..token.stored(catalog)? };
        self.insert(Arc::new(token.clone()));
        Ok(token)
    }

    fn update(&mut self, token: &Token, catalog: &Catalog) -> Result<(Token, bool), AclError> {
        let id = &token.accessor_id;
        let old = self.get(id).filter(|old| !old.is_expired(token.created_at));
        let old = old.ok_or_else(|| AclError::NoToken(id.clone()))?;
        if !token.secret_id.is_empty() && token.secret_id != old.secret_id {
            return Err(AclError::SecretChanged);
        }
        if token.local != old.local {
            return Err(AclError::LocalChanged(id.clone()));
        }
        if token.expires_at.is_some() && token.expires_at != old.expires_at {
            return Err(AclError::ExpirationChanged(id.clone()));
        }
        // Servers with an earlier protocol version ignore the field, and all servers must reach the same result.
        let names_method = catalog.protocol() >= AclAuthMethods::PROTOCOL && !token.auth_method.is_empty();
        if names_method && token.auth_method != old.auth_method {
            return Err(AclError::AuthMethodChanged(id.clone()));
        }
        let mut token = Token {
            accessor_id: old.accessor_id.clone(),
            secret_id: old.secret_id.clone(),
            auth_method: old.auth_method.clone(),
            expires_at: old.expires_at,
            created_at: old.created_at,
            create_index: old.create_index,
            modify_index: old.modify_index,
            ..token.stored(catalog)?
        };
        if *old == token {
            return Ok((token, false));
        }
        token.modify_index = catalog.index();
        self.insert(Arc::new(token.clone()));
        Ok((token, true))
    }

    fn copy(&mut self, of: &str, token: &Token, catalog: &Catalog) -> Result<Token, AclError> {
        let old = self.get(of).filter(|old| !old.is_expired(token.created_at)).ok_or(AclError::NotFound)?;
        if !old.auth_method.is_empty() {
            return Err(AclError::LoginCloned);
        }
        let description = if token.description.is_empty() { &old.description } else { &token.description };
        let copy = Token {
            accessor_id: token.accessor_id.clone(),
            secret_id: token.secret_id.clone(),
            created_at: token.created_at,
            description: description.clone(),
            // The response form drops links to deleted policies and roles.
            ..old.shown(catalog)
        };
        self.create(&copy, catalog)
    }

    /// Removes the matching tokens, and returns whether there were any.
    pub(super) fn remove_where(&mut self, matches: impl Fn(&Token) -> bool) -> bool {
        let tokens = self.by_accessor.iter().filter(|(_, token)| matches(token));
        let ids: Vec<Key> = tokens.map(|(id, _)| id.clone()).collect();
        for id in &ids {
            self.remove(id);
        }
        !ids.is_empty()
    }
}

impl Table for AclTokens {
    type Command = AclTokenCommand;

    const HOLDER: Holder = Holder::Servers;
    const PROTOCOL: u32 = 2;

    fn written_at(&mut self, index: u64) {
        let written = |token: &Arc<Token>| {
            Arc::new(Token { create_index: index, modify_index: index, ..Token::clone(token) })
        };
        self.by_accessor = self.by_accessor.iter().map(|(id, token)| (id.clone(), written(token))).collect();
        if self.bootstrapped > 0 {
            self.bootstrapped = index;
        }
    }

    fn apply(
        &mut self,
        command: &AclTokenCommand,
        catalog: &mut Catalog,
        _changes: &mut Changes,
    ) -> Result<Applied, CatalogError> {
        let (token, changed) = match command {
            AclTokenCommand::Bootstrap { token, reset } => {
                if self.bootstrapped > 0 && *reset != Some(self.bootstrapped) {
                    return Err(AclError::BootstrapOver(self.bootstrapped).into());
                }
                let token = self.create(token, catalog)?;
                self.bootstrapped = catalog.index();
                (token, true)
            }
            AclTokenCommand::Configured { token, manages } => {
                let is_known = self.is_used(&token.accessor_id) || self.is_used(token.secret_id.expose());
                if !is_known {
                    self.add(token, catalog)?;
                }
                if *manages && self.bootstrapped == 0 {
                    self.bootstrapped = catalog.index();
                }
                return Ok(Applied { reply: Reply::Done, changed: !is_known });
            }
            AclTokenCommand::Create(token) => (self.create(token, catalog)?, true),
            AclTokenCommand::Update(token) => self.update(token, catalog)?,
            AclTokenCommand::Clone { of, token } => (self.copy(of, token, catalog)?, true),
            AclTokenCommand::Delete { accessor_id } if accessor_id == ANONYMOUS => {
                return Err(AclError::AnonymousToken.into());
            }
            AclTokenCommand::Delete { accessor_id } => {
                let changed = self.remove(&key_of(accessor_id));
                return Ok(Applied { reply: Reply::Bool(true), changed });
            }
            AclTokenCommand::RemoveExpired { now } => {
                let changed = self.remove_where(|token| token.is_expired(*now));
                return Ok(Applied { reply: Reply::Done, changed });
            }
        };
        Ok(Applied { reply: Reply::Acl(Box::new(AclRow::Token(token.shown(catalog)))), changed })
    }
}
