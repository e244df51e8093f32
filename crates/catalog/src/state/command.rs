//! The commands in the Raft log, and their replies.

use std::collections::BTreeMap;
use std::fmt;

use corediscover_base::names::ClusterId;
use corediscover_base::protocol;
use serde::{Deserialize, Serialize};

use super::kv::{KvDelete, KvWrite};
use super::owners::{self, OwnersDigest};
use super::rows::{Check, Service};
use super::servers::ServersCommand;
use super::tables::acl::{AclError, AclRevisions, AclRow, Authorization, TokenChanged};
use super::tables::prepared_queries::PreparedQueryError;
use super::tables::sessions::Sessions;
use super::tables::{Holder, Table as _, TableCommand};
use super::txn::{self, TxnAnswer, TxnOp};
use crate::acme::{AcmeCommand, TOKENS_PROTOCOL};

/// One change to the catalog. The only input of [`super::Catalog::apply`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// The first leader of a new cluster records the cluster's id.
    ClusterBorn {
        /// The id, which never changes.
        cluster_id: ClusterId,
    },
    /// Creates or updates a node, and optionally a service and checks on that node.
    Register(Box<Registration>),
    /// Removes a check, a service with its checks, or a node with everything on it.
    Deregister(Deregistration),
    /// Writes a key.
    KvWrite(KvWrite),
    /// Deletes a key or all keys under a prefix.
    KvDelete(KvDelete),
    /// Removes the tombstones of keys that were deleted before a Raft index.
    KvReap {
        /// Tombstones with a lower index are removed.
        before: u64,
    },
    /// Several registrations, deregistrations and table commands in one entry.
    Batch(Vec<Command>),
    /// Changes the table of servers.
    Servers(ServersCommand),
    /// Raises the cluster's protocol version.
    Protocol {
        /// See [`corediscover_base::protocol`].
        number: u32,
    },
    /// Changes one of the tables in [`super::tables`].
    Table(TableCommand),
    /// Several operations that are applied atomically.
    Txn(Vec<TxnOp>),
    /// A command from an API request, which is applied only if the request's token is unchanged.
    Authorized(Authorization, Box<Command>),
    /// A command that is applied only if its rows still have the owners that it was authorized for. See
    /// [`super::Catalog::guard`].
    Guarded(OwnersDigest, Box<Command>),
}

impl Command {
    /// The agents that apply the command. The replicas of all other agents skip it.
    pub fn holder(&self) -> Holder {
        match self {
            Self::KvWrite(_) | Self::KvDelete(_) | Self::KvReap { .. } | Self::Txn(_) => Holder::Servers,
            Self::Table(command) => command.holder(),
            Self::Authorized(_, command) | Self::Guarded(_, command) => command.holder(),
            _ => Holder::EveryAgent,
        }
    }

    /// Whether client replicas apply the command as it is. They have no tokens to check an authorization against,
    /// and those of earlier releases cannot decode a guard.
    pub fn is_streamed(&self) -> bool {
        self.holder() == Holder::EveryAgent && !matches!(self, Self::Authorized(..) | Self::Guarded(..))
    }

    /// The command that client replicas apply in place of one that is not streamed, given that command's result.
    pub fn for_every_agent(&self, result: &Result<Reply, CatalogError>) -> Option<Self> {
        match (self, result) {
            (Self::Txn(ops), Ok(Reply::Txn(answer))) if answer.has_succeeded() => txn::for_every_agent(ops),
            (_, Err(CatalogError::TokenChanged(_) | CatalogError::OwnerChanged | CatalogError::TooEarly)) => {
                None
            }
            (Self::Authorized(_, command) | Self::Guarded(_, command), _) => {
                if command.is_streamed() {
                    Some(Self::clone(command))
                } else {
                    command.for_every_agent(result)
                }
            }
            _ => None,
        }
    }

    /// The protocol version that an agent must support to apply the command.
    pub fn protocol(&self) -> u32 {
        // A loop, because optimisers have miscompiled the recursive form (see "The compiler" in CONTRIBUTING.md).
        let (mut command, mut lowest) = (self, protocol::FIRST);
        loop {
            (command, lowest) = match command {
                Self::Authorized(_, inner) => (&**inner, lowest.max(AclRevisions::PROTOCOL)),
                Self::Guarded(_, inner) => (&**inner, lowest.max(owners::PROTOCOL)),
                _ => break,
            };
        }
        lowest.max(match command {
            Self::Protocol { number } => *number,
            Self::Table(TableCommand::Schedule(command)) => command.protocol(),
            Self::Table(TableCommand::ClusterCa(command)) => command.protocol(),
            Self::Table(TableCommand::Acme(AcmeCommand::SetToken { .. })) => TOKENS_PROTOCOL,
            Self::Table(TableCommand::VolumeBackups(command)) if command.is_extended() => {
                crate::volume_backups::EXTENDED_PROTOCOL
            }
            Self::Table(command) => command.protocol().max(crate::state::syntax_version::of(command)),
            Self::Batch(commands) => commands.iter().map(Self::protocol).max().unwrap_or(protocol::FIRST),
            Self::KvWrite(write) if write.condition.is_lock() => Sessions::PROTOCOL,
            Self::Txn(ops) if ops.iter().any(TxnOp::is_lookup_by_id) => txn::PROTOCOL_WITH_NODE_IDS,
            Self::Txn(_) => Sessions::PROTOCOL,
            _ => protocol::FIRST,
        })
    }

    pub(super) fn raises_protocol(&self) -> bool {
        matches!(self, Self::Protocol { .. })
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ClusterBorn { cluster_id } => write!(f, "bootstrap cluster {cluster_id}"),
            Self::Register(registration) => write!(f, "register {}", registration.node.node),
            Self::Deregister(deregistration) => write!(f, "deregister {}", deregistration.node),
            Self::KvWrite(write) => write!(f, "kv write {}", write.key),
            Self::KvDelete(delete) => write!(f, "kv delete {}", delete.key),
            Self::KvReap { before } => write!(f, "kv reap before {before}"),
            Self::Batch(commands) => write!(f, "batch of {}", commands.len()),
            Self::Servers(command) => write!(f, "servers: {command}"),
            Self::Protocol { number } => write!(f, "protocol {number}"),
            Self::Table(command) => command.fmt(f),
            Self::Authorized(_, command) | Self::Guarded(_, command) => command.fmt(f),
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
    pub datacenter: String,
    /// See [`super::Node::tagged_addresses`].
    pub tagged_addresses: Option<BTreeMap<String, String>>,
    /// See [`super::Node::meta`].
    pub meta: Option<BTreeMap<String, String>>,
}

/// `PUT /v1/catalog/register` as a command.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Registration {
    pub node: NodeRegistration,
    /// Whether to leave an existing node unchanged.
    pub skip_node_update: bool,
    /// A service on the node. Its indexes are ignored.
    pub service: Option<Service>,
    /// Checks on the node. The catalog fills in their indexes, node, service name and service tags.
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

/// The reply to a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The command succeeded.
    Done,
    /// Whether the command took effect; false if its condition did not hold.
    Bool(bool),
    /// The result of a transaction.
    Txn(Box<TxnAnswer>),
    /// The token, policy or role that was written.
    Acl(Box<AclRow>),
}

/// Why a command was rejected. A rejected command changes nothing, but other commands in the same batch may
/// have.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum CatalogError {
    /// The node name belongs to another agent that is alive.
    #[error(
        "failed inserting node: Error while renaming Node ID: \"{id}\": Node name {name} is reserved by node {holder} with name {name} ({address})"
    )]
    NodeNameReserved {
        /// Id of the agent that requested the name.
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
    /// The batch contains a kind of command that batches do not allow.
    #[error("a batch may contain only registrations, deregistrations and table commands")]
    NotInBatch,
    /// The session's node does not exist.
    #[error("Missing node registration")]
    NoNode,
    /// A check that the session depends on does not exist.
    #[error("Missing check '{0}' registration")]
    NoCheck(String),
    /// A check that the session depends on is critical.
    #[error("Check '{0}' is in critical state")]
    CriticalCheck(String),
    /// The id of a session is not a UUID.
    #[error("failed session lookup: index error: {0}")]
    SessionId(String),
    /// The session that tries to lock a key does not exist.
    #[error("invalid session {0:?}")]
    NoSuchSession(String),
    /// The command needs a higher protocol version than the cluster uses.
    #[error("the cluster does not use this feature yet")]
    TooEarly,
    /// The token of a [`Command::Authorized`] has changed.
    #[error(transparent)]
    TokenChanged(#[from] TokenChanged),
    /// A row of a [`Command::Guarded`] was created, removed or renamed after the command was authorized.
    #[error("the target of the request changed after its permissions were checked; send the request again")]
    OwnerChanged,
    /// A prepared query command was rejected.
    #[error(transparent)]
    PreparedQuery(#[from] PreparedQueryError),
    /// A token, policy or role command was rejected.
    #[error(transparent)]
    Acl(#[from] AclError),
    /// A change to the scheduler's table was rejected.
    #[error(transparent)]
    Schedule(#[from] crate::schedule::change::ChangeError),
    /// A change to the container network was rejected.
    #[error(transparent)]
    Network(#[from] crate::network::NetworkError),
}
