//! Consul-compatible access control lists: rules, permissions and identities. Evaluating them needs no I/O.
//!
//! A request carries a token secret. Servers resolve the secret to an [`Identity`], whose [`Permissions`]
//! decide what the request may do. Client agents fetch the identity from a server and cache it.

pub mod audit;
mod enforcement;
pub mod jwt;
mod permissions;
pub mod rules;
mod security;
mod settings;
pub mod templates;

use corediscover_base::secret::SecretHash;
use serde::{Deserialize, Serialize};

pub use corediscover_base::machine_token::MachineToken;

pub use self::enforcement::{Announcement, Enforcement, Level, TAG_ACL_POLICY};
pub(crate) use self::permissions::of_resource;
pub use self::permissions::{DefaultPolicy, Kind, Permissions, Rules};
pub use self::security::{SECURITY_PATH, SecurityMode, SecurityStatus, TAG_SECURE, discovery_rules};
pub use self::settings::{DownPolicy, Settings, TAG_ACL_CACHE, Tokens};

/// The accessor id of the anonymous token, which applies to requests without a secret.
pub const ANONYMOUS: &str = "00000000-0000-0000-0000-000000000002";

/// The access level that a rule grants or a request needs. Each level includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Access {
    /// No access.
    Deny,
    /// Read access.
    Read,
    /// Listing the keys under a prefix. Applies only to KV, and is required only with
    /// `acl.enable_key_list_policy`.
    List,
    /// Write access.
    Write,
}

/// The resource that a request accesses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Resource<'a> {
    /// Tokens, policies and roles. Snapshots also require write access to this resource.
    Acl,
    /// The agent on the node with this name.
    Agent(&'a str),
    /// User events with this name.
    Event(&'a str),
    /// One key.
    Key(&'a str),
    /// All keys under a prefix. Write access, as for a recursive delete, is denied if a rule protects any of
    /// the keys.
    KeyPrefix(&'a str),
    /// The gossip encryption keys.
    Keyring,
    /// The service mesh. Falls back to the `operator` rule if there is no `mesh` rule.
    Mesh,
    /// A node.
    Node(&'a str),
    /// The settings of the cluster.
    Operator,
    /// Cluster peering, which is not implemented. Falls back to the `operator` rule if there is no `peering`
    /// rule.
    Peering,
    /// A prepared query, by its name.
    Query(&'a str),
    /// A service, by its name.
    Service(&'a str),
    /// The sessions of the node with this name.
    Session(&'a str),
}

/// A request from an agent to a server to resolve a token secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResolveToken {
    /// The hash of the secret to resolve.
    pub secret: SecretHash,
    /// The requesting agent's default policy.
    pub default_policy: DefaultPolicy,
    /// The requesting agent's datacenter. Policies can be restricted to some datacenters.
    pub datacenter: String,
    /// The requesting agent's current time, in nanoseconds since 1970.
    pub now: u64,
}

/// A resolved token. Does not contain the secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The token's public id, which may be logged and shown.
    pub accessor_id: String,
    /// The token's description.
    pub description: String,
    /// The token's effective permissions.
    pub permissions: Permissions,
    /// The expiration time, in nanoseconds since 1970.
    pub expires_at: Option<u64>,
}

impl Identity {
    /// Whether the request had no secret.
    pub fn is_anonymous(&self) -> bool {
        self.accessor_id == ANONYMOUS
    }

    /// Whether the token has expired. `now` is in nanoseconds since 1970.
    pub fn is_expired(&self, now: u64) -> bool {
        self.expires_at.is_some_and(|end| end <= now)
    }
}
