//! Describes what an applied command changed, so that only the affected blocking queries are woken.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Key;
use super::command::{CatalogError, Reply};
use super::tables::TableName;
use super::tables::acl::ChangedTokens;

/// The result of applying one log entry.
#[derive(Debug, Clone, PartialEq)]
pub struct Outcome {
    /// The entry's Raft index.
    pub index: u64,
    /// The response to the request that proposed the entry.
    pub result: Result<Reply, CatalogError>,
    /// The changes that the entry made.
    pub changes: Changes,
}

/// The resources whose index increased.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changes {
    /// Whether the table of nodes changed.
    pub node_table: bool,
    /// Whether any service registration changed.
    pub service_table: bool,
    /// Whether any check changed.
    pub check_table: bool,
    /// Nodes that changed, or whose services changed.
    pub nodes: BTreeSet<Key>,
    /// Services whose instances, checks or nodes changed.
    pub services: BTreeSet<Key>,
    /// Keys that were written or deleted.
    pub keys: BTreeSet<Arc<str>>,
    /// Whether the table of servers changed.
    pub servers: bool,
    /// The changed tables among those in [`super::tables`].
    pub tables: BTreeSet<TableName>,
    /// The tokens whose permissions may have changed.
    pub tokens: ChangedTokens,
    /// Whether the catalog was restored from a snapshot, so that any row may differ and indexes may be lower.
    pub everything: bool,
}

impl Changes {
    /// Whether nothing changed, in which case no query is woken (invariant I7).
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Adds the changes of another entry.
    pub fn merge(&mut self, other: Self) {
        self.node_table |= other.node_table;
        self.service_table |= other.service_table;
        self.check_table |= other.check_table;
        self.nodes.extend(other.nodes);
        self.services.extend(other.services);
        self.keys.extend(other.keys);
        self.servers |= other.servers;
        self.tables.extend(other.tables);
        self.tokens.merge(&other.tokens);
        self.everything |= other.everything;
    }
}
