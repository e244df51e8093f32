//! Tokens, policies and roles: who may do what. Only servers have them; other agents ask with a [`AclQuery`] or a
//! [`WhoIs`](crate::acl::WhoIs).

mod enforcement;
mod grants;
mod identity;
mod policies;
mod query;
mod roles;
#[cfg(test)]
mod tests;
mod tokens;

use serde::{Deserialize, Serialize};

pub use self::enforcement::AclEnforcement;
pub use self::grants::{Grants, Link, NodeIdentity, ServiceIdentity, TemplatedPolicy};
pub use self::policies::{
    AclPolicies, AclPolicyCommand, GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY, Policy, builtin,
};
pub use self::query::{AclQuery, AclRow};
pub use self::roles::{AclRoleCommand, AclRoles, Role};
pub use self::tokens::{AclTokenCommand, AclTokens, Token};

/// Ids that begin so are Consul's own.
const RESERVED: &str = "00000000-0000-0000-0000-0000000000";

/// Why a change was refused, in Consul's words. No text has a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum AclError {
    /// Another policy has the name.
    #[error("Invalid Policy: A Policy with Name {0:?} already exists")]
    PolicyNameTaken(String),
    /// There is no policy with this id to change.
    #[error("cannot find policy {0}")]
    NoPolicy(String),
    /// The rules of a builtin policy were to change.
    #[error("Changing the Rules for the builtin {0} policy is not permitted")]
    BuiltinRules(String),
    /// A builtin policy was to be removed.
    #[error("Delete operation not permitted on the builtin {0} policy")]
    BuiltinPolicy(String),
    /// Another role has the name.
    #[error("Invalid Role: A Role with Name {0:?} already exists")]
    RoleNameTaken(String),
    /// There is no role with this id to change.
    #[error("cannot find role {0}")]
    NoRole(String),
    /// A token or role names what does not exist.
    #[error("No such ACL {kind} with {by} {value:?}")]
    NoLink {
        /// `policy` or `role`.
        kind: String,
        /// `ID` or `name`.
        by: String,
        /// The id or name.
        value: String,
    },
    /// Another token has this accessor id.
    #[error("Invalid Token: AccessorID is already in use")]
    AccessorTaken,
    /// Another token has this secret.
    #[error("Invalid Token: SecretID is already in use")]
    SecretTaken,
    /// The id of a new token is one of Consul's own.
    #[error("Invalid Token: UUIDs with the prefix {RESERVED:?} are reserved")]
    Reserved,
    /// There is no token with this accessor id to change.
    #[error("Cannot find token {0:?}")]
    NoToken(String),
    /// There is no token to clone.
    #[error("ACL not found")]
    NotFound,
    /// The secret of a token was to change.
    #[error("Changing a tokens SecretID is not permitted")]
    SecretChanged,
    /// A token was to become local, or global.
    #[error("cannot toggle local mode of {0}")]
    LocalChanged(String),
    /// The end of a token was to change.
    #[error("Cannot change expiration time of {0}")]
    ExpirationChanged(String),
    /// The anonymous token was to be removed.
    #[error("Delete operation not permitted on the anonymous token")]
    AnonymousToken,
    /// The first management token exists.
    #[error("ACL bootstrap no longer allowed (reset index: {0})")]
    BootstrapOver(u64),
}
