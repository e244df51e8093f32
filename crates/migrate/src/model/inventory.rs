//! Lists the users' data in a catalog as items that can be compared between two clusters.

use std::collections::BTreeMap;

use corediscover_catalog::acl::ANONYMOUS;
use corediscover_catalog::state::tables::acl::{
    AclAuthMethodCommand, AclAuthMethods, AclPolicies, AclPolicyCommand, AclRoleCommand, AclRoles,
    AclTokenCommand, AclTokens, AuthMethod, BindingRule, GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY, Grants, Policy,
    Role, Token,
};
use corediscover_catalog::state::tables::config_entries::{ConfigEntries, ConfigEntryCommand};
use corediscover_catalog::state::tables::prepared_queries::{
    PreparedQueries, PreparedQuery, PreparedQueryCommand,
};
use corediscover_catalog::state::{
    Catalog, Command, Condition, Deregistration, KvDelete, KvEntry, KvQuery, KvRows, KvWrite, Registration,
    TableCommand, key_of,
};
use corediscover_snapshot::import::NodeRows;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

/// The kinds of items. An item can depend only on earlier kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Kind {
    Policy,
    Role,
    AuthMethod,
    BindingRule,
    Token,
    Query,
    ConfigEntry,
    Node,
    Service,
    Kv,
}

impl Kind {
    /// The name in the singular and in the plural.
    pub fn names(self) -> [&'static str; 2] {
        match self {
            Self::Policy => ["policy", "policies"],
            Self::Role => ["role", "roles"],
            Self::AuthMethod => ["auth method", "auth methods"],
            Self::BindingRule => ["binding rule", "binding rules"],
            Self::Token => ["token", "tokens"],
            Self::Query => ["prepared query", "prepared queries"],
            Self::ConfigEntry => ["config entry", "config entries"],
            Self::Node => ["external node", "external nodes"],
            Self::Service => ["external service", "external services"],
            Self::Kv => ["KV entry", "KV entries"],
        }
    }

    pub(super) fn is_acl(self) -> bool {
        self <= Self::Token
    }
}

/// Identifies an item in both clusters.
pub(super) type ItemId = (Kind, String);

/// A row. Only KV entries keep their Raft indexes, for check-and-set.
#[derive(Clone, Serialize)]
pub(super) enum Item {
    Policy(Box<Policy>),
    Role(Box<Role>),
    AuthMethod(Box<AuthMethod>),
    BindingRule(Box<BindingRule>),
    Token(Box<Token>),
    Query(Box<PreparedQuery>),
    ConfigEntry { kind: String, name: String, content: String },
    Registration(Box<Registration>),
    Kv(std::sync::Arc<KvEntry>),
}

macro_rules! without_indexes {
    ($type:ident, $row:expr) => {
        Box::new($type { create_index: 0, modify_index: 0, ..$row.clone() })
    };
}

/// The items of a catalog, except for tokens that have expired at `now`.
pub(super) fn items(catalog: &Catalog, now: u64) -> BTreeMap<ItemId, Item> {
    let mut items = Vec::new();
    let policies = catalog.table::<AclPolicies>().all();
    let policies =
        policies.filter(|policy| ![GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY].contains(&policy.id.as_str()));
    items.extend(policies.map(|row| Item::Policy(without_indexes!(Policy, row))));
    items.extend(catalog.table::<AclRoles>().all().map(|row| Item::Role(without_indexes!(Role, row))));
    let methods = catalog.table::<AclAuthMethods>();
    items.extend(methods.all().map(|row| Item::AuthMethod(without_indexes!(AuthMethod, row))));
    items.extend(methods.rules().map(|row| Item::BindingRule(without_indexes!(BindingRule, row))));
    let tokens =
        catalog.table::<AclTokens>().all().filter(|token| !token.is_expired(now) && !is_unused(token));
    items.extend(tokens.map(|row| Item::Token(without_indexes!(Token, row))));
    items.extend(
        catalog.table::<PreparedQueries>().all().map(|row| Item::Query(without_indexes!(PreparedQuery, row))),
    );
    items.extend(catalog.table::<ConfigEntries>().named().map(|(kind, name, entry)| Item::ConfigEntry {
        kind: kind.to_owned(),
        name: name.to_owned(),
        content: entry.content.clone(),
    }));
    for node in catalog.nodes().map(NodeRows::of).filter(NodeRows::is_external) {
        items.extend(node.registrations().map(|rows| Item::Registration(Box::new(rows.clone()))));
    }
    if let KvRows::Entries(entries) = catalog.kv_query(&KvQuery::List { prefix: String::new() }).rows {
        items.extend(entries.into_iter().map(Item::Kv));
    }
    items.into_iter().map(|item| (item.id(), item)).collect()
}

/// Every cluster has the anonymous token. It counts as users' data once it has permissions.
fn is_unused(token: &Token) -> bool {
    token.accessor_id == ANONYMOUS && token.roles.is_empty() && token.grants == Grants::default()
}

fn short_hash(bytes: &[u8]) -> u64 {
    digest(&SHA256, bytes).as_ref().first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

impl Item {
    pub(super) fn id(&self) -> ItemId {
        match self {
            Self::Policy(row) => (Kind::Policy, row.id.clone()),
            Self::Role(row) => (Kind::Role, row.id.clone()),
            Self::AuthMethod(row) => (Kind::AuthMethod, key_of(&row.name).to_string()),
            Self::BindingRule(row) => (Kind::BindingRule, row.id.clone()),
            Self::Token(row) => (Kind::Token, row.accessor_id.clone()),
            Self::Query(row) => (Kind::Query, row.id.clone()),
            Self::ConfigEntry { kind, name, .. } => (Kind::ConfigEntry, format!("{kind}/{name}")),
            Self::Registration(rows) => match (key_of(&rows.node.node), &rows.service) {
                (node, Some(service)) => (Kind::Service, format!("{node}/{}", service.id)),
                (node, None) => (Kind::Node, node.to_string()),
            },
            Self::Kv(entry) => (Kind::Kv, entry.key.clone()),
        }
    }

    /// Names the item in a message.
    pub(super) fn label(&self) -> String {
        let (kind, id) = self.id();
        let name = match self {
            Self::Policy(row) => &row.name,
            Self::Role(row) => &row.name,
            Self::Query(row) => &row.name,
            Self::Token(row) if !row.description.is_empty() => {
                return format!("token {id:?} ({:?})", row.description);
            }
            _ => &id,
        };
        format!("{} {name:?}", kind.names()[0])
    }

    /// A hash of the content that both clusters must agree on. It is stored in the state file.
    pub(super) fn digest(&self) -> u64 {
        let encoded = match self {
            Self::Kv(entry) => rmp_serde::to_vec(&(&entry.value, entry.flags)),
            Self::Token(row) => rmp_serde::to_vec(&(
                &row.secret_id,
                &row.description,
                &row.roles,
                &row.grants,
                row.local,
                row.expires_at,
            )),
            other => rmp_serde::to_vec(other),
        };
        short_hash(&encoded.expect("rows can be encoded into memory"))
    }

    /// A hash of the secret, if this is a token that could also be in a server's configuration.
    pub(super) fn secret_digest(&self) -> Option<u64> {
        match self {
            Self::Token(row) if row.grants.policies.iter().any(|link| link.id == GLOBAL_MANAGEMENT) => {
                rmp_serde::to_vec(&row.secret_id).ok().map(|bytes| short_hash(&bytes))
            }
            _ => None,
        }
    }

    /// The commands that create this item, or that replace `old` with it.
    pub(super) fn write(&self, old: Option<&Self>) -> Vec<Command> {
        let command = match self.clone() {
            Self::Policy(row) => TableCommand::AclPolicies(AclPolicyCommand::Create(row)),
            Self::Role(row) => TableCommand::AclRoles(AclRoleCommand::Create(row)),
            Self::AuthMethod(row) => TableCommand::AclAuthMethods(AclAuthMethodCommand::Set(row)),
            Self::BindingRule(row) => TableCommand::AclAuthMethods(AclAuthMethodCommand::CreateRule(row)),
            // An update cannot change the secret.
            Self::Token(row) if matches!(old, Some(Self::Token(old)) if old.secret_id != row.secret_id) => {
                return [vec![self.delete()], self.write(None)].concat();
            }
            Self::Token(row) if old.is_some() || row.accessor_id == ANONYMOUS => {
                TableCommand::AclTokens(AclTokenCommand::Update(row))
            }
            Self::Token(row) => TableCommand::AclTokens(AclTokenCommand::Create(row)),
            Self::Query(row) => TableCommand::PreparedQueries(PreparedQueryCommand::Create(row)),
            Self::ConfigEntry { kind, name, content } => {
                TableCommand::ConfigEntries(ConfigEntryCommand::Set { kind, name, content, if_index: None })
            }
            Self::Registration(rows) => {
                return register(
                    &rows,
                    if let Some(Self::Registration(old)) = old { Some(old) } else { None },
                );
            }
            Self::Kv(entry) => {
                let condition =
                    Condition::ModifyIndex(if let Some(Self::Kv(old)) = old { old.modify_index } else { 0 });
                let (key, value) = (entry.key.clone(), entry.value.clone());
                return vec![Command::KvWrite(KvWrite { key, value, flags: entry.flags, condition })];
            }
        };
        vec![Command::Table(command)]
    }

    pub(super) fn delete(&self) -> Command {
        Command::Table(match self.clone() {
            Self::Policy(row) => TableCommand::AclPolicies(AclPolicyCommand::Delete { id: row.id }),
            Self::Role(row) => TableCommand::AclRoles(AclRoleCommand::Delete { id: row.id }),
            Self::AuthMethod(row) => {
                TableCommand::AclAuthMethods(AclAuthMethodCommand::Delete { name: row.name })
            }
            Self::BindingRule(row) => {
                TableCommand::AclAuthMethods(AclAuthMethodCommand::DeleteRule { id: row.id })
            }
            Self::Token(mut row) if row.accessor_id == ANONYMOUS => {
                (row.roles, row.grants) = Default::default();
                TableCommand::AclTokens(AclTokenCommand::Update(row))
            }
            Self::Token(row) => {
                TableCommand::AclTokens(AclTokenCommand::Delete { accessor_id: row.accessor_id })
            }
            Self::Query(row) => TableCommand::PreparedQueries(PreparedQueryCommand::Delete { id: row.id }),
            Self::ConfigEntry { kind, name, .. } => {
                TableCommand::ConfigEntries(ConfigEntryCommand::Delete { kind, name, if_index: None })
            }
            Self::Registration(rows) => return deregister(&rows),
            Self::Kv(entry) => {
                let (key, modify_index) = (entry.key.clone(), Some(entry.modify_index));
                return Command::KvDelete(KvDelete { key, recurse: false, modify_index });
            }
        })
    }
}

/// Registers `new`, and removes the checks that only `old` has.
pub(super) fn register(new: &Registration, old: Option<&Registration>) -> Vec<Command> {
    let is_kept = |id: &String| new.checks.binary_search_by(|check| check.check_id.cmp(id)).is_ok();
    let removed =
        old.into_iter().flat_map(|old| &old.checks).filter(|check| !is_kept(&check.check_id)).map(|check| {
            let (node, check_id) = (new.node.node.clone(), Some(check.check_id.clone()));
            Command::Deregister(Deregistration { node, service_id: None, check_id })
        });
    std::iter::once(Command::Register(Box::new(new.clone()))).chain(removed).collect()
}

/// Removes the registration's service, or its whole node if it has no service.
pub(super) fn deregister(rows: &Registration) -> Command {
    let service_id = rows.service.as_ref().map(|service| service.id.clone());
    Command::Deregister(Deregistration { node: rows.node.node.clone(), service_id, check_id: None })
}
