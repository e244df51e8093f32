//! The state that the parts of a server share.

use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Weak};

use anyhow::bail;
use corediscover_agent_core::codec::RemoteError;
use corediscover_agent_core::handle::{AutopilotHandle, Replica};
use corediscover_base::names::ClusterId;
use corediscover_catalog::schedule::ImageCache;
use corediscover_host::platform::Platform;
use corediscover_host::tasks::Spawner;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::candidacy::Candidacy;
use super::directory::Directory;
use super::feed::Feed;
use super::lease::Lease;
use super::log::{Log, Space};
use super::network::Channels;
use super::quota::Quotas;
use super::snapshot::SnapshotStore;
#[cfg(any(test, feature = "testing"))]
use super::types::LogId;
use super::types::{NodeId, Peer, Raft};
use crate::rpc::{Barrier, Hello, Identity, Method};

/// The current Raft leader, as seen by this server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leader {
    pub id: NodeId,
    /// The leader's name and RPC address.
    pub peer: Peer,
    /// Whether this server is the leader.
    pub here: bool,
}

/// A handle to a running server. Clones share the same server.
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
    /// The last term in which this server was a candidate.
    pub(super) stood_in: AtomicU64,
    pub(super) spawner: Spawner,
    /// When this server last heard from the leader.
    pub(super) contact: Mutex<Option<Instant>>,
    /// Whether this server is the leader but has not heard from a majority for a while.
    pub(super) is_cut_off: AtomicBool,
    pub(super) lease: Lease,
    pub(super) candidacy: Candidacy,
    pub(super) reads_default: Barrier,
    pub(super) reads_consistent: Barrier,
    /// Weak, because autopilot holds this server: otherwise both would leak when the machine becomes a client.
    pub(super) autopilot: Mutex<Option<Weak<dyn AutopilotHandle>>>,
    /// Before this time the server neither votes nor asks for votes (see `start.rs`).
    pub(super) votes_from: Instant,
    pub(super) quotas: Quotas,
    pub(super) images: tokio::sync::Mutex<ImageCache>,
    pub(super) store: SnapshotStore,
    pub(super) space: watch::Receiver<Space>,
    /// The data directory, for the full-disk message.
    pub(super) dir: String,
    /// The message for operators while the disk is full.
    pub(super) storage: watch::Sender<Option<String>>,
    /// Whether leadership is being handed over because the disk is full.
    pub(super) handing_over: AtomicBool,
    /// Whether this server's disk is full and no other server can take over leadership.
    pub(super) alone: AtomicBool,
    /// For an injected fault: the last entry whose result was returned to the caller, and the catalog at that
    /// time.
    #[cfg(any(test, feature = "testing"))]
    pub(super) acknowledged: Mutex<Option<(LogId, Arc<corediscover_catalog::state::Catalog>)>>,
    pub(super) log: Log,
    pub(super) directory: Mutex<Option<Directory>>,
    pub(super) platform: Arc<dyn Platform>,
}

impl Server {
    /// Watches for changes of the leader.
    pub fn leader_changes(&self) -> watch::Receiver<Option<Leader>> {
        self.state.leader.subscribe()
    }

    /// Returns a weak reference, so that tests can check whether this server has been dropped.
    #[cfg(any(test, feature = "testing"))]
    pub fn downgrade(&self) -> Weak<impl Sized + use<>> {
        Arc::downgrade(&self.state)
    }
}

impl ServerState {
    /// Binds this server to `cluster` permanently. The binding is written to disk before it takes effect.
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

    /// Accepts Raft messages only from members of this server's cluster. A server without a cluster joins the
    /// cluster of an elected leader, but not that of a candidate: the candidate's cluster may never form, and
    /// a server that was not bound to it by [`Server::initialize`] must not help to elect its leader (I1).
    pub(super) fn admit(&self, peer: &Hello, method: Method) -> Result<(), RemoteError> {
        let refused = |text: String| Err(RemoteError::Unavailable(text));
        if matches!(method, Method::RaftVote | Method::RaftPreVote) && Instant::now() < self.votes_from {
            return refused(
                "this server has just started and cannot vote until the leader's lease has expired"
                    .to_owned(),
            );
        }
        if peer.cluster.as_ref().is_some_and(|theirs| self.identity.is_of(theirs)) {
            return Ok(());
        }
        match (self.identity.cluster(), &peer.cluster) {
            (None, Some(theirs)) if matches!(method, Method::RaftAppend | Method::RaftSnapshot) => {
                self.adopt(theirs).map_err(|error| RemoteError::Unavailable(format!("{error:#}")))
            }
            (Some(ours), Some(theirs)) => {
                refused(format!("this server is in cluster {ours}, not in {theirs}"))
            }
            (None, Some(theirs)) => refused(format!("this server has not joined cluster {theirs}")),
            (_, None) => refused(format!("{} does not belong to a cluster", peer.name)),
        }
    }
}
