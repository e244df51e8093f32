//! The tables of ACL tokens, policies and roles. Only servers hold them; clients send an [`AclQuery`] or a
//! [`ResolveToken`](crate::acl::ResolveToken).

mod auth_methods;
mod delta;
mod enforcement;
mod enrollment;
mod grants;
mod identity;
mod machines;
mod policies;
mod query;
mod replication;
mod revisions;
mod roles;
mod security;
#[cfg(test)]
mod tests;
mod tokens;

use serde::{Deserialize, Serialize};

pub use self::auth_methods::{AclAuthMethodCommand, AclAuthMethods, AuthMethod, BindingRule};
pub use self::delta::AclDelta;
pub use self::enforcement::AclEnforcement;
pub use self::enrollment::{Enrollment, MachineSecrets, TokenIds};
pub use self::grants::{Grants, Link, NodeIdentity, ServiceIdentity, TemplatedPolicy};
pub use self::machines::{AclMachineCommand, AclMachines};
pub use self::policies::{
    AclPolicies, AclPolicyCommand, GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY, Policy, builtin,
};
pub use self::query::{AclQuery, AclRow};
pub use self::replication::{AclReplication, ReplicationCommand, ReplicationPlan, RowId};
pub use self::revisions::{AclRevisions, Authorization, ChangedTokens, TokenChanged};
pub use self::roles::{AclRoleCommand, AclRoles, Role};
pub use self::security::{AclSecurity, SecurityCommand};
pub use self::tokens::{AclTokenCommand, AclTokens, Token};

/// The prefix of ids that Consul reserves for built-in rows.
const RESERVED: &str = "00000000-0000-0000-0000-0000000000";

/// Why an ACL change was rejected. The messages are Consul's and never contain a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum AclError {
    /// Another policy has the name.
    #[error("Invalid Policy: A Policy with Name {0:?} already exists")]
    PolicyNameTaken(String),
    /// The policy to update does not exist.
    #[error("cannot find policy {0}")]
    NoPolicy(String),
    /// An attempt to change the rules of a built-in policy.
    #[error("Changing the Rules for the builtin {0} policy is not permitted")]
    BuiltinRules(String),
    /// An attempt to delete a built-in policy.
    #[error("Delete operation not permitted on the builtin {0} policy")]
    BuiltinPolicy(String),
    /// Another role has the name.
    #[error("Invalid Role: A Role with Name {0:?} already exists")]
    RoleNameTaken(String),
    /// The role to update does not exist.
    #[error("cannot find role {0}")]
    NoRole(String),
    /// A token or role links to a policy or role that does not exist.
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
    /// A new token has a reserved id.
    #[error("Invalid Token: UUIDs with the prefix {RESERVED:?} are reserved")]
    Reserved,
    /// The token to update does not exist.
    #[error("Cannot find token {0:?}")]
    NoToken(String),
    /// The token to clone does not exist.
    #[error("ACL not found")]
    NotFound,
    /// An attempt to change a token's secret.
    #[error("Changing a tokens SecretID is not permitted")]
    SecretChanged,
    /// An attempt to switch a token between local and global.
    #[error("cannot toggle local mode of {0}")]
    LocalChanged(String),
    /// An attempt to change a token's expiration time.
    #[error("Cannot change expiration time of {0}")]
    ExpirationChanged(String),
    /// An attempt to delete the anonymous token.
    #[error("Delete operation not permitted on the anonymous token")]
    AnonymousToken,
    /// ACLs have already been bootstrapped.
    #[error("ACL bootstrap no longer allowed (reset index: {0})")]
    BootstrapOver(u64),
    /// A binding rule names an auth method that does not exist.
    #[error("cannot find auth method with name {0:?}")]
    NoAuthMethod(String),
    /// The binding rule to update does not exist.
    #[error("cannot find binding rule {0}")]
    NoBindingRule(String),
    /// An attempt to move a token or a binding rule to another auth method.
    #[error("Cannot change AuthMethod of {0}")]
    AuthMethodChanged(String),
    /// An attempt to clone a token from a login.
    #[error("Cannot clone a token created from an auth method")]
    LoginCloned,
    /// The auth method or its rules changed after the JWT was verified.
    #[error("The auth method was changed during the login. Log in again.")]
    LoginOutdated,
}
