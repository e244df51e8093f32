//! Records when tokens last changed, so that nobody acts on outdated permissions.
//!
//! Servers derive this table from every change to a token, policy or role, and stream it to the clients, which
//! compare it with their cached tokens. It contains no tokens. Its size is bounded, because tokens share a fixed
//! number of groups; a change to one token only makes agents resolve the others in its group again.

use std::collections::BTreeSet;
use std::fmt;

use corediscover_base::secret::{Secret, SecretHash, TokenGroup};
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use serde::{Deserialize, Serialize};

use super::{AclPolicies, AclRoles, AclTokens, Grants, Link};
use crate::encoding::pairs;
use crate::state::tables::{Applied, Holder, Indexed, Listed as _, Table};
use crate::state::{Catalog, CatalogError, Changes, Command, Reply, TableCommand, key_of};

/// The Raft indexes of the last changes that can affect a token.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AclRevisions {
    /// The last change to a policy or role, or the last restore.
    all: u64,
    /// The last restore of a snapshot, whose rows may have lower indexes than the rows that they replaced.
    restored: u64,
    #[serde(with = "pairs")]
    groups: OrdMap<TokenGroup, u64>,
}

/// The tokens whose permissions may have changed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedTokens {
    /// Whether any token may be affected.
    pub all: bool,
    pub groups: BTreeSet<TokenGroup>,
}

/// The token with which an agent authorized a request. Servers refuse the request if the token has changed since.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Authorization {
    pub secret: SecretHash,
    /// The [`Catalog::acl_index`] of the server that resolved the token; 0 if it is unknown.
    pub index: u64,
}

/// A server's refusal of an outdated [`Authorization`]. Nothing was read or written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[error("the permissions of the token changed during the request; send the request again")]
pub struct TokenChanged {
    /// The token must be resolved again by a server that has reached this index.
    pub revision: u64,
}

impl ChangedTokens {
    /// The command that passes these changes to clients; `None` if there are none.
    pub fn command(&self) -> Option<Command> {
        (self.all || !self.groups.is_empty())
            .then(|| Command::Table(TableCommand::AclRevisions(self.clone())))
    }

    pub(in crate::state) fn merge(&mut self, other: &Self) {
        self.all |= other.all;
        self.groups.extend(&other.groups);
    }
}

impl fmt::Display for ChangedTokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.all { f.write_str("all tokens") } else { write!(f, "{} token groups", self.groups.len()) }
    }
}

impl AclRevisions {
    /// The groups that have changed after `index`.
    pub(super) fn groups_since(&self, index: u64) -> impl Iterator<Item = TokenGroup> {
        self.groups.iter().filter(move |(_, revision)| **revision > index).map(|(group, _)| *group)
    }

    fn of_group(&self, group: TokenGroup) -> u64 {
        self.groups.get(&group).copied().unwrap_or(0)
    }
}

impl Table for AclRevisions {
    type Command = ChangedTokens;

    const HOLDER: Holder = Holder::EveryAgent;
    const PROTOCOL: u32 = 5;

    fn apply(
        &mut self,
        tokens: &ChangedTokens,
        catalog: &mut Catalog,
        changes: &mut Changes,
    ) -> Result<Applied, CatalogError> {
        if tokens.all {
            self.all = catalog.index();
        }
        for group in &tokens.groups {
            self.groups.insert(*group, catalog.index());
        }
        changes.tokens.merge(tokens);
        Ok(Applied { reply: Reply::Done, changed: true })
    }
}

/// The group that records the deletion of a policy or role, which leaves no row with an index behind.
pub(super) fn group_of_deleted(id: &str) -> TokenGroup {
    Secret::from(&*key_of(id)).hash().group()
}

impl Catalog {
    /// Whether the cluster maintains [`AclRevisions`] and accepts an [`Authorization`].
    pub fn has_acl_revisions(&self) -> bool {
        self.protocol >= AclRevisions::PROTOCOL
    }

    /// The index of the last change that may have affected this token.
    pub fn token_revision(&self, secret: &SecretHash) -> u64 {
        let revisions = self.table::<AclRevisions>();
        revisions.all.max(revisions.of_group(secret.group()))
    }

    /// Checks that a token, its roles and its policies are as they were when the token was resolved.
    pub(in crate::state) fn check_authorization(&self, token: &Authorization) -> Result<(), TokenChanged> {
        let revision = self.token_revision(&token.secret);
        // The rows decide, because a series of changes to unrelated policies must not starve a request.
        if revision <= token.index || self.has_same_rows(token) {
            Ok(())
        } else {
            Err(TokenChanged { revision })
        }
    }

    fn has_same_rows(&self, Authorization { secret, index }: &Authorization) -> bool {
        let Some(token) = self.table::<AclTokens>().with_secret(secret) else { return false };
        let revisions = self.table::<AclRevisions>();
        let was_deleted_before = |link: &Link| revisions.of_group(group_of_deleted(&link.id)) <= *index;
        let has_same_policies = |grants: &Grants| {
            grants.policies.iter().all(|link| match self.table::<AclPolicies>().get(&link.id) {
                Some(policy) => policy.modify_index <= *index,
                None => was_deleted_before(link),
            })
        };
        revisions.restored.max(token.modify_index) <= *index
            && has_same_policies(&token.grants)
            && token.roles.iter().all(|link| match self.table::<AclRoles>().get(&link.id) {
                Some(role) => role.modify_index <= *index && has_same_policies(&role.grants),
                None => was_deleted_before(link),
            })
    }

    /// Applies a table command, and records which tokens it affects. The tokens are found by comparison, so that
    /// no command can change one unnoticed.
    pub(in crate::state) fn apply_and_revise(
        &mut self,
        command: &TableCommand,
        changes: &mut Changes,
    ) -> Result<Reply, CatalogError> {
        if !self.has_acl_revisions() || command.holder() == Holder::EveryAgent {
            return self.apply_table(command, changes);
        }
        let before = self.table::<AclTokens>().by_accessor.clone();
        let (policies, roles) = (self.table::<AclPolicies>().clone(), self.table::<AclRoles>().clone());
        let reply = self.apply_table(command, changes)?;
        if changes.everything {
            let rows = AclRevisions { all: self.index, restored: self.index, groups: OrdMap::new() };
            self.tables.acl_revisions = Indexed { rows, index: self.index };
            return Ok(reply);
        }
        let rows = before.diff(&self.table::<AclTokens>().by_accessor).flat_map(|item| match item {
            DiffItem::Add(_, token) => [None, Some(token)],
            DiffItem::Remove(_, token) => [Some(token), None],
            DiffItem::Update { old, new } => [Some(old.1), Some(new.1)],
        });
        let mut tokens = ChangedTokens {
            all: changes.tables.contains(&AclPolicies::NAME) || changes.tables.contains(&AclRoles::NAME),
            groups: rows.flatten().map(|token| token.secret_id.hash().group()).collect(),
        };
        tokens.groups.extend(self.table::<AclPolicies>().deleted_since(&policies).map(group_of_deleted));
        tokens.groups.extend(self.table::<AclRoles>().deleted_since(&roles).map(group_of_deleted));
        if tokens != ChangedTokens::default() {
            self.apply_table(&TableCommand::AclRevisions(tokens), changes)?;
        }
        Ok(reply)
    }
}
