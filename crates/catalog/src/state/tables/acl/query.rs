//! Queries for tokens, policies and roles, which clients send to a server.

use corediscover_base::secret::SecretHash;
use serde::{Deserialize, Serialize};

use super::{AclAuthMethods, AclPolicies, AclRoles, AclTokens, AuthMethod, BindingRule, Policy, Role, Token};
use crate::state::{Catalog, Listed as _, TableName};

/// An ACL query. A lookup of a single row returns an empty list if the row does not exist.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclQuery {
    /// All tokens that have not expired at `now`.
    Tokens {
        /// In nanoseconds since 1970.
        now: u64,
    },
    /// The token with an accessor id.
    Token {
        accessor_id: String,
        /// See [`AclQuery::Tokens`].
        now: u64,
    },
    /// The token with a secret.
    TokenWithSecret {
        /// The hash of the secret.
        secret: SecretHash,
        /// See [`AclQuery::Tokens`].
        now: u64,
    },
    /// All policies.
    Policies,
    /// The policy with an id.
    Policy { id: String },
    /// The policy with a name.
    PolicyNamed { name: String },
    /// All roles.
    Roles,
    /// The role with an id.
    Role { id: String },
    /// The role with a name.
    RoleNamed { name: String },
    /// All auth methods.
    AuthMethods,
    /// The auth method with a name.
    AuthMethod { name: String },
    /// The binding rules of an auth method, or all binding rules if `method` is empty.
    BindingRules { method: String },
    /// The binding rule with an id.
    BindingRule { id: String },
}

/// A row in response form, with names in its links.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclRow {
    /// A token, with its secret.
    Token(Token),
    Policy(Policy),
    Role(Role),
    AuthMethod(AuthMethod),
    BindingRule(BindingRule),
}

impl AclQuery {
    /// The table that the result depends on.
    pub fn table(&self) -> TableName {
        match self {
            Self::Tokens { .. } | Self::Token { .. } | Self::TokenWithSecret { .. } => AclTokens::NAME,
            Self::Policies | Self::Policy { .. } | Self::PolicyNamed { .. } => AclPolicies::NAME,
            Self::Roles | Self::Role { .. } | Self::RoleNamed { .. } => AclRoles::NAME,
            Self::AuthMethods
            | Self::AuthMethod { .. }
            | Self::BindingRules { .. }
            | Self::BindingRule { .. } => AclAuthMethods::NAME,
        }
    }
}

impl Catalog {
    /// Executes a query. Returns the table's index and the matching rows.
    pub(in crate::state) fn acl_query(&self, query: &AclQuery) -> (u64, Vec<AclRow>) {
        let (tokens, policies, roles) =
            (self.table::<AclTokens>(), self.table::<AclPolicies>(), self.table::<AclRoles>());
        let token =
            |token: &Token, now: u64| (!token.is_expired(now)).then(|| AclRow::Token(token.shown(self)));
        let policy = |policy: &Policy| AclRow::Policy(policy.clone());
        let role = |role: &Role| AclRow::Role(role.shown(policies));
        let methods = self.table::<AclAuthMethods>();
        let method = |method: &AuthMethod| AclRow::AuthMethod(method.clone());
        let rule = |rule: &BindingRule| AclRow::BindingRule(rule.clone());
        let rows = match query {
            AclQuery::Tokens { now } => tokens.all().filter_map(|row| token(row, *now)).collect(),
            AclQuery::Token { accessor_id, now } => {
                tokens.get(accessor_id).and_then(|row| token(row, *now)).into_iter().collect()
            }
            AclQuery::TokenWithSecret { secret, now } => {
                tokens.with_secret(secret).and_then(|row| token(row, *now)).into_iter().collect()
            }
            AclQuery::Policies => policies.all().map(policy).collect(),
            AclQuery::Policy { id } => policies.get(id).map(policy).into_iter().collect(),
            AclQuery::PolicyNamed { name } => policies.named(name).map(policy).into_iter().collect(),
            AclQuery::Roles => roles.all().map(role).collect(),
            AclQuery::Role { id } => roles.get(id).map(role).into_iter().collect(),
            AclQuery::RoleNamed { name } => roles.named(name).map(role).into_iter().collect(),
            AclQuery::AuthMethods => methods.all().map(method).collect(),
            AclQuery::AuthMethod { name } => methods.named(name).map(method).into_iter().collect(),
            AclQuery::BindingRules { method } if method.is_empty() => methods.rules().map(rule).collect(),
            AclQuery::BindingRules { method } => methods.rules_of(method).map(rule).collect(),
            AclQuery::BindingRule { id } => methods.rule(id).map(rule).into_iter().collect(),
        };
        let index = match query.table() {
            TableName::AclTokens => self.table_index::<AclTokens>(),
            TableName::AclPolicies => self.table_index::<AclPolicies>(),
            TableName::AclAuthMethods => self.table_index::<AclAuthMethods>(),
            _ => self.table_index::<AclRoles>(),
        };
        (index, rows)
    }
}
