//! Restores a snapshot through the log. The snapshot is split over several entries, because one large entry
//! would stall the log. The last entry replaces the catalog's rows.

use std::collections::VecDeque;
use std::fmt;
use std::io::{self, Read};
use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::acl::AclMachines;
use super::{Applied, Holder, Indexed, Table};
use crate::backups::Backups;
use crate::state::{Catalog, CatalogError, Changes, CheckRows, NodeRow, Reply, TableIndexes};

/// The parts received so far. Parts of an abandoned restore remain until the next restore starts.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Restoring {
    id: u64,
    parts: Vec<Bytes>,
}

/// A part of an encoded catalog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestorePart {
    /// A random number, the same for all parts of one restore.
    pub id: u64,
    /// The part's position in the snapshot, starting at 0.
    pub number: usize,
    /// Whether this is the last part.
    pub last: bool,
    pub bytes: Bytes,
}

impl fmt::Display for RestorePart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "part {} of {:x}", self.number, self.id)
    }
}

impl Table for Restoring {
    type Command = RestorePart;

    // After the last part, clients receive a snapshot of the result.
    const HOLDER: Holder = Holder::Servers;
    const PROTOCOL: u32 = 2;

    /// Replies false, and restores nothing, if another restore has started since the first part or the
    /// snapshot cannot be decoded.
    fn apply(
        &mut self,
        part: &RestorePart,
        catalog: &mut Catalog,
        changes: &mut Changes,
    ) -> Result<Applied, CatalogError> {
        // No query reads this table, so its index never increases.
        let answer = |done| Ok(Applied { reply: Reply::Bool(done), changed: false });
        if part.number == 0 {
            *self = Self { id: part.id, parts: Vec::new() };
        }
        if self.id != part.id || self.parts.len() != part.number {
            return answer(false);
        }
        self.parts.push(part.bytes.clone());
        if !part.last {
            return answer(true);
        }
        let mut parts = PartsReader(std::mem::take(&mut self.parts).into());
        let Ok(saved) = Catalog::from_reader(&mut parts) else { return answer(false) };
        // Reject a snapshot with a higher protocol version than the cluster's, because a server of an earlier
        // release could not read it.
        if saved.protocol > catalog.protocol {
            return answer(false);
        }
        catalog.restore(saved)?;
        changes.everything = true;
        answer(true)
    }
}

impl Restoring {
    /// The size of the parts received so far.
    pub fn received_bytes(&self) -> usize {
        self.parts.iter().map(Bytes::len).sum()
    }
}

/// Reads the parts in order. Joining them would take as much memory again.
struct PartsReader(VecDeque<Bytes>);

impl Read for PartsReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.0.pop_front_if(|part| part.is_empty()).is_some() {}
        self.0.front_mut().map_or(Ok(0), |part| part.reader().read(buffer))
    }
}

impl Catalog {
    /// Returns the catalog without the parts of an abandoned restore, which may be larger than everything else.
    pub(in crate::state) fn without_restore(&self) -> Self {
        let mut catalog = self.clone();
        catalog.tables.restoring = Indexed::default();
        catalog
    }

    /// Identifies this state among the snapshots of all clusters.
    pub fn snapshot_id(&self) -> String {
        format!("{}/{}", self.cluster.as_ref().map_or_default(ToString::to_string), self.index)
    }

    /// Replaces all rows with those of `saved`. Keeps the cluster id, the protocol version, the server table,
    /// the cluster's ACL policy, the security mode, the reboot lock, the list of datacenters and the addresses of
    /// the container network.
    fn restore(&mut self, mut saved: Self) -> Result<(), CatalogError> {
        // The snapshot's machine tokens may have been revoked, or belong to another cluster. The agents notice that
        // their current tokens are missing, and register them again.
        AclMachines::remove_all(&mut saved)?;
        saved.tables.acl_machines.rows = AclMachines::remove_all(&mut self.clone())?;
        // Rows from this cluster keep their indexes. Indexes from another cluster are unrelated to this log,
        // so its rows get the current index.
        if saved.cluster != self.cluster || saved.index > self.index {
            saved.written_at(self.index);
        }
        saved.tables.reboot_lock = self.tables.reboot_lock.clone();
        saved.tables.acl_enforcement = self.tables.acl_enforcement.clone();
        saved.tables.acl_security = self.tables.acl_security.clone();
        // Running clients use the current stable addresses. The leader adds those of restored applications.
        saved.tables.applications = self.tables.applications.clone();
        saved.tables.datacenters = self.tables.datacenters.clone();
        saved.tables.acl_replication.rows.restart_with(&self.tables.acl_replication.rows);
        let rows = self.tables.schedule.rows.restored(std::mem::take(&mut saved.tables.schedule.rows));
        saved.tables.schedule = Indexed { index: if rows.epoch == 0 { 0 } else { self.index }, rows };
        let live = &self.tables.container_network;
        let rows = live.rows.restored(&saved.tables.container_network.rows)?;
        saved.tables.container_network =
            Indexed { index: if rows == live.rows { live.index } else { self.index }, rows };
        saved.tables.volume_backups = self.volume_backups_after_restore(&saved);
        (saved.tables.acme, saved.tables.backups) = if self.protocol < Backups::PROTOCOL {
            (Indexed::default(), Indexed::default())
        } else {
            let (live, index) = (&self.tables, self.index);
            let backups = live.backups.rows.after_restore(saved.table(), &saved.snapshot_id(), index);
            (
                Indexed { rows: live.acme.rows.restored(saved.table(), index), index },
                Indexed { rows: backups, index },
            )
        };
        let live = &self.tables.alerts;
        let rows = live.rows.after_restore(saved.table());
        saved.tables.alerts =
            Indexed { index: if rows == live.rows { live.index } else { self.index }, rows };
        // A snapshot without a CA must not invalidate the certificates that are in use.
        if saved.tables.cluster_ca.rows.root.is_none() {
            saved.tables.cluster_ca = self.tables.cluster_ca.clone();
        } else {
            saved.tables.cluster_ca.index = self.index;
        }
        saved.tables.sessions.rows.count_anew();
        let (cluster, servers) = (self.cluster.clone(), self.servers.clone());
        *self = Self { index: self.index, protocol: self.protocol, cluster, servers, ..saved };
        Ok(())
    }

    /// Sets the index of every row and table.
    fn written_at(&mut self, index: u64) {
        self.indexes = TableIndexes {
            nodes: index,
            services: index,
            checks: index,
            service_extinction: index,
            kv: index,
            tombstones: index,
        };
        self.tombstones.clear();
        change(&mut self.kv, |entry| (entry.create_index, entry.modify_index) = (index, index));
        self.index_kv_directories();
        change(&mut self.services, |service| service.index = index);
        change(&mut self.nodes, |row| row.written_at(index));
        self.tables.written_at(index);
    }
}

impl NodeRow {
    fn written_at(&mut self, index: u64) {
        self.index = index;
        let node = Arc::make_mut(&mut self.node);
        (node.create_index, node.modify_index) = (index, index);
        change(&mut self.services, |service| (service.create_index, service.modify_index) = (index, index));
        let checks = std::mem::take(&mut self.checks);
        let written = checks.iter().map(|check| {
            let mut check = check.clone();
            let row = Arc::make_mut(&mut check);
            (row.create_index, row.modify_index) = (index, index);
            check
        });
        self.checks = written.collect::<CheckRows>();
    }
}

/// Applies `change` to every row.
fn change<K: Ord + Clone, V: Clone>(rows: &mut OrdMap<K, Arc<V>>, change: impl Fn(&mut V)) {
    let changed = std::mem::take(rows).into_iter().map(|(key, mut row)| {
        change(Arc::make_mut(&mut row));
        (key, row)
    });
    *rows = changed.collect();
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use corediscover_base::names::{ClusterId, uuid_text};

    use super::RestorePart;
    use crate::state::tables::reboot_lock::{Grant, RebootLock, RebootLockCommand};
    use crate::state::tables::sessions::{Session, SessionCommand, Sessions};
    use crate::state::{
        Catalog, Check, Command, Condition, Depth, KvWrite, NodeRegistration, Outcome, Registration, Reply,
        Service, TableCommand,
    };

    fn apply(catalog: &mut Catalog, command: &Command) -> Outcome {
        catalog.apply(catalog.index() + 1, command)
    }

    fn put(catalog: &mut Catalog, key: &str, value: &'static str) {
        let (key, value) = (key.to_owned(), Bytes::from(value));
        apply(catalog, &Command::KvWrite(KvWrite { key, value, flags: 0, condition: Condition::None }));
    }

    /// A cluster with the keys `a` and `b` and the service `web`.
    fn cluster(number: u128) -> Catalog {
        let mut catalog = Catalog::default();
        apply(&mut catalog, &Command::ClusterBorn { cluster_id: ClusterId::from_random(number) });
        apply(&mut catalog, &Command::Protocol { number: 2 });
        put(&mut catalog, "a", "1");
        put(&mut catalog, "b", "1");
        let node = NodeRegistration { node: "n1".to_owned(), ..NodeRegistration::default() };
        let service = Service { id: "web".to_owned(), name: "web".to_owned(), ..Service::default() };
        let check = Check { check_id: "c".to_owned(), service_id: "web".to_owned(), ..Check::default() };
        let registration =
            Registration { node, service: Some(service), checks: vec![check], skip_node_update: false };
        apply(&mut catalog, &Command::Register(Box::new(registration))).result.unwrap();
        catalog
    }

    /// Restores a catalog in 100-byte parts and returns the outcome of the last part.
    fn restore(catalog: &mut Catalog, saved: &Catalog, id: u64) -> Outcome {
        let bytes = saved.to_bytes(Depth::Full).unwrap();
        let parts: Vec<&[u8]> = bytes.chunks(100).collect();
        let mut last = None;
        for (number, part) in parts.iter().enumerate() {
            let (bytes, last_one) = (Bytes::copy_from_slice(part), number + 1 == parts.len());
            let part = RestorePart { id, number, last: last_one, bytes };
            last = Some(apply(catalog, &Command::Table(TableCommand::Restoring(part))));
        }
        last.unwrap()
    }

    /// Encodes the catalog for comparison, ignoring its log index.
    fn rows(catalog: &Catalog) -> Vec<u8> {
        let mut catalog = catalog.clone();
        catalog.index = 0;
        catalog.to_bytes(Depth::Full).unwrap()
    }

    #[test]
    fn a_restored_cluster_has_the_rows_and_indexes_of_the_snapshot() {
        let mut catalog = cluster(1);
        let saved = catalog.clone();
        put(&mut catalog, "a", "2");
        put(&mut catalog, "c", "3");
        let outcome = restore(&mut catalog, &saved, 7);
        assert_eq!((outcome.result, outcome.changes.everything), (Ok(Reply::Bool(true)), true));
        let found = catalog.tables.restoring.rows.clone();
        assert!(found.parts.is_empty(), "the parts are not kept");
        catalog.tables = saved.tables.clone();
        assert_eq!(rows(&catalog), rows(&saved));
        let before = catalog.index();
        put(&mut catalog, "a", "4");
        assert_eq!(catalog.kv["a"].modify_index, before + 1);
    }

    #[test]
    fn restore_from_another_cluster_resets_indexes_and_keeps_the_cluster_id() {
        let mut saved = cluster(1);
        saved.skip_to(1_000_000);
        put(&mut saved, "late", "1");
        let mut catalog = cluster(2);
        let own = catalog.cluster().cloned();
        restore(&mut catalog, &saved, 7);
        let now = catalog.index();
        assert_eq!((catalog.cluster().cloned(), now < 1000), (own, true));
        assert!(catalog.kv.values().all(|entry| (entry.create_index, entry.modify_index) == (now, now)));
        let node = catalog.node("n1").unwrap();
        assert_eq!((node.index, node.node.modify_index, node.services["web"].modify_index), (now, now, now));
        assert_eq!(node.checks.get("c").map(|check| check.modify_index), Some(now));
        assert_eq!((catalog.kv.len(), catalog.instances("web").count()), (3, 1));
    }

    #[test]
    fn restore_restarts_session_ttls_and_keeps_the_reboot_lock() {
        let mut catalog = cluster(1);
        let session = Session { id: uuid_text(1), node: "n1".to_owned(), ..Session::default() };
        for command in [SessionCommand::Create(Box::new(session)), SessionCommand::Count { timekeeper: 7 }] {
            apply(&mut catalog, &Command::Table(TableCommand::Sessions(command))).result.unwrap();
        }
        let saved = catalog.clone();
        let (id, node) = ("n1".to_owned(), "n1".to_owned());
        let grant = Grant { id, node, at: 1, services: BTreeMap::new() };
        let take = RebootLockCommand::Take { grant, seen: catalog.table_index::<RebootLock>() };
        apply(&mut catalog, &Command::Table(TableCommand::RebootLock(take))).result.unwrap();
        restore(&mut catalog, &saved, 7);
        let sessions = catalog.table::<Sessions>();
        assert_eq!((sessions.iter().count(), sessions.is_timed_by(7)), (1, false));
        assert!(catalog.table::<RebootLock>().grant.is_some());
    }

    #[test]
    fn an_incomplete_or_unreadable_snapshot_replaces_nothing() {
        let mut catalog = cluster(1);
        let before = rows(&catalog);
        let mut send = |id, number, last| {
            let part = RestorePart { id, number, last, bytes: Bytes::from_static(b"?") };
            let outcome = apply(&mut catalog, &Command::Table(TableCommand::Restoring(part)));
            assert!(outcome.changes.is_empty());
            outcome.result.unwrap() == Reply::Bool(true)
        };
        assert!(send(1, 0, false) && send(2, 0, false), "the later restore replaces the earlier one");
        assert!(!send(1, 1, true) && !send(2, 2, true), "foreign and out-of-order parts are rejected");
        assert!(!send(2, 1, true), "the bytes are not a catalog");
        assert!(send(3, 0, false));
        let saved = catalog.without_restore();
        assert!(saved.tables.restoring.rows.parts.is_empty(), "snapshots omit an abandoned restore");
        catalog.tables = cluster(1).tables;
        assert_eq!(rows(&catalog), before);
    }
}
