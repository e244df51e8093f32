//! Queries for data that only servers hold. Clients send every [`ServerQuery`] through the same RPC, so a new
//! server-only table needs only a new variant here, and no change to the RPC layer or the agent.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Catalog;
use super::kv::{KvAnswer, KvQuery, KvRows};
use super::snapshot::Depth;
use super::tables::acl::{AclQuery, AclRow, AclTokens, Authorization, TokenChanged};
use super::tables::cluster_ca::{CaRoot, ClusterCa};
use super::tables::{Listed as _, TableName};
use super::txn::{TxnAnswer, TxnOp};
use crate::acl::{Identity, Permissions, ResolveToken};
use crate::acme::{self, Acme, Bundle};
use crate::alerts::{self, Alerts, DiskWatch};
use crate::backups::{self, Backups};
use crate::schedule::Schedule;
use crate::schedule::inventory::REPLICA_RULES;
use crate::schedule::overview::{ScheduleQuery, ScheduleRows};
use crate::volume_backups::{self, Access, AccessQuery, VolumeBackups};

/// Size limit for the response to [`ServerQuery::Together`]. No more results are added once their values
/// reach this many bytes.
const BYTES_TOGETHER_MAX: usize = 4 << 20;

/// A read that only servers can serve.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServerQuery {
    /// A KV read.
    Keys(KvQuery),
    /// A read-only transaction.
    Txn(Vec<TxnOp>),
    /// The whole catalog.
    Snapshot,
    /// A batch of KV reads, from an agent that has many pending at once.
    Together(Vec<KvQuery>),
    /// The keys that sessions have locked, without their values.
    Locks,
    /// A KV read that sees only the keys that the client may read.
    Readable {
        /// [`ServerQuery::Keys`] or [`ServerQuery::Locks`].
        query: Box<ServerQuery>,
        /// The client's permissions.
        may: Permissions,
    },
    /// Resolves a token secret.
    WhoIs(ResolveToken),
    /// Tokens, policies or roles.
    Acl(AclQuery),
    /// A read for API requests, which is served only if the tokens of all of them are unchanged.
    Authorized(Vec<Authorization>, Box<ServerQuery>),
    /// The scheduler's table. Requires protocol 6.
    Schedule(ScheduleQuery),
    /// The public part of the cluster CA. Requires protocol 7.
    CaRoot,
    /// The state of the ACME certificates at this time. Requires protocol 13.
    AcmeReport(i64),
    /// The ACME certificates and their keys, for the proxy on this node. Requires protocol 13.
    AcmeBundle(String),
    /// The state of the scheduled snapshots at this time. Requires protocol 13.
    Backups(i64),
    /// The state of the alerts at this time. Requires protocol 15.
    Alerts(i64),
    /// The usage from which this node reports its disks. Requires protocol 15.
    DiskWatch(String),
    /// The state of the volumes' backups at this time. Requires protocol 15.
    VolumeBackups(i64),
    /// The secrets that open the volumes' repositories. Requires protocol 15.
    VolumeAccess(AccessQuery),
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
    /// Response to [`ServerQuery::Keys`] and [`ServerQuery::Locks`].
    Keys(KvRows),
    /// Response to [`ServerQuery::Txn`].
    Txn(Box<TxnAnswer>),
    /// Response to [`ServerQuery::Snapshot`]: the encoded catalog.
    Snapshot(Bytes),
    /// Response to [`ServerQuery::Together`], in request order. Contains the first result and as many more as
    /// fit.
    Together(Vec<KvAnswer>),
    /// Response to [`ServerQuery::Readable`].
    Readable {
        /// The readable rows.
        rows: KvRows,
        /// Whether unreadable keys were filtered out.
        hides: bool,
    },
    /// Response to [`ServerQuery::WhoIs`]; `None` if no valid token has the secret.
    Identity(Option<Box<Identity>>),
    /// Response to [`ServerQuery::Acl`].
    Acl(Vec<AclRow>),
    /// The refusal of a [`ServerQuery::Authorized`].
    TokenChanged(TokenChanged),
    /// Response to [`ServerQuery::Schedule`].
    Schedule(ScheduleRows),
    /// Response to [`ServerQuery::CaRoot`].
    CaRoot(Option<Box<CaRoot>>),
    /// Response to [`ServerQuery::AcmeReport`].
    AcmeReport(Box<acme::Report>),
    /// Response to [`ServerQuery::AcmeBundle`].
    AcmeBundle(Box<Bundle>),
    /// Response to [`ServerQuery::Backups`].
    Backups(Box<backups::Report>),
    /// Response to [`ServerQuery::Alerts`].
    Alerts(Box<alerts::Report>),
    /// Response to [`ServerQuery::DiskWatch`]; `None` if no alerts are sent.
    DiskWatch(Option<DiskWatch>),
    /// Response to [`ServerQuery::VolumeBackups`].
    VolumeBackups(Box<volume_backups::Report>),
    /// Response to [`ServerQuery::VolumeAccess`].
    VolumeAccess(Box<Access>),
}

/// The rows that a read found, and the index that a blocking query waits on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerAnswer {
    /// The blocking query index; never 0.
    pub index: u64,
    pub rows: ServerRows,
}

impl ServerQuery {
    /// If the result can take long to compute, returns a cheap query with the same index, on which to wait.
    pub fn cheap_substitute(&self) -> Option<Self> {
        match self {
            Self::Schedule(ScheduleQuery::Overview | ScheduleQuery::Images) => {
                Some(Self::Schedule(ScheduleQuery::Count))
            }
            Self::Authorized(tokens, query) => {
                query.cheap_substitute().map(|query| Self::Authorized(tokens.clone(), Box::new(query)))
            }
            _ => None,
        }
    }

    /// The data that the result depends on.
    pub fn awaited(&self) -> Awaited<'_> {
        match self {
            Self::Keys(KvQuery::Get { key }) => Awaited::Key(key),
            Self::Keys(KvQuery::List { prefix } | KvQuery::Keys { prefix, .. }) => Awaited::KeyPrefix(prefix),
            Self::Readable { query, .. } | Self::Authorized(_, query) => query.awaited(),
            Self::Acl(query) => Awaited::Table(query.table()),
            Self::Schedule(_) => Awaited::Table(Schedule::NAME),
            Self::CaRoot => Awaited::Table(ClusterCa::NAME),
            Self::AcmeReport(_) | Self::AcmeBundle(_) => Awaited::Table(Acme::NAME),
            Self::Backups(_) => Awaited::Table(Backups::NAME),
            Self::Alerts(_) | Self::DiskWatch(_) => Awaited::Table(Alerts::NAME),
            Self::VolumeBackups(_) | Self::VolumeAccess(_) => Awaited::Table(VolumeBackups::NAME),
            // These queries never block.
            Self::WhoIs(_) => Awaited::Table(AclTokens::NAME),
            Self::Locks | Self::Txn(_) | Self::Snapshot | Self::Together(_) => Awaited::KeyPrefix(""),
        }
    }
}

impl ServerRows {
    /// The KV rows; empty if this is the response to another kind of query.
    pub fn into_keys(self) -> KvRows {
        match self {
            Self::Keys(rows) | Self::Readable { rows, .. } => rows,
            _ => KvRows::Entries(Vec::new()),
        }
    }

    /// Whether keys that the client may not read were filtered out.
    pub fn hides_keys(&self) -> bool {
        matches!(self, Self::Readable { hides: true, .. })
    }

    /// The transaction result; empty if this is the response to another kind of query.
    pub fn into_txn(self) -> TxnAnswer {
        if let Self::Txn(answer) = self { *answer } else { TxnAnswer::default() }
    }

    /// The results of a batch of reads; empty if this is the response to another kind of query.
    pub fn into_together(self) -> Vec<KvAnswer> {
        if let Self::Together(answers) = self { answers } else { Vec::new() }
    }

    /// The resolved identity; `None` if this is the response to another kind of query.
    pub fn into_identity(self) -> Option<Identity> {
        if let Self::Identity(Some(identity)) = self { Some(*identity) } else { None }
    }

    /// The tokens, policies or roles; empty if this is the response to another kind of query.
    pub fn into_acl(self) -> Vec<AclRow> {
        if let Self::Acl(rows) = self { rows } else { Vec::new() }
    }
}

/// The total size in bytes of the values or keys.
fn bytes_of(rows: &KvRows) -> usize {
    match rows {
        KvRows::Entries(entries) => entries.iter().map(|entry| entry.value.len()).sum(),
        KvRows::Keys(keys) => keys.iter().map(String::len).sum(),
    }
}

impl Catalog {
    /// Executes a read. Only servers have the data for it.
    pub fn server_query(&self, query: &ServerQuery) -> ServerAnswer {
        match query {
            ServerQuery::Keys(query) => {
                let answer = self.kv_query(query);
                ServerAnswer { index: answer.index, rows: ServerRows::Keys(answer.rows) }
            }
            ServerQuery::Locks => {
                let (answer, _) = self.kv_reader(None).locks();
                ServerAnswer { index: answer.index, rows: ServerRows::Keys(answer.rows) }
            }
            ServerQuery::Txn(ops) => {
                let answer = Box::new(self.txn_read(ops));
                ServerAnswer { index: self.index().max(1), rows: ServerRows::Txn(answer) }
            }
            ServerQuery::Snapshot => {
                // Encoding into memory can fail only through a bug. The reader then rejects the empty snapshot.
                let bytes = self.without_restore().to_bytes(Depth::Full).unwrap_or_default();
                ServerAnswer { index: self.index().max(1), rows: ServerRows::Snapshot(bytes.into()) }
            }
            ServerQuery::Readable { query, may } => {
                let reader = self.kv_reader(Some(may));
                let (KvAnswer { index, rows }, hides) = match &**query {
                    ServerQuery::Keys(query) => reader.query(query),
                    ServerQuery::Locks => reader.locks(),
                    _ => (KvAnswer { index: 1, rows: KvRows::Entries(Vec::new()) }, false),
                };
                ServerAnswer { index, rows: ServerRows::Readable { rows, hides } }
            }
            ServerQuery::Authorized(tokens, query) => {
                match tokens.iter().try_for_each(|token| self.check_authorization(token)) {
                    Ok(()) => self.server_query(query),
                    // The highest index ends a blocking query.
                    Err(changed) => ServerAnswer { index: u64::MAX, rows: ServerRows::TokenChanged(changed) },
                }
            }
            ServerQuery::WhoIs(request) => {
                let identity = self.who_is(request).map(Box::new);
                ServerAnswer { index: self.acl_index(), rows: ServerRows::Identity(identity) }
            }
            ServerQuery::Schedule(query) => {
                let rows = ServerRows::Schedule(self.table::<Schedule>().query(query));
                ServerAnswer { index: self.table_index::<Schedule>(), rows }
            }
            ServerQuery::CaRoot => {
                let rows =
                    ServerRows::CaRoot(self.table::<ClusterCa>().root.as_deref().cloned().map(Box::new));
                ServerAnswer { index: self.table_index::<ClusterCa>(), rows }
            }
            ServerQuery::AcmeReport(now) => {
                let rows = ServerRows::AcmeReport(Box::new(self.table::<Acme>().report(*now)));
                ServerAnswer { index: self.table_index::<Acme>(), rows }
            }
            ServerQuery::AcmeBundle(node) => {
                let table = self.table::<Acme>();
                let tokens = (self.protocol >= acme::TOKENS_PROTOCOL).then(|| table.tokens());
                let rows = ServerRows::AcmeBundle(Box::new(Bundle { tokens, ..table.bundle(node) }));
                ServerAnswer { index: table.bundle_index.max(1), rows }
            }
            ServerQuery::Backups(now) => {
                let rows = ServerRows::Backups(Box::new(self.table::<Backups>().report(*now)));
                ServerAnswer { index: self.table_index::<Backups>(), rows }
            }
            ServerQuery::Alerts(now) => {
                let rows = ServerRows::Alerts(Box::new(self.table::<Alerts>().report(*now)));
                ServerAnswer { index: self.table_index::<Alerts>(), rows }
            }
            ServerQuery::DiskWatch(node) => {
                let rows = ServerRows::DiskWatch(self.table::<Alerts>().disk_watch(node));
                ServerAnswer { index: self.table_index::<Alerts>(), rows }
            }
            ServerQuery::VolumeBackups(now) => {
                let report = self.table::<VolumeBackups>().report(self.table(), self.table(), *now);
                let rows = ServerRows::VolumeBackups(Box::new(report));
                ServerAnswer { index: self.table_index::<VolumeBackups>(), rows }
            }
            ServerQuery::VolumeAccess(query) => {
                let table = self.table::<VolumeBackups>();
                let mut access = table.access(query, self.table(), self.table());
                // The backup service of release 0.5 cannot decode the rows that the others would then write.
                let mut machines = self.table::<Schedule>().machines.values();
                access.is_extended = self.protocol() >= crate::volume_backups::EXTENDED_PROTOCOL
                    && machines.all(|machine| machine.report.inventory.abilities.contains(REPLICA_RULES));
                let rows = ServerRows::VolumeAccess(Box::new(access));
                ServerAnswer { index: table.urgent_index.max(1), rows }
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
