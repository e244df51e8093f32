//! The agent's interface to Raft, which stays the same while the machine switches between client and server.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use async_trait::async_trait;
use corediscover_agent_core::handle::{
    Consensus, ConsensusStatus, Freshness, NoLeader, Order, OrderError, OrderReply, ProposeError, ReadError,
    ReadMode, ServerRead,
};
use corediscover_base::names::ClusterId;
use corediscover_catalog::state::{Command, Reply, ServerAnswer};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::task::TaskTracker;

/// How long a role change waits for requests in progress. A write takes only milliseconds.
const DRAIN_WAIT: Duration = Duration::from_secs(1);

/// Passes requests to the current server or client. During a change of role, requests wait for the new one.
pub(super) struct Switch {
    slot: ArcSwap<Slot>,
    /// Number of changes of the role.
    turns: watch::Sender<u64>,
    recoveries: mpsc::Sender<Recovery>,
}

/// An operator's command to recover the cluster, and the channel for its result.
pub(super) struct Recovery {
    /// The cluster whose quorum is lost.
    pub(super) cluster: ClusterId,
    /// Whether to continue even if another server that could recover the cluster does not respond, or already
    /// holds a recovery promise.
    pub(super) force: bool,
    outcome: oneshot::Sender<Result<ClusterId, OrderError>>,
}

impl Recovery {
    /// Sends the result. The requester may have disconnected.
    pub(super) fn respond(self, outcome: Result<ClusterId, OrderError>) {
        drop(self.outcome.send(outcome));
    }
}

/// Prefix of the error when it is unknown whether a successor was formed. The agent then stops, and the next
/// start determines the outcome from the disk.
pub(crate) const BROKE_OFF: &str = "the recovery was interrupted";
/// Capacity of the queue of recovery commands.
const RECOVERIES_WAITING_MAX: usize = 1;

struct Slot {
    inner: Arc<dyn Consensus>,
    turn: u64,
    open: bool,
    under_way: TaskTracker,
}

impl Switch {
    pub(super) fn new(inner: Arc<dyn Consensus>) -> (Self, mpsc::Receiver<Recovery>) {
        let slot = Slot { inner, turn: 0, open: true, under_way: TaskTracker::new() };
        let (recoveries, ordered) = mpsc::channel(RECOVERIES_WAITING_MAX);
        (Self { slot: ArcSwap::from_pointee(slot), turns: watch::channel(0).0, recoveries }, ordered)
    }

    /// Makes new requests wait. Returns when those in progress are done, or after a short timeout.
    pub(super) async fn close(&self) {
        let slot = self.slot.load_full();
        let closed = Slot {
            inner: slot.inner.clone(),
            turn: slot.turn,
            open: false,
            under_way: slot.under_way.clone(),
        };
        self.slot.store(Arc::new(closed));
        slot.under_way.close();
        if tokio::time::timeout(DRAIN_WAIT, slot.under_way.wait()).await.is_err() {
            tracing::debug!("requests were in progress when this machine's role changed");
        }
    }

    /// Routes all requests to `inner` from now on, and releases the waiting ones.
    pub(super) fn set(&self, inner: Arc<dyn Consensus>) {
        let turn = self.slot.load().turn + 1;
        self.slot.store(Arc::new(Slot { inner, turn, open: true, under_way: TaskTracker::new() }));
        self.turns.send_replace(turn);
    }

    async fn open(&self) -> Arc<Slot> {
        let slot = self.slot.load_full();
        if slot.open {
            return slot;
        }
        let mut turns = self.turns.subscribe();
        loop {
            turns.borrow_and_update();
            let slot = self.slot.load_full();
            if slot.open {
                return slot;
            }
            // The sender lives as long as `self`, so this cannot fail.
            let _closed = turns.changed().await.is_err();
        }
    }

    /// Whether a request that found no leader may be retried, because the machine's role has changed meanwhile.
    fn has_changed(&self, slot: &Slot) -> bool {
        let now = self.slot.load();
        now.turn != slot.turn || !now.open
    }
}

#[async_trait]
impl Consensus for Switch {
    async fn propose(&self, command: Command) -> Result<Reply, ProposeError> {
        loop {
            let slot = self.open().await;
            let _under_way = slot.under_way.token();
            match slot.inner.propose(command.clone()).await {
                Err(ProposeError::NoLeader(_)) if self.has_changed(&slot) => {}
                done => return done,
            }
        }
    }

    async fn barrier(&self, mode: ReadMode) -> Result<Freshness, NoLeader> {
        loop {
            let slot = self.open().await;
            match slot.inner.barrier(mode).await {
                Err(_) if self.has_changed(&slot) => {}
                done => return done,
            }
        }
    }

    async fn read(&self, read: ServerRead) -> Result<(ServerAnswer, Freshness), ReadError> {
        loop {
            let slot = self.open().await;
            match slot.inner.read(read.clone()).await {
                Err(_) if self.has_changed(&slot) => {}
                done => return done,
            }
        }
    }

    fn freshness(&self) -> Freshness {
        self.slot.load().inner.freshness()
    }

    async fn status(&self) -> ConsensusStatus {
        self.open().await.inner.status().await
    }

    async fn recover(&self, cluster: ClusterId, force: bool) -> Result<ClusterId, OrderError> {
        let (sender, outcome) = oneshot::channel();
        let recovery = Recovery { cluster, force, outcome: sender };
        let gone = || OrderError::Refused("the agent is stopping".to_owned());
        self.recoveries.send(recovery).await.map_err(|_| gone())?;
        outcome.await.map_err(|_| gone())?
    }

    async fn order(&self, order: Order) -> Result<OrderReply, OrderError> {
        loop {
            let slot = self.open().await;
            match slot.inner.order(order.clone()).await {
                Err(OrderError::NoLeader(_)) if self.has_changed(&slot) => {}
                done => return done,
            }
        }
    }
}
