//! Access control lists as Consul has them: who may do what, decided without asking anybody.
//!
//! A request carries a secret. The catalog's servers resolve it to an [`Identity`], whose [`Permissions`] answer every
//! question about the request. Agents that are no servers ask one for the identity, and keep it for a while.

mod enforcement;
mod permissions;
pub mod rules;
mod secret;
mod settings;
pub mod templates;

use serde::{Deserialize, Serialize};

pub use self::enforcement::{Announcement, Enforcement, Level, TAG_ACL_POLICY};
pub use self::permissions::{DefaultPolicy, Kind, Permissions, Rules};
pub use self::secret::{Secret, SecretHash};
pub use self::settings::{DownPolicy, Settings, Tokens};

/// The accessor id of the anonymous token, which counts for requests without a secret.
pub const ANONYMOUS: &str = "00000000-0000-0000-0000-000000000002";

/// What a rule grants, and what a request wants. Each includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Access {
    /// Nothing.
    Deny,
    /// To read.
    Read,
    /// To list the keys under a prefix. Only keys know it, and it is asked for only with `acl.enable_key_list_policy`.
    List,
    /// To change.
    Write,
}

/// What a request is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Resource<'a> {
    /// Tokens, policies and roles. To write them is needed for snapshots too.
    Acl,
    /// The agent on the node with this name.
    Agent(&'a str),
    /// User events with this name.
    Event(&'a str),
    /// One key.
    Key(&'a str),
    /// All keys under a prefix. To write it, no rule may protect any of them: so it is with recursive deletes.
    KeyPrefix(&'a str),
    /// The keys of gossip.
    Keyring,
    /// The service mesh. Without a rule of its own, that of the operator counts.
    Mesh,
    /// A node.
    Node(&'a str),
    /// The settings of the cluster.
    Operator,
    /// Other clusters, of which there are none. Without a rule of its own, that of the operator counts.
    Peering,
    /// A prepared query, by its name.
    Query(&'a str),
    /// A service, by its name.
    Service(&'a str),
    /// The sessions of the node with this name.
    Session(&'a str),
}

/// An agent's question to a server: who has this secret?
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WhoIs {
    /// Which secret.
    pub secret: SecretHash,
    /// The default policy of the agent that asks.
    pub default_policy: DefaultPolicy,
    /// Its datacenter: policies may be for some of them only.
    pub datacenter: String,
    /// The time by its clock, in nanoseconds since 1970.
    pub now: u64,
}

/// What a secret resolves to. The secret itself is not in it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The token's public id, which may be logged and shown.
    pub accessor_id: String,
    /// What people wrote about it.
    pub description: String,
    /// What it may do.
    pub permissions: Permissions,
    /// When it expires, in nanoseconds since 1970.
    pub expires_at: Option<u64>,
}

impl Identity {
    /// Whether the request had no secret.
    pub fn is_anonymous(&self) -> bool {
        self.accessor_id == ANONYMOUS
    }

    /// Whether it counts no more. `now` is in nanoseconds since 1970.
    pub fn is_expired(&self, now: u64) -> bool {
        self.expires_at.is_some_and(|end| end <= now)
    }
}
