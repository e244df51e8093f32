//! Encodes and decodes catalog snapshots, used by Raft and as the first message of a replica's stream.

use std::io::Read;
use std::sync::Arc;

use corediscover_base::names::ClusterId;
use corediscover_base::protocol;
use imbl::OrdMap;
use rmp_serde::decode::ReadSlice;
use serde::{Deserialize, Serialize};

use super::kv::KvEntry;
use super::rows::{Check, Node, Service};
use super::servers::ServerTable;
use super::tables::Tables;
use super::{Catalog, CheckRows, NodeRow, ServiceRow, TableIndexes, key_of};

/// The format version of snapshots for client replicas. It never changes, because clients of earlier releases
/// must be able to read these snapshots. They skip unknown fields.
const FORMAT_OF_EVERY_AGENT: u32 = 1;

/// Maximum nesting depth. Real snapshots have eight levels; decoding much deeper values could overflow the
/// stack.
const DEPTH_MAX: usize = 64;

/// If a service has at most this many checks, a snapshot repeats its tags in each check, because release 0.2
/// reads them there.
const CHECKS_WITH_TAGS_MAX: usize = 16;
/// Tags are also repeated for a service with more checks, as long as the total cost of the copies stays
/// within this limit.
const TAG_COPIES_COST_MAX: usize = 256 << 10;

/// How much of the catalog a snapshot holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Depth {
    /// Everything, for servers.
    Full,
    /// Nodes, services and checks, for clients.
    Discovery,
}

/// Why a snapshot could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The bytes are damaged or are not a snapshot.
    #[error("the catalog snapshot is unreadable")]
    Unreadable(#[source] rmp_serde::decode::Error),
    /// A newer version wrote the snapshot.
    #[error(
        "the catalog snapshot has format {found}, but this version only reads formats up to {}; \
         install the version that wrote it",
        protocol::CURRENT
    )]
    TooNew {
        /// The snapshot's format version.
        found: u32,
    },
    /// The catalog could not be encoded.
    #[error("the catalog snapshot cannot be encoded")]
    Encode(#[source] rmp_serde::encode::Error),
}

#[derive(Serialize, Deserialize)]
struct Snapshot {
    /// In a full snapshot, the catalog's protocol version, so that a server without support for it rejects
    /// the snapshot.
    format: u32,
    index: u64,
    cluster: Option<ClusterId>,
    indexes: TableIndexes,
    nodes: Vec<NodeTable>,
    /// Name and index of each service. The instances are restored from the nodes.
    services: Vec<(Arc<str>, u64)>,
    kv: Vec<Arc<KvEntry>>,
    tombstones: Vec<(Arc<str>, u64)>,
    /// Missing in snapshots of the first release.
    #[serde(default)]
    servers: Arc<ServerTable>,
    #[serde(default = "first", skip_serializing_if = "is_first")]
    protocol: u32,
    #[serde(default, skip_serializing_if = "Tables::is_unused")]
    tables: Tables,
    /// The protocol version of the binary that wrote the snapshot. An older binary drops data that it does
    /// not support.
    #[serde(default = "first")]
    written_with: u32,
}

fn first() -> u32 {
    protocol::FIRST
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde's signature")]
fn is_first(number: &u32) -> bool {
    *number == protocol::FIRST
}

/// Reads only the field that [`Catalog::is_complete_snapshot`] needs.
#[derive(Deserialize)]
struct WrittenWith {
    #[serde(default = "first")]
    written_with: u32,
}

#[derive(Serialize, Deserialize)]
struct NodeTable {
    node: Arc<Node>,
    services: Vec<Arc<Service>>,
    checks: Vec<StoredCheck>,
    index: u64,
}

/// A check in a snapshot. Its copy of the tags is dropped during decoding, so the copies never accumulate in
/// memory.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
struct StoredCheck(#[serde(deserialize_with = "without_tags")] Arc<Check>);

fn without_tags<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Arc<Check>, D::Error> {
    let check = Check::deserialize(deserializer)?;
    Ok(Arc::new(Check { service_tags: super::SharedTags::default(), ..check }))
}

impl NodeRow {
    /// The checks as stored in a snapshot. Tags are omitted if repeating them in every check would make the
    /// snapshot very large.
    pub fn stored_checks(&self) -> impl Iterator<Item = Arc<Check>> {
        self.checks.iter().map(|check| {
            let count = self.checks.count_of_service(&check.service_id);
            let cost = count.saturating_mul(check.service_tags.cost());
            if count <= CHECKS_WITH_TAGS_MAX || cost <= TAG_COPIES_COST_MAX {
                check.clone()
            } else {
                Arc::new(check.without_tags())
            }
        })
    }
}

impl From<NodeTable> for NodeRow {
    fn from(table: NodeTable) -> Self {
        let services: OrdMap<Arc<str>, Arc<Service>> =
            table.services.into_iter().map(|row| (Arc::<str>::from(row.id.as_str()), row)).collect();
        let mut checks = CheckRows::default();
        for StoredCheck(check) in table.checks {
            let mut check = Arc::unwrap_or_clone(check);
            if let Some(service) = services.get(check.service_id.as_str()).filter(|_| !check.is_node_level())
            {
                check.service_tags = checks.tags_for(service);
            }
            checks.insert(check);
        }
        Self { node: table.node, services, checks, index: table.index }
    }
}

impl Catalog {
    /// Whether the binary that wrote this snapshot supports at least this binary's protocol version. If not,
    /// rows may be missing.
    pub fn is_complete_snapshot(bytes: &[u8]) -> bool {
        rmp_serde::from_slice::<WrittenWith>(bytes).is_ok_and(|found| found.written_with >= protocol::CURRENT)
    }

    /// Encodes the catalog as `MessagePack` with named fields.
    ///
    /// # Errors
    /// Fails only if there is a bug in the encoding.
    pub fn to_bytes(&self, depth: Depth) -> Result<Vec<u8>, SnapshotError> {
        let full = depth == Depth::Full;
        let snapshot = Snapshot {
            format: if full { self.protocol } else { FORMAT_OF_EVERY_AGENT },
            index: self.index,
            cluster: self.cluster.clone(),
            indexes: self.indexes,
            nodes: self
                .nodes()
                .map(|row| NodeTable {
                    node: row.node.clone(),
                    services: row.services.values().cloned().collect(),
                    checks: row.stored_checks().map(StoredCheck).collect(),
                    index: row.index,
                })
                .collect(),
            services: self.services().map(|row| (row.name.clone(), row.index)).collect(),
            kv: if full { self.kv.values().cloned().collect() } else { Vec::new() },
            tombstones: if full {
                self.tombstones.iter().map(|(k, v)| (k.clone(), *v)).collect()
            } else {
                Vec::new()
            },
            servers: self.servers.clone(),
            protocol: self.protocol,
            tables: if full { self.tables.clone() } else { self.tables.of_every_agent() },
            written_with: protocol::CURRENT,
        };
        rmp_serde::to_vec_named(&snapshot).map_err(SnapshotError::Encode)
    }

    /// Reads a catalog that [`Catalog::to_bytes`] wrote.
    ///
    /// # Errors
    /// If the bytes are damaged or a newer version wrote them.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, SnapshotError> {
        Self::decode(rmp_serde::Deserializer::from_read_ref(bytes))
    }

    /// Like [`Catalog::from_bytes`], for bytes that are not in memory in one piece. It is not generic, because each
    /// reader type would compile the decoders of all tables again.
    pub fn from_reader(reader: &mut dyn Read) -> Result<Self, SnapshotError> {
        Self::decode(rmp_serde::Deserializer::new(reader))
    }

    fn decode<'de>(mut decoder: rmp_serde::Deserializer<impl ReadSlice<'de>>) -> Result<Self, SnapshotError> {
        decoder.set_max_depth(DEPTH_MAX);
        let snapshot = Snapshot::deserialize(&mut decoder).map_err(SnapshotError::Unreadable)?;
        if snapshot.format > protocol::CURRENT {
            return Err(SnapshotError::TooNew { found: snapshot.format });
        }
        let mut catalog = Self {
            index: snapshot.index,
            cluster: snapshot.cluster,
            indexes: snapshot.indexes,
            kv: snapshot.kv.into_iter().map(|entry| (Arc::from(entry.key.as_str()), entry)).collect(),
            tombstones: snapshot.tombstones.into_iter().collect(),
            servers: snapshot.servers,
            protocol: snapshot.protocol,
            tables: snapshot.tables,
            ..Self::default()
        };
        for (name, index) in snapshot.services {
            let row = ServiceRow { name: name.clone(), instances: OrdMap::new(), index };
            catalog.services.insert(key_of(&name), Arc::new(row));
        }
        for table in snapshot.nodes {
            let key = key_of(&table.node.node);
            for service in &table.services {
                if let Some(row) = catalog.services.get_mut(&key_of(&service.name)) {
                    let id = Arc::from(service.id.as_str());
                    Arc::make_mut(row).instances.insert((key.clone(), id), ());
                }
            }
            if !table.node.id.is_empty() {
                catalog.nodes_by_id.insert(Arc::from(table.node.id.as_str()), key.clone());
            }
            catalog.nodes.insert(key, Arc::new(NodeRow::from(table)));
        }
        catalog.index_kv_directories();
        Ok(catalog)
    }
}
