//! Raft membership changes for autopilot. Raft allows only one change at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_catalog::sync::servers::ConfiguredServer;
use corediscover_gossip::MemberList;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::{ChangeMembers, Instant as _};
use tokio::sync::watch;

use super::state::{Server, ServerState};
use super::timing::LEADER_SILENCE_MAX;
use super::types::{NodeId, Peer};

/// Timeout for a membership change, for which a majority must store one or two entries.
const CHANGE_WAIT: Duration = Duration::from_secs(10);
/// How long a leadership transfer may take before it counts as failed. A healthy one takes milliseconds, and stopping a
/// machine waits for it.
const TRANSFER_WAIT: Duration = Duration::from_millis(500);
/// A learner counts as caught up when it lags by at most this many entries.
const CAUGHT_UP_ENTRIES: u64 = 64;

impl Server {
    /// Takes the addresses of the other servers from gossip, falling back to the Raft configuration.
    pub fn follow_addresses(&self, members: watch::Receiver<MemberList>) {
        self.state.channels.follow(members);
    }

    /// Adds a server that receives the log but does not vote.
    ///
    /// # Errors
    /// When this server is not the leader, or another change is in progress.
    pub async fn add_learner(&self, id: NodeId, peer: Peer) -> anyhow::Result<()> {
        within(self.state.raft.add_learner(id, peer, false)).await.context("cannot add a server as a learner")
    }

    /// Raft's configuration as the leader sees it, and whether a joint change is in progress.
    pub fn configuration(&self) -> (Vec<ConfiguredServer>, bool) {
        let metrics = self.state.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let last_own = metrics.last_log_index.unwrap_or(0);
        let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        let servers = membership.nodes().map(|(id, peer)| {
            let here = *id == metrics.id;
            let matched = metrics.replication.as_ref().and_then(|all| all.get(id).copied()).flatten();
            let last_index = if here { Some(last_own) } else { matched.map(|log_id| log_id.index) };
            let heard = metrics.heartbeat.as_ref().and_then(|all| all.get(id).copied()).flatten();
            ConfiguredServer {
                id: *id,
                name: peer.name.clone(),
                address: peer.address.to_string(),
                incarnation: peer.incarnation.clone(),
                voter: voters.contains(id),
                caught_up: last_index.is_some_and(|index| index + CAUGHT_UP_ENTRIES >= last_own),
                leader: here && metrics.current_leader == Some(*id),
                last_index,
                heard: if here { Some(Duration::ZERO) } else { heard.map(|at| at.elapsed()) },
            }
        });
        (servers.collect(), membership.get_joint_config().len() > 1)
    }

    /// The index of the last entry currently in this server's log. Raft may already have accepted later
    /// entries: see [`Server::last_log_index`].
    pub fn log_end(&self) -> u64 {
        self.state.log.last_index()
    }

    /// The index of the last entry in this server's log, applied or not. Raft handles this query after all
    /// earlier requests, including abandoned ones, so their entries are included.
    ///
    /// # Errors
    /// When Raft has stopped.
    pub async fn last_log_index(&self) -> anyhow::Result<u64> {
        let last = self.state.raft.with_raft_state(|state| state.log_ids.last().map(|last| last.index)).await;
        Ok(last.context("Raft has stopped")?.unwrap_or(0))
    }

    /// Whether this server is a voter in the last membership that it knows to be committed.
    pub fn votes(&self) -> bool {
        let metrics = self.state.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let id = metrics.id;
        metrics.committed_membership_config.membership().voter_ids().any(|voter| voter == id)
    }

    /// Whether this server is in contact with its cluster: a leader recently heard from a majority, and any
    /// other server recently heard from the leader.
    pub fn is_in_touch(&self) -> bool {
        if !self.state.leader.borrow().as_ref().is_some_and(|leader| leader.here) {
            return self.state.freshness().known_leader;
        }
        // A leader that has lost its followers still reports itself as the leader.
        let metrics = self.state.raft.metrics();
        let metrics = metrics.borrow_watched();
        let alone = metrics.membership_config.membership().voter_ids().count() <= 1;
        alone || metrics.last_quorum_acked.is_some_and(|at| at.elapsed() < LEADER_SILENCE_MAX)
    }

    /// Completes a joint change that the previous leader could not finish.
    ///
    /// # Errors
    /// When this server is not the leader.
    pub async fn finish_change(&self) -> anyhow::Result<()> {
        let change = ChangeMembers::AddVoterIds(BTreeSet::new());
        within(self.state.raft.change_membership(change, false))
            .await
            .context("cannot finish a Raft membership change")
    }

    /// Makes a learner a voter.
    ///
    /// # Errors
    /// When this server is not the leader, or `id` is not a learner.
    pub async fn promote(&self, id: NodeId) -> anyhow::Result<()> {
        let change = ChangeMembers::AddVoterIds(BTreeSet::from([id]));
        within(self.state.raft.change_membership(change, false))
            .await
            .context("cannot promote a server to voter")
    }

    /// Replaces a voter with a learner in one change (invariant I4). Raft makes it a joint change unless every old
    /// majority overlaps every new one.
    ///
    /// # Errors
    /// When this server is not the leader, or `new` is not a learner.
    pub async fn replace_voter(&self, old: NodeId, new: NodeId) -> anyhow::Result<()> {
        let change = ChangeMembers::Batch(vec![
            ChangeMembers::AddVoterIds(BTreeSet::from([new])),
            ChangeMembers::RemoveVoters(BTreeSet::from([old])),
        ]);
        within(self.state.raft.change_membership(change, false)).await.context("cannot replace a voter")
    }

    /// Removes a voter or a learner. The last voter cannot be removed.
    ///
    /// # Errors
    /// When this server is not the leader.
    pub async fn remove_server(&self, id: NodeId) -> anyhow::Result<()> {
        let voter = self.state.raft.voter_ids().any(|voter| voter == id);
        let ids = BTreeSet::from([id]);
        let change = if voter { ChangeMembers::RemoveVoters(ids) } else { ChangeMembers::RemoveNodes(ids) };
        within(self.state.raft.change_membership(change, false)).await.context("cannot remove a server")
    }

    /// Records the new name or address of a known server.
    ///
    /// # Errors
    /// When this server is not the leader.
    pub async fn update_server(&self, id: NodeId, peer: Peer) -> anyhow::Result<()> {
        let change = ChangeMembers::SetNodes(BTreeMap::from([(id, peer)]));
        within(self.state.raft.change_membership(change, true))
            .await
            .context("cannot change a server's address")
    }

    /// Transfers leadership to `to`, or to the voter with the longest log. Call it before the process stops, so that no
    /// write waits for an election. Does nothing when this server is not the leader or is the only voter.
    ///
    /// # Errors
    /// When no other server took over in time.
    pub async fn transfer_leadership(&self, to: Option<NodeId>) -> anyhow::Result<()> {
        let mut leaders = self.leader_changes();
        if !leaders.borrow().as_ref().is_some_and(|leader| leader.here) {
            return Ok(());
        }
        // The chosen server may have been removed in the meantime.
        let is_voter = |id: &NodeId| self.state.raft.voter_ids().any(|voter| voter == *id);
        let Some(target) = to.or_else(|| self.best_successor()).filter(is_voter) else { return Ok(()) };
        let _no_lease = self.state.lease.pause();
        // If the target fails, this server would win the next election, although it is about to stop. It stands again
        // only if no other server takes over in time.
        let _no_candidacy = self.state.candidacy.pause();
        self.state.raft.trigger().transfer_leader(target).await.context("Raft has stopped")?;
        let other = leaders.wait_for(|leader| leader.as_ref().is_some_and(|leader| !leader.here));
        let changed = tokio::time::timeout(TRANSFER_WAIT, other).await.map(|changed| changed.map(drop));
        changed
            .with_context(|| format!("no server took over leadership within {TRANSFER_WAIT:?}"))?
            .context("Raft has stopped")?;
        Ok(())
    }

    fn best_successor(&self) -> Option<NodeId> {
        let metrics = self.state.raft.metrics();
        let metrics = metrics.borrow_watched();
        let replication = metrics.replication.as_ref()?;
        let voters = metrics.membership_config.membership().voter_ids();
        let heartbeats = metrics.heartbeat.as_ref()?;
        // In an idle cluster, a server that has died still has the whole log.
        voters.filter(|id| *id != metrics.id).max_by_key(|id| {
            let stored = replication.get(id).copied().flatten().map(|log_id| log_id.index);
            (stored, heartbeats.get(id).copied().flatten().map(|heard| *heard))
        })
    }
}

impl ServerState {
    /// Whether a server is at `address`, according to the Raft configuration or to gossip, which learns of a
    /// move first.
    pub(super) fn knows_server_at(&self, address: IpAddr) -> bool {
        let metrics = self.raft.server_metrics();
        let configured = {
            let metrics = metrics.borrow_watched();
            metrics.membership_config.membership().nodes().any(|(_, peer)| peer.address.ip() == address)
        };
        configured || self.channels.knows_server_at(address)
    }
}

async fn within<T, E: std::error::Error + Send + Sync + 'static>(
    change: impl Future<Output = Result<T, E>>,
) -> anyhow::Result<()> {
    tokio::time::timeout(CHANGE_WAIT, change)
        .await
        .with_context(|| format!("the membership change was not committed within {CHANGE_WAIT:?}"))??;
    Ok(())
}
