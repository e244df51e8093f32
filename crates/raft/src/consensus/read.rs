//! Fresh reads: a read index from the leader, then a read of this server's own replica.

use std::sync::atomic::Ordering;
use std::time::Duration;

use corediscover_agent_core::codec::{decode, encode};
use corediscover_agent_core::handle::{Freshness, NoLeader, ReadMode, ServerRead, Topic, blocking};
use corediscover_agent_core::large_message::LargeMessage as _;
use corediscover_catalog::schedule::overview::ScheduleQuery;
use corediscover_catalog::state::{Catalog, ServerRows};
use corediscover_host::runtime::compute;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::{Instant as _, LinearizerOption, ReadPolicy};
use tokio::time::Instant;

use super::schedule_reads::schedule_query;
use super::state::{Leader, Server, ServerState};
use super::timing::LEADER_SILENCE_MAX;
use super::write::{HOLD, wait_for_change};
use crate::rpc::messages::{ReadIndex, ReadIndexAnswer, ReadIndexQuestion, ServerReadAnswer, read_outcome};
use crate::rpc::{Method, RpcError};

/// Timeout for a read index from the leader, which takes one round trip to a majority.
const READ_WAIT: Duration = Duration::from_secs(2);

impl Server {
    /// Whether this server holds the leader lease: a majority confirmed its leadership so recently that no
    /// other server can have been elected.
    pub async fn has_lease(&self) -> bool {
        self.state.read_index_here(ReadMode::Default).await.is_ok()
    }
}

impl ServerState {
    /// Returns an index that covers everything acknowledged so far, once this server has applied it.
    pub(super) async fn read_index(&self, mode: ReadMode, deadline: Instant) -> ReadIndexAnswer {
        let mut leaders = self.leader.subscribe();
        loop {
            let leader = leaders.borrow_and_update().clone();
            let tried = match &leader {
                Some(leader) if leader.here => self.read_index_here(mode).await,
                Some(leader) => self.read_index_at(leader, mode).await,
                None => Err(NoLeader),
            };
            if let Ok(index) = tried {
                tokio::time::timeout_at(deadline, self.replica.wait_applied(index))
                    .await
                    .map_err(|_| NoLeader)?;
                return Ok(ReadIndex { index, discovery: self.feed.last_discovery() });
            }
            if Instant::now() >= deadline {
                return Err(NoLeader);
            }
            wait_for_change(&mut leaders, leader.is_some(), deadline).await;
        }
    }

    async fn read_index_at(&self, leader: &Leader, mode: ReadMode) -> Result<u64, NoLeader> {
        let request = encode(&ReadIndexQuestion { mode }).map_err(|_| NoLeader)?;
        let channel = self.channels.to(leader.id, &leader.peer);
        let result = tokio::select! {
            biased;
            result = channel.call(Method::ReadIndexHere, request, READ_WAIT) => result,
            () = self.replaced(leader, Duration::ZERO) => Err(RpcError::Lost("the leader changed".to_owned())),
        };
        let response = result.map_err(|error| {
            tracing::debug!(leader = %leader.peer.name, %error, "cannot get a read index from the leader");
            NoLeader
        })?;
        decode::<ReadIndexAnswer>(&response).map_err(|_| NoLeader)?.map(|read| read.index)
    }

    /// Computes the read index locally. Fails unless this server is the leader.
    pub(super) async fn read_index_here(&self, mode: ReadMode) -> Result<u64, NoLeader> {
        #[cfg(any(test, feature = "testing"))]
        if histories::mutants::is(histories::mutants::Mutant::ReadWithoutLease) {
            return Ok(self.replica.load().index());
        }
        if mode == ReadMode::Consistent {
            return self.query_raft(ReadPolicy::ReadIndex.into()).await;
        }
        if let Some(read) = self.read_index_at_once(mode) {
            return Ok(read.index);
        }
        let result = self.lease.request();
        let recent = LinearizerOption::new(Some(super::lease::AGE_MAX), false);
        if let Ok(index) = self.query_raft(recent.with_wait_timeout(Duration::ZERO)).await {
            self.lease.confirm(result);
            return Ok(index);
        }
        // The majority's last acknowledgements may be too old to renew the lease but recent enough for this
        // one read.
        self.query_raft(ReadPolicy::LeaseRead.into()).await
    }

    /// The read index for a default-mode read, if no request is needed to know it: the lease is valid, and
    /// the replica has applied the whole log. An entry that is not in this log was never acknowledged, and no
    /// other agent can have applied it.
    fn read_index_at_once(&self, mode: ReadMode) -> Option<ReadIndex> {
        if mode == ReadMode::Consistent || !self.lease.holds() {
            return None;
        }
        let last = self.log.last_index();
        let index = self.replica.load().index();
        (index >= last).then(|| ReadIndex { index, discovery: self.feed.last_discovery() })
    }

    async fn query_raft(&self, option: LinearizerOption) -> Result<u64, NoLeader> {
        let result = tokio::time::timeout(READ_WAIT, self.raft.get_read_linearizer(option)).await;
        let linearizer = result.map_err(|_| NoLeader)?.map_err(|error| {
            tracing::debug!(%error, "cannot get a read index from Raft");
            NoLeader
        })?;
        Ok(linearizer.read_log_id().index())
    }

    /// How fresh the replica of this server is.
    pub(super) fn freshness(&self) -> Freshness {
        match &*self.leader.borrow() {
            Some(leader) if leader.here && !self.is_cut_off.load(Ordering::Relaxed) => {
                Freshness { known_leader: true, last_contact: Duration::ZERO }
            }
            Some(leader) if leader.here => {
                let last_acked = self.raft.metrics().borrow_watched().last_quorum_acked;
                let last_contact = last_acked.map_or(Duration::MAX, |at| at.elapsed());
                // A majority may have responded since the last check.
                Freshness { known_leader: last_contact < LEADER_SILENCE_MAX, last_contact }
            }
            leader => {
                let last_contact = self.contact.lock().map_or(Duration::MAX, |at| at.elapsed());
                Freshness {
                    known_leader: leader.is_some() && last_contact < LEADER_SILENCE_MAX,
                    last_contact,
                }
            }
        }
    }

    /// Waits until the replica is as fresh as `mode` requires.
    pub(super) async fn barrier(&self, mode: ReadMode) -> Result<Freshness, NoLeader> {
        if mode != ReadMode::Stale {
            self.fresh_index(mode).await?;
        }
        Ok(self.freshness())
    }

    /// Like [`Self::read_index`], but concurrent reads share one request to the leader.
    pub(super) async fn fresh_index(&self, mode: ReadMode) -> ReadIndexAnswer {
        if let Some(read) = self.read_index_at_once(mode) {
            return Ok(read);
        }
        let reads = if mode == ReadMode::Consistent { &self.reads_consistent } else { &self.reads_default };
        reads.wait(Instant::now() + HOLD).await
    }

    /// Reads data that only servers hold. Uses the local replica, or forwards to the leader if this server's
    /// disk is full.
    pub(super) async fn read(&self, read: ServerRead) -> ServerReadAnswer {
        if let Some(leader) = self.read_instead(read.mode) {
            return self.read_at(&leader, &read).await;
        }
        self.barrier(read.mode).await?;
        let query = &read.query;
        #[cfg(any(test, feature = "testing"))]
        if let (None, Some(acknowledged)) = (&read.blocking, self.acknowledged_catalog(read.mode)) {
            return Ok((acknowledged.server_query(query), self.freshness()));
        }
        let substitute = query.cheap_substitute();
        let query = substitute.as_ref().unwrap_or(query);
        let mut response = match read.blocking {
            None => self.replica.load().server_query(query),
            Some(wanted) => {
                let run_query = |catalog: &Catalog| {
                    let response = catalog.server_query(query);
                    (response.index, response)
                };
                let stop = self.spawner.stop_token();
                let topic = Topic::from(query.awaited());
                let change = blocking(&self.replica, topic, wanted.index, wanted.wait, run_query);
                tokio::select! {
                    // A server that stops may become a client, whose replica does not hold these rows.
                    biased;
                    () = stop.cancelled() => return Err(NoLeader),
                    (_, response) = change => response,
                }
            }
        };
        if schedule_query(&read.query) == Some(&ScheduleQuery::Images) {
            // The substitute has checked the tokens, and its refusal must remain.
            if let ServerRows::Schedule(rows) = &mut response.rows {
                *rows = Box::pin(self.wanted_images()).await;
            }
        } else if substitute.is_some() {
            let catalog = self.replica.snapshot();
            response = Box::pin(compute(true, || catalog.server_query(&read.query))).await;
        }
        Ok((response, self.freshness()))
    }

    /// Forwards a read to the leader, because this server falls behind while its disk is full.
    async fn read_at(&self, leader: &Leader, read: &ServerRead) -> ServerReadAnswer {
        let wait = read.blocking.map_or(Duration::ZERO, |blocking| blocking.wait) + HOLD;
        let channel = self.channels.to(leader.id, &leader.peer);
        let request = read.encode().map_err(|_| NoLeader)?;
        read_outcome(channel.call(Method::Read, request, wait).await).map_err(|_| NoLeader)
    }
}
