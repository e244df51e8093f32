//! The commands that the log can hold, and their answers.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::kv::{KvDelete, KvWrite};
use super::rows::{Check, Service};
use super::servers::ServersCommand;
use super::tables::acl::{AclError, AclRow};
use super::tables::prepared_queries::PreparedQueryError;
use super::tables::sessions::Sessions;
use super::tables::{Holder, Table as _, TableCommand};
use super::txn::{self, TxnAnswer, TxnOp};
use crate::names::ClusterId;
use crate::protocol;

/// One change of the catalog. The only input of [`super::Catalog::apply`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// The first leader of a new cluster records the cluster's id.
    ClusterBorn {
        /// The id, which stays the same for the cluster's whole life.
        cluster_id: ClusterId,
    },
    /// Creates or changes a node, a service on it, checks on it.
    Register(Box<Registration>),
    /// Removes a check, a service with its checks, or a node with everything on it.
    Deregister(Deregistration),
    /// Writes a key.
    KvWrite(KvWrite),
    /// Deletes a key or all keys under a prefix.
    KvDelete(KvDelete),
    /// Removes the tombstones of keys that were deleted before a raft index.
    KvReap {
        /// Tombstones with a lower index are removed.
        before: u64,
    },
    /// Several registrations, deregistrations and changes of tables as one entry.
    Batch(Vec<Command>),
    /// Changes the table of servers.
    Servers(ServersCommand),
    /// Raises the protocol number that the cluster uses.
    Protocol {
        /// See [`crate::protocol`].
        number: u32,
    },
    /// Changes a table that is a module of its own.
    Table(TableCommand),
    /// Several operations, of which all take effect or none.
    Txn(Vec<TxnOp>),
}

impl Command {
    /// Which agents apply the command; the replicas of the other agents skip it.
    pub fn holder(&self) -> Holder {
        match self {
            Self::KvWrite(_) | Self::KvDelete(_) | Self::KvReap { .. } | Self::Txn(_) => Holder::Servers,
            Self::Table(command) => command.holder(),
            _ => Holder::EveryAgent,
        }
    }

    /// What the other agents apply in place of a command that only servers can apply, after it had this result.
    pub fn for_every_agent(&self, result: &Result<Reply, CatalogError>) -> Option<Self> {
        match (self, result) {
            (Self::Txn(ops), Ok(Reply::Txn(answer))) if answer.has_succeeded() => txn::for_every_agent(ops),
            _ => None,
        }
    }

    /// The protocol number that an agent must speak to apply the command.
    pub fn protocol(&self) -> u32 {
        match self {
            Self::Protocol { number } => *number,
            Self::Table(command) => command.protocol(),
            Self::Batch(commands) => commands.iter().map(Self::protocol).max().unwrap_or(protocol::FIRST),
            Self::KvWrite(write) if write.condition.is_lock() => Sessions::PROTOCOL,
            Self::Txn(_) => Sessions::PROTOCOL,
            _ => protocol::FIRST,
        }
    }

    pub(super) fn raises_protocol(&self) -> bool {
        matches!(self, Self::Protocol { .. })
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ClusterBorn { cluster_id } => write!(f, "cluster born {cluster_id}"),
            Self::Register(registration) => write!(f, "register {}", registration.node.node),
            Self::Deregister(deregistration) => write!(f, "deregister {}", deregistration.node),
            Self::KvWrite(write) => write!(f, "kv write {}", write.key),
            Self::KvDelete(delete) => write!(f, "kv delete {}", delete.key),
            Self::KvReap { before } => write!(f, "kv reap before {before}"),
            Self::Batch(commands) => write!(f, "batch of {}", commands.len()),
            Self::Servers(command) => write!(f, "servers: {command}"),
            Self::Protocol { number } => write!(f, "protocol {number}"),
            Self::Table(command) => command.fmt(f),
            Self::Txn(ops) => write!(f, "transaction of {}", ops.len()),
        }
    }
}

/// The node part of a registration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRegistration {
    /// UUID, or empty.
    pub id: String,
    /// The node's name.
    pub node: String,
    /// IP address or host name.
    pub address: String,
    /// Datacenter.
    pub datacenter: String,
    /// See [`super::Node::tagged_addresses`].
    pub tagged_addresses: Option<BTreeMap<String, String>>,
    /// See [`super::Node::meta`].
    pub meta: Option<BTreeMap<String, String>>,
}

/// `PUT /v1/catalog/register` as a command.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Registration {
    /// The node.
    pub node: NodeRegistration,
    /// Whether an existing node is left as it is.
    pub skip_node_update: bool,
    /// A service on it; its indexes are ignored.
    pub service: Option<Service>,
    /// Checks on it. The catalog fills in their indexes, node, service name and service tags.
    pub checks: Vec<Check>,
}

/// `PUT /v1/catalog/deregister` as a command.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Deregistration {
    /// The node's name.
    pub node: String,
    /// If set, only this service and its checks are removed.
    pub service_id: Option<String>,
    /// If set, only this check is removed.
    pub check_id: Option<String>,
}

/// The answer to a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// Done.
    Done,
    /// Whether the command was carried out; false if its condition did not hold.
    Bool(bool),
    /// The result of a transaction.
    Txn(Box<TxnAnswer>),
    /// The token, policy or role that was written.
    Acl(Box<AclRow>),
}

/// Why a command was refused. It has changed nothing, but other commands of the same batch may have.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum CatalogError {
    /// The node name belongs to another agent that is alive.
    #[error(
        "failed inserting node: Error while renaming Node ID: \"{id}\": Node name {name} is reserved by node {holder} with name {name} ({address})"
    )]
    NodeNameReserved {
        /// Id of the agent that asked for the name.
        id: String,
        /// The node name.
        name: String,
        /// Id of the agent that has the name.
        holder: String,
        /// Address of that agent.
        address: String,
    },
    /// The check is for a service that does not exist.
    #[error("failed inserting check: Missing service registration on node \"{node}\"")]
    MissingService {
        /// The node.
        node: String,
    },
    /// The service or check is for a node that does not exist.
    #[error("failed inserting service: Missing node registration")]
    MissingNode,
    /// The batch has a command of another kind.
    #[error("a batch holds registrations, deregistrations and changes of tables only")]
    NotInBatch,
    /// A session is to belong to a node that does not exist.
    #[error("Missing node registration")]
    NoNode,
    /// A session is to depend on a check that does not exist.
    #[error("Missing check '{0}' registration")]
    NoCheck(String),
    /// A session is to depend on a check that is critical.
    #[error("Check '{0}' is in critical state")]
    CriticalCheck(String),
    /// The id of a session is not a UUID.
    #[error("failed session lookup: index error: {0}")]
    SessionId(String),
    /// A key is to be locked by a session that does not exist.
    #[error("invalid session {0:?}")]
    NoSuchSession(String),
    /// The command needs a higher protocol number than the cluster uses.
    #[error("the cluster does not use this feature yet")]
    TooEarly,
    /// The change of a prepared query was refused.
    #[error(transparent)]
    PreparedQuery(#[from] PreparedQueryError),
    /// The change of a token, policy or role was refused.
    #[error(transparent)]
    Acl(#[from] AclError),
}
