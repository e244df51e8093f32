//! The replicated state: applies committed entries to the catalog and publishes each new version of it.
//!
//! A write is visible to readers before the writer gets the response. `Catalog::apply` defines the effect of
//! each command.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use corediscover_agent_core::handle::Replica;
use corediscover_agent_core::large_message::LargeMessage as _;
use corediscover_base::protocol;
use corediscover_catalog::state::{Catalog, Changes, Command, Depth};
use futures_util::{Stream, StreamExt as _};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::feed::{AppliedCommand, Feed};
use super::snapshot::SnapshotStore;
use super::types::{LogId, Reply, SnapshotMeta, StoredMembership, TypeConfig};

/// Maximum number of entries that are applied before the result is published and the writers are notified.
const ENTRIES_TOGETHER_MAX: usize = 512;

/// The interval between routine snapshots is at least this many times the duration of the last one, so that
/// snapshots use at most 5% of one core however fast the log grows.
const REST_PER_SNAPSHOT: u32 = 20;

type Snapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, Bytes>;

/// The catalog with its position in the log.
pub(super) struct StateMachine {
    catalog: Catalog,
    applied: Option<LogId>,
    membership: StoredMembership,
    replica: Arc<Replica>,
    feed: Arc<Feed>,
    store: SnapshotStore,
    last_build: Arc<Mutex<Option<LastBuild>>>,
    #[cfg(any(test, feature = "testing"))]
    number: u64,
}

/// When the last snapshot was finished and how long it took.
#[derive(Debug, Clone, Copy)]
struct LastBuild {
    done: Instant,
    took: Duration,
}

impl StateMachine {
    /// Starts from the last snapshot.
    ///
    /// # Errors
    /// When the snapshot is damaged.
    pub(super) fn open(store: SnapshotStore, replica: Arc<Replica>, feed: Arc<Feed>) -> anyhow::Result<Self> {
        let loaded = store.load()?;
        let mut machine = Self {
            catalog: Catalog::default(),
            applied: None,
            membership: StoredMembership::default(),
            replica,
            feed,
            store,
            last_build: Arc::default(),
            #[cfg(any(test, feature = "testing"))]
            number: corediscover_host::simulation::running::new_machine(),
        };
        if let Some((meta, bytes)) = loaded {
            machine.restore(&meta, Catalog::from_bytes(&bytes)?);
        }
        Ok(machine)
    }

    fn restore(&mut self, meta: &SnapshotMeta, mut catalog: Catalog) {
        if let Some(last) = &meta.last_log_id {
            catalog.skip_to(last.index);
        }
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.feed.restart(catalog.index());
        self.replica.replace(Arc::new(catalog.clone()));
        self.catalog = catalog;
    }

    #[cfg(any(test, feature = "testing"))]
    fn notify_simulation(&self, entry: &super::types::Entry) {
        let (command, voters) = match &entry.payload {
            EntryPayload::Normal(proposal) => (Some(proposal.0.clone()), None),
            EntryPayload::Membership(membership) => (None, Some(membership.get_joint_config().clone())),
            EntryPayload::Blank => (None, None),
        };
        let at = (entry.log_id.index, entry.log_id.leader_id.term);
        let cluster = self.catalog.cluster().cloned();
        corediscover_host::simulation::running::applied(self.number, cluster, at, command, voters);
    }

    fn publish(&self, changes: &Changes, commands: &mut Vec<AppliedCommand>) {
        // Update the feed first. A fresh read waits for the replica and then reads from the feed the index
        // that the client must wait for. In the opposite order, that index could be too low.
        if changes.everything {
            // A restore produces no command for followers, so they get a snapshot instead. A push before the
            // restart would let a follower reach this index without the snapshot.
            commands.clear();
            self.feed.restart(self.catalog.index());
        } else {
            self.feed.push(commands.drain(..), self.catalog.index());
        }
        self.replica.publish(Arc::new(self.catalog.clone()), changes);
    }
}

/// Decodes the command of a log entry, and returns it with its protocol version. Fails if this release could misread it.
pub(super) fn decode_command(index: u64, bytes: &[u8]) -> io::Result<(Command, u32)> {
    let command = Command::decode(bytes).map_err(|error| {
        let text = format!("Raft log entry {index} contains a command that this version cannot decode");
        io::Error::new(io::ErrorKind::InvalidData, format!("{text}: {error}"))
    })?;
    let protocol = command.protocol();
    if protocol > protocol::CURRENT {
        return Err(io::Error::new(io::ErrorKind::InvalidData, too_new(index, protocol)));
    }
    Ok((command, protocol))
}

fn too_new(index: u64, needed: u32) -> String {
    format!(
        "Raft log entry {index} needs protocol {needed}, but this version supports only {}; \
         install the version that the other servers run",
        protocol::CURRENT
    )
}

/// Builds a snapshot from a copy of the catalog.
pub(super) struct Builder {
    catalog: Catalog,
    meta: SnapshotMeta,
    store: SnapshotStore,
    last_build: Arc<Mutex<Option<LastBuild>>>,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let begin = Instant::now();
        let (catalog, meta) = (self.catalog.clone(), self.meta.clone());
        let bytes = self.store.off_thread(move |_| catalog.to_bytes(Depth::Full).map_err(io::Error::other));
        let snapshot = Bytes::from(bytes.await?);
        self.store.save_when_space_allows(&meta, &snapshot).await?;
        let built = Snapshot { meta, snapshot };
        *self.last_build.lock() = Some(LastBuild { done: Instant::now(), took: begin.elapsed() });
        Ok(built)
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut responses = Vec::new();
        let mut commands = Vec::new();
        let mut changes = Changes::default();
        loop {
            let next = entries.next().await.transpose()?;
            let ended = next.is_none();
            if let Some((entry, responder)) = next {
                let index = entry.log_id.index;
                #[cfg(any(test, feature = "testing"))]
                self.notify_simulation(&entry);
                let reply = match entry.payload {
                    EntryPayload::Blank => Reply::Nothing,
                    EntryPayload::Membership(membership) => {
                        self.membership = StoredMembership::new(Some(entry.log_id), membership);
                        Reply::Nothing
                    }
                    EntryPayload::Normal(proposal) => {
                        let (command, protocol) = decode_command(index, &proposal.0)?;
                        let mut outcome = self.catalog.apply(index, &command);
                        if command.is_streamed() {
                            commands.push(AppliedCommand { index, protocol, bytes: proposal.0 });
                        } else if let Some(effect) = command
                            .for_every_agent(&outcome.result)
                            .or_else(|| outcome.changes.tokens.command())
                        {
                            let bytes = effect.encode().map_err(io::Error::other)?;
                            commands.push(AppliedCommand { index, protocol: effect.protocol(), bytes });
                        }
                        changes.merge(std::mem::take(&mut outcome.changes));
                        Reply::Applied(outcome.result)
                    }
                };
                self.catalog.skip_to(index);
                self.applied = Some(entry.log_id);
                responses.push((responder, reply));
            }
            if responses.len() >= ENTRIES_TOGETHER_MAX || (ended && !responses.is_empty()) {
                self.publish(&std::mem::take(&mut changes), &mut commands);
                for (responder, reply) in responses.drain(..) {
                    if let Some(responder) = responder {
                        responder.send(reply);
                    }
                }
            }
            if ended {
                return Ok(());
            }
        }
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Self::SnapshotBuilder> {
        let due = self
            .last_build
            .lock()
            .is_none_or(|last| last.done.elapsed() >= last.took.saturating_mul(REST_PER_SNAPSHOT));
        if force || due { Some(self.get_snapshot_builder().await) } else { None }
    }

    async fn get_snapshot_builder(&mut self) -> Self::SnapshotBuilder {
        let meta = SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() };
        Builder {
            catalog: self.catalog.clone(),
            meta,
            store: self.store.clone(),
            last_build: Arc::clone(&self.last_build),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: Bytes) -> Result<(), io::Error> {
        let bytes = snapshot.clone();
        let decoded = self.store.off_thread(move |_| Catalog::from_bytes(&bytes).map_err(io::Error::other));
        let catalog = decoded.await?;
        self.store.save_when_space_allows(meta, &snapshot).await?;
        self.restore(meta, catalog);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let loaded = self.store.off_thread(|store| store.load().map_err(io::Error::other)).await?;
        Ok(loaded.map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use corediscover_agent_core::handle::Replica;
    use corediscover_catalog::state::Changes;

    use super::StateMachine;
    use crate::consensus::feed::{AppliedCommand, Feed};
    use crate::consensus::snapshot::SnapshotStore;

    /// Number of entries that one thread publishes while another reads: enough for many reads to fall between
    /// the feed update and the replica update.
    const ENTRIES: u64 = 100_000;

    #[test]
    fn feed_is_updated_before_the_replica() {
        let (replica, feed) = (Arc::new(Replica::default()), Arc::new(Feed::default()));
        let store = SnapshotStore::in_memory();
        let mut machine = StateMachine::open(store, Arc::clone(&replica), Arc::clone(&feed)).unwrap();
        let discovery = feed.discovery();
        std::thread::scope(|scope| {
            scope.spawn(move || {
                for index in 1..=ENTRIES {
                    machine.catalog.skip_to(index);
                    machine.publish(
                        &Changes::default(),
                        &mut vec![AppliedCommand { index, protocol: 1, bytes: Bytes::new() }],
                    );
                }
            });
            let mut seen = 0;
            while seen < ENTRIES {
                seen = replica.load().index();
                let announced = *discovery.borrow();
                assert!(announced >= seen, "the replica is at {seen}, but the feed at {announced}");
            }
        });
    }
}
