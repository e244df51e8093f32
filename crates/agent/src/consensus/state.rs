//! The state that the parts of a server share.

use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Weak};

use anyhow::bail;
use corediscover_host::platform::Platform;
use corediscover_host::tasks::Spawner;
use corediscover_model::names::ClusterId;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::directory::Directory;
use super::feed::Feed;
use super::lease::Lease;
use super::log::{Log, Space};
use super::network::Channels;
use super::snapshot::SnapshotStore;
#[cfg(test)]
use super::types::LogId;
use super::types::{NodeId, Peer, Raft};
use crate::handle::{Replica, Steward};
use crate::rpc::{Barrier, Hello, Identity, Method, RemoteError};

/// The leader, as far as this server knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leader {
    /// Its raft id.
    pub id: NodeId,
    /// Its name and RPC address.
    pub peer: Peer,
    /// Whether it is this server.
    pub here: bool,
}

/// A running server; clones share it.
#[derive(Clone)]
pub struct Server {
    pub(super) state: Arc<ServerState>,
}

pub(super) struct ServerState {
    pub(super) raft: Raft,
    pub(super) identity: Arc<Identity>,
    pub(super) replica: Arc<Replica>,
    pub(super) feed: Arc<Feed>,
    pub(super) channels: Arc<Channels>,
    pub(super) leader: watch::Sender<Option<Leader>>,
    /// The last term in which this server wanted to lead.
    pub(super) stood_in: AtomicU64,
    pub(super) spawner: Spawner,
    /// When this server last heard from the leader.
    pub(super) contact: Mutex<Option<Instant>>,
    /// Whether this server leads, but no majority has answered it for a while.
    pub(super) is_cut_off: AtomicBool,
    pub(super) lease: Lease,
    /// When the message arrived by which this server last heard from the leader; `None` while an election is expected. For
    /// `clock.rs`.
    pub(super) heard: watch::Sender<Option<Instant>>,
    pub(super) reads_default: Barrier,
    pub(super) reads_consistent: Barrier,
    /// Weak, because the steward holds this server: otherwise both would stay in memory when the machine becomes a client.
    pub(super) steward: Mutex<Option<Weak<dyn Steward>>>,
    /// Before this time the server neither votes nor asks for votes (see `start.rs`).
    pub(super) votes_from: Instant,
    pub(super) store: SnapshotStore,
    pub(super) space: watch::Receiver<Space>,
    /// The folder that needs space, for messages to operators.
    pub(super) folder: String,
    /// The message for operators while the disk is full.
    pub(super) storage: watch::Sender<Option<String>>,
    /// Whether leadership is being handed over because the disk is full.
    pub(super) handing_over: AtomicBool,
    /// Whether no other server can take over from this one, whose disk is full.
    pub(super) alone: AtomicBool,
    /// For a planted fault: the last entry whose writer got a result, and the catalog at that time.
    #[cfg(test)]
    pub(super) told: Mutex<Option<(LogId, Arc<corediscover_model::catalog::Catalog>)>>,
    pub(super) log: Log,
    pub(super) directory: Mutex<Option<Directory>>,
    pub(super) platform: Arc<dyn Platform>,
}

impl Server {
    /// Watches the leader.
    pub fn leader_changes(&self) -> watch::Receiver<Option<Leader>> {
        self.state.leader.subscribe()
    }

    /// Tells later whether anything still holds this server.
    #[cfg(test)]
    pub(crate) fn downgrade(&self) -> Weak<impl Sized + use<>> {
        Arc::downgrade(&self.state)
    }
}

impl ServerState {
    /// Binds this server to `cluster` for good, on disk first.
    pub(super) fn adopt(&self, cluster: &ClusterId) -> anyhow::Result<()> {
        let directory = self.directory.lock();
        match self.identity.cluster() {
            Some(ours) if ours == *cluster => {}
            Some(ours) => bail!("this server belongs to cluster {ours}, not to {cluster}"),
            None => {}
        }
        if let Some(directory) = &*directory {
            let known = directory.owner()?.and_then(|owner| owner.cluster);
            if known.as_ref() != Some(cluster) {
                directory.set_owner(self.identity.node(), Some(cluster.clone()))?;
            }
        }
        self.identity.adopt(cluster);
        Ok(())
    }

    /// Accepts raft messages only from members of this server's cluster. A server without a cluster joins that of an
    /// elected leader, but not that of a mere candidate: the candidate's cluster may never be born, and a server that
    /// was not bound to it by [`Server::initialize`] must not help to elect its leader (I1).
    pub(super) fn admit(&self, peer: &Hello, method: Method) -> Result<(), RemoteError> {
        let refused = |text: String| Err(RemoteError::Unavailable(text));
        if matches!(method, Method::RaftVote | Method::RaftPreVote) && Instant::now() < self.votes_from {
            return refused(
                "this server has just started and may have promised its vote to a leader".to_owned(),
            );
        }
        if peer.cluster.as_ref().is_some_and(|theirs| self.identity.is_of(theirs)) {
            return Ok(());
        }
        match (self.identity.cluster(), &peer.cluster) {
            (None, Some(theirs)) if matches!(method, Method::RaftAppend | Method::RaftSnapshot) => {
                self.adopt(theirs).map_err(|error| RemoteError::Unavailable(format!("{error:#}")))
            }
            (Some(ours), Some(theirs)) => refused(format!("{theirs} is not our cluster {ours}")),
            (None, Some(theirs)) => refused(format!("we are not bound to cluster {theirs}")),
            (_, None) => refused(format!("{} is in no cluster", peer.name)),
        }
    }
}
