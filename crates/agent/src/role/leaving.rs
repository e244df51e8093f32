//! Graceful stop and permanent leave. A server first transfers leadership and, if it is leaving, waits for
//! another machine to replace it.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Part, Roles};
use crate::consensus::Server;
use crate::handle::{Consensus as _, Order, OrderError, OrderReply};

/// How long a leaving server waits for a replacement.
const SWAP_WAIT: Duration = Duration::from_secs(15);
/// Interval between requests for a replacement.
const SWAP_INTERVAL: Duration = Duration::from_millis(100);
/// How long a leaving server waits to be removed from the voters.
const REMOVAL_WAIT: Duration = Duration::from_secs(2);
/// Polling interval while waiting for the removal.
const REMOVAL_LOOK_INTERVAL: Duration = Duration::from_millis(50);

impl Roles {
    /// Transfers leadership to another server before this one stops, so that no election is needed.
    pub(crate) async fn hand_over_leadership(&self) {
        if let Some(server) = self.part().server {
            hand_over_leadership(&server).await;
        }
    }

    /// Leaves the cluster. A server is first replaced by another machine, if possible. `silence` must stop
    /// this agent's writes to the catalog. Then the leave is announced, and the server helps to commit its
    /// own removal.
    pub(crate) async fn leave(&self, silence: impl FnOnce()) {
        let part = self.part();
        self.hand_over_place(&part).await;
        silence();
        self.gossip.leave().await;
        if let Some(server) = &part.server {
            wait_for_removal(server, part.raft_id).await;
        }
    }

    async fn hand_over_place(&self, part: &Part) {
        self.leaving.store(true, Ordering::Relaxed);
        let Some(server) = &part.server else { return };
        if !matches!(server.is_initialized().await, Ok(true)) {
            // Its cluster has not formed yet, so there is nothing to replace.
            return;
        }
        let swapping = async {
            loop {
                hand_over_leadership(server).await;
                match self.switch.order(Order::Depart { id: part.raft_id }).await {
                    Ok(OrderReply::Departing(true)) => {
                        tracing::info!("another machine is replacing this server before it leaves");
                    }
                    Err(OrderError::Refused(why)) => tracing::debug!(why, "cannot leave the cluster yet"),
                    Ok(_) | Err(OrderError::NoLeader(_)) => return,
                }
                tokio::time::sleep(SWAP_INTERVAL).await;
            }
        };
        if tokio::time::timeout(SWAP_WAIT, swapping).await.is_err() {
            tracing::warn!("no other machine replaced this server within {SWAP_WAIT:?}: leaving anyway");
        }
    }
}

async fn hand_over_leadership(server: &Server) {
    if let Err(error) = server.transfer_leadership(None).await {
        tracing::warn!("cannot transfer Raft leadership: {error:#}");
    }
}

/// Waits until this server is not a voter, because committing its removal may need its own acknowledgement.
async fn wait_for_removal(server: &Server, raft_id: u64) {
    let removed = async {
        loop {
            let peers = server.status().await.peers;
            let voters = peers.iter().filter(|peer| peer.voter).count();
            if voters <= 1 || !peers.iter().any(|peer| peer.id == raft_id && peer.voter) {
                return;
            }
            tokio::time::sleep(REMOVAL_LOOK_INTERVAL).await;
        }
    };
    if tokio::time::timeout(REMOVAL_WAIT, removed).await.is_err() {
        tracing::warn!("the other servers did not remove this server from Raft within {REMOVAL_WAIT:?}");
    }
}
