//! This agent's copy of the catalog, and notifications for readers that wait for a change.
//!
//! Readers take the current snapshot without a lock. A change only wakes readers of the changed resource (invariant I7).

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use corediscover_base::secret::TokenGroup;
use corediscover_catalog::state::{Awaited, Catalog, Changes, TableName};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::metrics::counted::BLOCKING_QUERIES;

/// A resource that a blocking query watches.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Topic {
    /// Any node.
    Nodes,
    /// Any service registration.
    Services,
    /// Any check.
    Checks,
    /// Any node, service registration or check.
    Discovery,
    /// One node and its services, by the node's catalog key.
    Node(Arc<str>),
    /// One service with its checks and nodes, by the service's catalog key.
    Service(Arc<str>),
    /// One KV entry.
    Key(Arc<str>),
    /// All KV entries under a prefix.
    KeyPrefix(Arc<str>),
    /// The table of servers.
    Servers,
    /// One of the tables in `catalog::tables`.
    Table(TableName),
    /// The permissions of a group of tokens.
    Tokens(TokenGroup),
}

impl From<Awaited<'_>> for Topic {
    fn from(awaited: Awaited<'_>) -> Self {
        match awaited {
            Awaited::Key(key) => Self::Key(key.into()),
            Awaited::KeyPrefix(prefix) => Self::KeyPrefix(prefix.into()),
            Awaited::Table(table) => Self::Table(table),
        }
    }
}

/// The current catalog and its watchers.
pub struct Replica {
    current: ArcSwap<Catalog>,
    version: AtomicU64,
    applied: watch::Sender<u64>,
    waiting: Mutex<Waiting>,
    /// Another replica that gets every update too.
    downstream: Mutex<Option<Arc<Replica>>>,
}

#[derive(Default)]
struct Waiting {
    /// Ordered, so that a simulation always wakes watchers in the same order.
    exact: BTreeMap<Topic, watch::Sender<()>>,
    prefixes: BTreeMap<Arc<str>, watch::Sender<()>>,
}

impl Waiting {
    /// The watchers of every prefix of `key`, found without visiting the other watchers.
    fn watching_prefix_of<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a watch::Sender<()>> {
        let mut end = Bound::Included(key);
        std::iter::from_fn(move || {
            loop {
                let (prefix, sender) = self.prefixes.range::<str, _>((Bound::Unbounded, end)).next_back()?;
                if key.starts_with(&**prefix) {
                    end = Bound::Excluded(&**prefix);
                    return Some(sender);
                }
                // An earlier prefix of `key` cannot be longer than the start that these two share.
                let shared = key.bytes().zip(prefix.bytes()).take_while(|(one, other)| one == other).count();
                end = Bound::Included(&key[..key.floor_char_boundary(shared)]);
            }
        })
    }
}

impl Default for Replica {
    fn default() -> Self {
        Self::new(Catalog::default())
    }
}

impl Replica {
    /// A replica with an initial catalog.
    pub fn new(catalog: Catalog) -> Self {
        let (applied, _) = watch::channel(catalog.index());
        Self {
            current: ArcSwap::from_pointee(catalog),
            version: AtomicU64::new(0),
            applied,
            waiting: Mutex::default(),
            downstream: Mutex::default(),
        }
    }

    /// The current catalog, to keep as long as needed.
    pub fn snapshot(&self) -> Arc<Catalog> {
        self.current.load_full()
    }

    /// The current catalog, for a short read in performance-critical code.
    pub fn load(&self) -> Guard<Arc<Catalog>> {
        self.current.load()
    }

    /// Changes whenever discovery data changes, so that caches can detect it.
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Increments the version for a change outside the catalog that affects DNS answers, such as a member's
    /// failure.
    pub fn touch(&self) {
        self.version.fetch_add(1, Ordering::AcqRel);
    }

    /// Publishes the catalog after entries were applied, and wakes the watchers of the changed resources.
    pub fn publish(&self, catalog: Arc<Catalog>, changes: &Changes) {
        if changes.everything {
            return self.replace(catalog);
        }
        let downstream = self.downstream.lock();
        if let Some(other) = &*downstream {
            other.publish(Arc::clone(&catalog), changes);
        }
        let index = catalog.index();
        self.current.store(catalog);
        let defines_names = [TableName::PreparedQueries, TableName::Datacenters]
            .iter()
            .any(|table| changes.tables.contains(table));
        if changes.node_table || changes.service_table || changes.check_table || defines_names {
            self.touch();
        }
        self.applied.send_replace(index);
        if !changes.is_empty() {
            self.wake(changes);
        }
    }

    /// Replaces the whole catalog, as when a snapshot is installed, and wakes all watchers.
    pub fn replace(&self, catalog: Arc<Catalog>) {
        let downstream = self.downstream.lock();
        if let Some(other) = &*downstream {
            other.replace(Arc::clone(&catalog));
        }
        let index = catalog.index();
        self.current.store(catalog);
        self.touch();
        self.applied.send_replace(index);
        let waiting = self.waiting.lock();
        for sender in waiting.exact.values().chain(waiting.prefixes.values()) {
            sender.send_replace(());
        }
    }

    /// Forwards every future update to `other`, before this replica's watchers are woken. Nothing else may
    /// publish to `other`, and this replica must not be behind it, or indexes would go backwards.
    pub fn attach(&self, other: Arc<Self>) {
        let mut downstream = self.downstream.lock();
        other.replace(self.snapshot());
        *downstream = Some(other);
    }

    /// Waits until the log entry at `index` is in the current catalog.
    pub async fn wait_applied(&self, index: u64) {
        let mut applied = self.applied.subscribe();
        // The sender lives as long as `self`, so this cannot fail.
        let _closed = applied.wait_for(|at| *at >= index).await.is_err();
    }

    /// Watches a topic. Create the watch before taking the snapshot to compare with, so that no change is missed.
    pub fn watch(self: &Arc<Self>, topic: Topic) -> Watch {
        let mut waiting = self.waiting.lock();
        let receiver = match &topic {
            Topic::KeyPrefix(prefix) => {
                waiting.prefixes.entry(prefix.clone()).or_insert_with(|| watch::channel(()).0).subscribe()
            }
            topic => waiting.exact.entry(topic.clone()).or_insert_with(|| watch::channel(()).0).subscribe(),
        };
        Watch { receiver, topic, replica: self.clone() }
    }

    /// Number of watched topics, for tests and metrics.
    pub fn watched_topics(&self) -> usize {
        let waiting = self.waiting.lock();
        waiting.exact.len() + waiting.prefixes.len()
    }

    fn wake(&self, changes: &Changes) {
        let waiting = self.waiting.lock();
        let wake = |topic: &Topic| {
            if let Some(sender) = waiting.exact.get(topic) {
                sender.send_replace(());
            }
        };
        let discovery = changes.node_table || changes.service_table || changes.check_table;
        let tables = [
            (discovery, Topic::Discovery),
            (changes.node_table, Topic::Nodes),
            (changes.service_table, Topic::Services),
            (changes.check_table, Topic::Checks),
            (changes.servers, Topic::Servers),
        ];
        for (_, topic) in tables.iter().filter(|(changed, _)| *changed) {
            wake(topic);
        }
        changes.tables.iter().for_each(|table| wake(&Topic::Table(*table)));
        changes.tokens.groups.iter().for_each(|group| wake(&Topic::Tokens(*group)));
        if changes.tokens.all {
            waiting.exact.keys().filter(|topic| matches!(topic, Topic::Tokens(_))).for_each(wake);
        }
        changes.nodes.iter().for_each(|key| wake(&Topic::Node(key.clone())));
        changes.services.iter().for_each(|key| wake(&Topic::Service(key.clone())));
        for key in &changes.keys {
            wake(&Topic::Key(key.clone()));
            for sender in waiting.watching_prefix_of(key) {
                #[cfg(any(test, feature = "testing"))]
                if histories::mutants::is(histories::mutants::Mutant::WatcherNotWoken) {
                    continue;
                }
                sender.send_replace(());
            }
        }
    }
}

/// A watch of one topic.
pub struct Watch {
    receiver: watch::Receiver<()>,
    topic: Topic,
    replica: Arc<Replica>,
}

impl Watch {
    /// Waits for the next change since the watch was created or since this last returned.
    pub async fn changed(&mut self) {
        if self.receiver.changed().await.is_err() {
            // Cannot happen: the sender exists as long as there is a watch. Wait rather than report a false change.
            std::future::pending::<()>().await;
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut waiting = self.replica.waiting.lock();
        // Our own receiver is still counted, so a count of one means that this is the last watch.
        match &self.topic {
            Topic::KeyPrefix(prefix) => {
                if waiting.prefixes.get(prefix).is_some_and(|sender| sender.receiver_count() <= 1) {
                    waiting.prefixes.remove(prefix);
                }
            }
            topic => {
                if waiting.exact.get(topic).is_some_and(|sender| sender.receiver_count() <= 1) {
                    waiting.exact.remove(topic);
                }
            }
        }
    }
}

/// Runs a blocking query. `read` returns the resource's index and rows. Returns when the index exceeds
/// `min_index` or `wait` expires. Returns at once if `min_index` is 0, or if the cluster has been recovered
/// or restored from a snapshot, because its indexes may then be lower.
pub async fn blocking<T>(
    replica: &Arc<Replica>,
    topic: Topic,
    min_index: u64,
    wait: Duration,
    mut read: impl FnMut(&Catalog) -> (u64, T),
) -> (u64, T) {
    if min_index == 0 {
        return read(&replica.snapshot());
    }
    let _waiting = BLOCKING_QUERIES.enter();
    let deadline = Instant::now() + wait;
    let mut watch = replica.watch(topic);
    let first = replica.load().cluster().cloned();
    let mut index_before = 0;
    loop {
        let catalog = replica.snapshot();
        let response = read(&catalog);
        let replaced = first.as_ref().is_some_and(|cluster| catalog.cluster() != Some(cluster));
        let is_of_predecessor = catalog.servers().epoch > 0 && catalog.index() < min_index;
        // The index of a resource only decreases after a restore.
        let restored = response.0 < std::mem::replace(&mut index_before, response.0);
        if response.0 > min_index || replaced || is_of_predecessor || restored {
            return response;
        }
        // A waiting query must not keep an old state of the catalog in memory.
        drop((catalog, response));
        if tokio::time::timeout_at(deadline, watch.changed()).await.is_err() {
            return read(&replica.snapshot());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use bytes::Bytes;
    use corediscover_base::names::ClusterId;
    use corediscover_catalog::state::{Catalog, Command, Condition, KvQuery, KvWrite};

    use super::{Replica, Topic, blocking};

    fn write(replica: &Replica, key: &str, value: &str) {
        let mut catalog = replica.snapshot().as_ref().clone();
        let command = Command::KvWrite(KvWrite {
            key: key.into(),
            value: Bytes::copy_from_slice(value.as_bytes()),
            flags: 0,
            condition: Condition::None,
        });
        let outcome = catalog.apply(catalog.index() + 1, &command);
        replica.publish(Arc::new(catalog), &outcome.changes);
    }

    #[test]
    fn a_key_wakes_exactly_the_watchers_of_its_prefixes() {
        let prefixes = ["", "a", "a/", "a/a", "a/b", "a/b/", "a/bb", "a/è", "a/é", "b"];
        for key in ["", "a", "a/b/c", "a/bc", "a/c", "a/é/", "a/ê", "c"] {
            let replica = Arc::new(Replica::default());
            let watches = prefixes.map(|prefix| replica.watch(Topic::KeyPrefix(prefix.into())));
            replica.wake(&super::Changes { keys: [key.into()].into(), ..Default::default() });
            let woken = watches.map(|watch| watch.receiver.has_changed().unwrap());
            assert_eq!(woken, prefixes.map(|prefix| key.starts_with(prefix)), "{key}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_attached_replica_gets_the_current_catalog_and_all_updates() {
        let (upstream, shared) = (Arc::new(Replica::default()), Arc::new(Replica::default()));
        write(&upstream, "a", "1");
        let mut watch = shared.watch(Topic::Key("a".into()));
        upstream.attach(shared.clone());
        watch.changed().await;
        write(&upstream, "a", "2");
        watch.changed().await;
        assert_eq!((shared.load().index(), upstream.load().index()), (2, 2));
        shared.wait_applied(2).await;
    }

    #[tokio::test(start_paused = true)]
    async fn blocking_query_returns_when_recovery_lowers_the_index() {
        let of_cluster = |number, index| {
            let mut catalog = Catalog::default();
            catalog.apply(1, &Command::ClusterBorn { cluster_id: ClusterId::from_random(number) });
            catalog.skip_to(index);
            Arc::new(catalog)
        };
        let replica = Arc::new(Replica::default());
        replica.replace(of_cluster(1, 90));
        let read = |catalog: &Catalog| (catalog.index(), catalog.cluster().cloned());
        let topic = Topic::Service("web".into());
        let waiting = blocking(&replica, topic, 90, Duration::from_mins(5), read);
        let recovering = async {
            tokio::task::yield_now().await;
            replica.replace(of_cluster(2, 80));
        };
        let begin = tokio::time::Instant::now();
        let ((index, cluster), ()) = tokio::join!(waiting, recovering);
        assert_eq!((index, cluster), (80, Some(ClusterId::from_random(2))));
        let topic = Topic::Service("web".into());
        let successor = replica.load().succeeded_by(ClusterId::from_random(3), 1);
        replica.replace(Arc::new(successor));
        let (index, _) = blocking(&replica, topic, 90, Duration::from_mins(5), read).await;
        assert_eq!(index, 80, "a later query with an index of the old cluster returns at once too");
        assert!(begin.elapsed() < Duration::from_secs(1), "the query must not have timed out");
    }

    #[tokio::test(start_paused = true)]
    async fn blocking_query_returns_when_a_restore_lowers_the_index() {
        let replica = Arc::new(Replica::default());
        let of_index = |index| {
            let mut catalog = Catalog::default();
            catalog.skip_to(index);
            Arc::new(catalog)
        };
        replica.replace(of_index(90));
        let waiting = blocking(&replica, Topic::Service("web".into()), 90, Duration::from_mins(5), |now| {
            (now.index(), ())
        });
        let restoring = async {
            tokio::task::yield_now().await;
            replica.replace(of_index(80));
        };
        let ((index, ()), ()) = tokio::join!(waiting, restoring);
        assert_eq!(index, 80);
    }

    #[tokio::test(start_paused = true)]
    async fn a_blocking_query_returns_on_change_and_removes_its_topic() {
        let replica = Arc::new(Replica::default());
        write(&replica, "a/1", "x");
        let query = KvQuery::List { prefix: "a/".into() };
        let read = |catalog: &Catalog| {
            let response = catalog.kv_query(&query);
            (response.index, response.rows)
        };
        let topic = Topic::KeyPrefix("a/".into());
        let waiting = blocking(&replica, topic.clone(), 1, Duration::from_mins(1), read);
        let writing = async {
            tokio::task::yield_now().await;
            write(&replica, "b", "other");
            tokio::task::yield_now().await;
            write(&replica, "a/2", "y");
        };
        let ((index, _), ()) = tokio::join!(waiting, writing);
        assert_eq!(index, 3);
        assert_eq!(replica.watched_topics(), 0);
        let (index, _) = blocking(&replica, topic, 99, Duration::from_secs(1), read).await;
        assert_eq!(index, 3, "after the timeout the current state is returned");
    }
}
