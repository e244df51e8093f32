//! Reads of data that only servers hold. Clients send them to a server, all in the same kind of request, so a new
//! table of this kind only needs a variant here: the RPC and the agent do not change.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Catalog;
use super::kv::{KvAnswer, KvQuery, KvRows};
use super::snapshot::Depth;
use super::tables::acl::{AclQuery, AclRow, AclTokens};
use super::tables::{Listed as _, TableName};
use super::txn::{TxnAnswer, TxnOp};
use crate::acl::{Identity, Permissions, WhoIs};

/// Bytes of values after which the answer to [`ServerQuery::Together`] takes no more.
const BYTES_TOGETHER_MAX: usize = 4 << 20;

/// A read that only servers can answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServerQuery {
    /// Keys.
    Keys(KvQuery),
    /// A transaction that changes nothing.
    Txn(Vec<TxnOp>),
    /// The whole catalog.
    Snapshot,
    /// Several reads of keys, from an agent that has many to do at once.
    Together(Vec<KvQuery>),
    /// The keys that sessions have locked, without their values.
    Locks,
    /// A read of keys, as if there were only those that may be read.
    Readable {
        /// [`ServerQuery::Keys`] or [`ServerQuery::Locks`].
        query: Box<ServerQuery>,
        /// What the client may read.
        may: Permissions,
    },
    /// Who has a secret.
    WhoIs(WhoIs),
    /// Tokens, policies or roles.
    Acl(AclQuery),
}

/// The data that a blocking read waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Awaited<'a> {
    /// One key.
    Key(&'a str),
    /// Every key under a prefix.
    KeyPrefix(&'a str),
    /// Any row of a table.
    Table(TableName),
}

/// The rows that a read found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServerRows {
    /// Answer to [`ServerQuery::Keys`] and [`ServerQuery::Locks`].
    Keys(KvRows),
    /// Answer to [`ServerQuery::Txn`].
    Txn(Box<TxnAnswer>),
    /// Answer to [`ServerQuery::Snapshot`]: the encoded catalog.
    Snapshot(Bytes),
    /// Answer to [`ServerQuery::Together`], in the same order: at least the first, and the others as far as they fit.
    Together(Vec<KvAnswer>),
    /// Answer to [`ServerQuery::Readable`].
    Readable {
        /// What was found.
        rows: KvRows,
        /// Whether there are others.
        hides: bool,
    },
    /// Answer to [`ServerQuery::WhoIs`]; `None` if nobody has the secret.
    Identity(Option<Box<Identity>>),
    /// Answer to [`ServerQuery::Acl`].
    Acl(Vec<AclRow>),
}

/// The rows that a read found, and the index that a blocking query waits on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerAnswer {
    /// Never 0.
    pub index: u64,
    /// The rows.
    pub rows: ServerRows,
}

impl ServerQuery {
    /// The data whose change can change the answer.
    pub fn awaited(&self) -> Awaited<'_> {
        match self {
            Self::Keys(KvQuery::Get { key }) => Awaited::Key(key),
            Self::Keys(KvQuery::List { prefix } | KvQuery::Keys { prefix, .. }) => Awaited::KeyPrefix(prefix),
            Self::Readable { query, .. } => query.awaited(),
            Self::Acl(query) => Awaited::Table(query.table()),
            // Nobody waits for a change of the others.
            Self::WhoIs(_) => Awaited::Table(AclTokens::NAME),
            Self::Locks | Self::Txn(_) | Self::Snapshot | Self::Together(_) => Awaited::KeyPrefix(""),
        }
    }
}

impl ServerRows {
    /// The keys that were found; none in the answer to another query.
    pub fn into_keys(self) -> KvRows {
        match self {
            Self::Keys(rows) | Self::Readable { rows, .. } => rows,
            _ => KvRows::Entries(Vec::new()),
        }
    }

    /// Whether there are keys that the client may not read.
    pub fn hides_keys(&self) -> bool {
        matches!(self, Self::Readable { hides: true, .. })
    }

    /// The result of a transaction; an empty one in the answer to another query.
    pub fn into_txn(self) -> TxnAnswer {
        if let Self::Txn(answer) = self { *answer } else { TxnAnswer::default() }
    }

    /// The answers to several reads; none in the answer to another query.
    pub fn into_together(self) -> Vec<KvAnswer> {
        if let Self::Together(answers) = self { answers } else { Vec::new() }
    }

    /// Who has the secret; `None` in the answer to another query.
    pub fn into_identity(self) -> Option<Identity> {
        if let Self::Identity(Some(identity)) = self { Some(*identity) } else { None }
    }

    /// Tokens, policies or roles; none in the answer to another query.
    pub fn into_acl(self) -> Vec<AclRow> {
        if let Self::Acl(rows) = self { rows } else { Vec::new() }
    }
}

/// The length of what was found.
fn bytes_of(rows: &KvRows) -> usize {
    match rows {
        KvRows::Entries(entries) => entries.iter().map(|entry| entry.value.len()).sum(),
        KvRows::Keys(keys) => keys.iter().map(String::len).sum(),
    }
}

impl Catalog {
    /// Answers a read. Only servers have the data for it.
    pub fn server_query(&self, query: &ServerQuery) -> ServerAnswer {
        match query {
            ServerQuery::Keys(query) => {
                let answer = self.kv_query(query);
                ServerAnswer { index: answer.index, rows: ServerRows::Keys(answer.rows) }
            }
            ServerQuery::Locks => {
                let answer = self.locks();
                ServerAnswer { index: answer.index, rows: ServerRows::Keys(answer.rows) }
            }
            ServerQuery::Txn(ops) => {
                let answer = Box::new(self.txn_read(ops));
                ServerAnswer { index: self.index().max(1), rows: ServerRows::Txn(answer) }
            }
            ServerQuery::Snapshot => {
                // Encoding into memory fails only by a defect; the empty answer is refused by whoever reads it.
                let bytes = self.without_restore().to_bytes(Depth::Full).unwrap_or_default();
                ServerAnswer { index: self.index().max(1), rows: ServerRows::Snapshot(bytes.into()) }
            }
            ServerQuery::Readable { query, may } => {
                let prefix = match &**query {
                    ServerQuery::Keys(KvQuery::List { prefix } | KvQuery::Keys { prefix, .. }) => {
                        prefix.as_str()
                    }
                    _ => "",
                };
                let (part, hides) = self.with_readable_keys(prefix, may);
                let ServerAnswer { index, rows } = part.server_query(query);
                ServerAnswer { index, rows: ServerRows::Readable { rows: rows.into_keys(), hides } }
            }
            ServerQuery::WhoIs(asked) => {
                let identity = self.who_is(asked).map(Box::new);
                ServerAnswer { index: self.acl_index(), rows: ServerRows::Identity(identity) }
            }
            ServerQuery::Acl(query) => {
                let (index, rows) = self.acl_query(query);
                ServerAnswer { index, rows: ServerRows::Acl(rows) }
            }
            ServerQuery::Together(queries) => {
                let (mut answers, mut bytes) = (Vec::new(), 0);
                for query in queries {
                    if bytes >= BYTES_TOGETHER_MAX {
                        break;
                    }
                    let answer = self.kv_query(query);
                    bytes += bytes_of(&answer.rows);
                    answers.push(answer);
                }
                ServerAnswer { index: self.index().max(1), rows: ServerRows::Together(answers) }
            }
        }
    }
}
