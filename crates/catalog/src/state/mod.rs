//! The replicated catalog: nodes, services, checks and KV entries. Only [`Catalog::apply`] changes them.
//!
//! `apply` is deterministic: the same commands in the same order give the same catalog on every machine. A catalog is
//! cheap to clone, so readers keep a copy that does not change while later commands are applied.

mod change;
mod checks;
mod command;
mod excerpt;
mod kv;
mod kv_directories;
mod kv_read;
mod owners;
mod query;
#[cfg(test)]
pub(crate) mod recording;
mod registration;
mod rows;
mod server_query;
mod servers;
mod shared_tags;
mod snapshot;
mod syntax_version;
pub mod tables;
#[cfg(test)]
mod tests;
mod txn;
mod txn_result;
mod visible;

use std::sync::Arc;

use corediscover_base::names::ClusterId;
use corediscover_base::protocol;
use imbl::OrdMap;

pub use self::change::{Changes, Outcome};
pub use self::checks::CheckRows;
pub use self::command::{CatalogError, Command, Deregistration, NodeRegistration, Registration, Reply};
pub use self::excerpt::Selection;
pub use self::kv::{Condition, KvAnswer, KvDelete, KvEntry, KvQuery, KvRows, KvWrite};
use self::kv_directories::KvDirectories;
pub use self::owners::OwnersDigest;
pub use self::query::Instance;
pub use self::rows::{Check, Mesh, Node, Service, ServiceAddress, Status, Weights};
pub use self::server_query::{Awaited, ServerAnswer, ServerQuery, ServerRows};
pub use self::servers::{
    Autopilot, Departure, Nomination, Purpose, ServerTable, ServersCommand, Settlement, Swap,
};
pub use self::shared_tags::SharedTags;
pub use self::snapshot::{Depth, SnapshotError};
pub use self::syntax_version::LENIENT_SYNTAX;
use self::tables::Tables;
pub use self::tables::{Applied, Holder, Indexed, Listed, Table, TableCommand, TableName};
pub use self::txn::{KvRead, RowVerb, TxnAnswer, TxnError, TxnOp, TxnRow};
pub use self::txn_result::TXN_RESULT_BYTES_MAX;
pub use self::visible::{Extent, Visible};

/// Id of the check that reflects a member's gossip state. The leader maintains it.
pub const SERF_HEALTH: &str = "serfHealth";
/// Name of the service that the leader registers for every server.
pub const CONSUL_SERVICE: &str = "consul";

/// Lower-case name of a node or service. As in Consul, names that differ only in case are the same.
pub type Key = Arc<str>;

/// A node with its services and checks.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeRow {
    /// The node itself.
    pub node: Arc<Node>,
    /// Its service instances by service id.
    pub services: OrdMap<Arc<str>, Arc<Service>>,
    /// Its node-level and service checks.
    pub checks: CheckRows,
    /// Raft index of the last change to the node or its services.
    pub index: u64,
}

/// All instances of one service name.
#[derive(Debug, Clone, PartialEq)]
pub struct ServiceRow {
    /// The name as first registered, for as long as an instance has that spelling.
    pub name: Arc<str>,
    /// Its instances as (node key, service id). Every list of instances has this order.
    pub instances: OrdMap<(Key, Arc<str>), ()>,
    /// Raft index of the last change to any instance, including its checks, its node and that node's checks.
    pub index: u64,
}

/// Raft index of the last change to each table.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct TableIndexes {
    /// The last addition, change or removal of a node.
    pub nodes: u64,
    /// The last addition, change or removal of a service instance.
    pub services: u64,
    /// The last addition, change or removal of a check.
    pub checks: u64,
    /// The last time that a service lost its only remaining instance.
    pub service_extinction: u64,
    /// The last KV write.
    pub kv: u64,
    /// The last KV delete.
    pub tombstones: u64,
}

/// The catalog's state at one log index.
#[derive(Debug, Clone, PartialEq)]
pub struct Catalog {
    index: u64,
    /// The cluster's protocol version, which selects the available commands and rules. It never decreases.
    protocol: u32,
    cluster: Option<ClusterId>,
    nodes: OrdMap<Key, Arc<NodeRow>>,
    /// Index of nodes by id. Every agent applies every other agent's registration, so a registration must not
    /// scan all nodes.
    nodes_by_id: OrdMap<Arc<str>, Key>,
    services: OrdMap<Key, Arc<ServiceRow>>,
    kv: OrdMap<Arc<str>, Arc<KvEntry>>,
    /// Deleted keys with the Raft index of the delete, so that the index of a prefix never decreases.
    tombstones: OrdMap<Arc<str>, u64>,
    kv_directories: KvDirectories,
    indexes: TableIndexes,
    servers: Arc<ServerTable>,
    tables: Tables,
}

impl Default for Catalog {
    fn default() -> Self {
        Self {
            index: 0,
            protocol: protocol::FIRST,
            cluster: None,
            nodes: OrdMap::new(),
            nodes_by_id: OrdMap::new(),
            services: OrdMap::new(),
            kv: OrdMap::new(),
            tombstones: OrdMap::new(),
            kv_directories: KvDirectories::default(),
            indexes: TableIndexes::default(),
            servers: Arc::default(),
            tables: Tables::default(),
        }
    }
}

impl Catalog {
    /// Applies the log entry at `index`. If the command changes nothing, no row or table gets a higher index
    /// (invariant I7).
    ///
    /// # Panics
    /// If the entry at `index` was applied before: log entries are applied once and in order.
    pub fn apply(&mut self, index: u64, command: &Command) -> Outcome {
        assert!(self.index < index, "log entries are applied once and in order");
        self.index = index;
        let mut changes = Changes::default();
        let result = self.execute(command, &mut changes);
        Outcome { index, result, changes }
    }

    fn execute(&mut self, command: &Command, changes: &mut Changes) -> Result<Reply, CatalogError> {
        match command {
            // The leader raises the protocol version before it proposes such a command. This check ensures
            // that a bug there cannot make the servers' catalogs diverge.
            command if command.protocol() > self.protocol && !command.raises_protocol() => {
                Err(CatalogError::TooEarly)
            }
            Command::Protocol { number } => {
                self.protocol = self.protocol.max(*number);
                Ok(Reply::Done)
            }
            Command::Authorized(token, command) => {
                self.check_authorization(token)?;
                self.execute(command, changes)
            }
            Command::Guarded(owners, command) => {
                if self.owners_digest(command) != Some(*owners) {
                    return Err(CatalogError::OwnerChanged);
                }
                self.execute(command, changes)
            }
            Command::Table(command) => self.apply_and_revise(command, changes),
            Command::ClusterBorn { cluster_id } => {
                self.cluster.get_or_insert_with(|| cluster_id.clone());
                Ok(Reply::Done)
            }
            Command::Register(registration) => self.register(registration, changes),
            Command::Deregister(deregistration) => {
                self.deregister(deregistration, changes);
                Ok(Reply::Done)
            }
            Command::KvWrite(write) => self.kv_write(write, changes).map(Reply::Bool),
            Command::KvDelete(delete) => Ok(Reply::Bool(self.kv_delete(delete, changes))),
            Command::KvReap { before } => {
                self.kv_reap(*before);
                Ok(Reply::Done)
            }
            Command::Batch(commands) => self.batch(commands, changes),
            Command::Txn(ops) => Ok(Reply::Txn(Box::new(self.txn(ops, changes)))),
            Command::Servers(command) => Ok(Reply::Bool(self.apply_servers(self.index, command, changes))),
        }
    }

    /// Applies commands as one entry. Returns the first error, if any; the other commands are still applied.
    fn batch(&mut self, commands: &[Command], changes: &mut Changes) -> Result<Reply, CatalogError> {
        let mut first = Ok(Reply::Done);
        for command in commands {
            let result = match command {
                Command::Register(registration) => self.register(registration, changes),
                Command::Deregister(deregistration) => {
                    self.deregister(deregistration, changes);
                    Ok(Reply::Done)
                }
                Command::Table(command) => self.apply_table(command, changes),
                _ => Err(CatalogError::NotInBatch),
            };
            if first.is_ok() {
                first = result.map(|_| Reply::Done);
            }
        }
        first
    }

    /// Advances the index past an entry that does not affect this catalog: a membership change, a blank
    /// entry, or a KV command on a replica without KV data.
    pub fn skip_to(&mut self, index: u64) {
        self.index = self.index.max(index);
    }

    /// Returns the part of the catalog that is replicated to every agent, without server-only data.
    #[must_use]
    pub fn of_every_agent(&self) -> Self {
        let tables = self.tables.of_every_agent();
        let kv_directories = KvDirectories::default();
        Self { kv: OrdMap::new(), tombstones: OrdMap::new(), kv_directories, tables, ..self.clone() }
    }

    /// The Raft index of the last applied entry.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// The cluster's protocol version.
    pub fn protocol(&self) -> u32 {
        self.protocol
    }

    /// The id of the cluster that this catalog belongs to, once its first leader has recorded it.
    pub fn cluster(&self) -> Option<&ClusterId> {
        self.cluster.as_ref()
    }
}

/// The lookup key for a name: the name in lower case.
pub fn key_of(name: &str) -> Key {
    if name.bytes().any(|byte| byte.is_ascii_uppercase()) || !name.is_ascii() {
        Key::from(name.to_lowercase())
    } else {
        Key::from(name)
    }
}
