//! The main loop of a server: monitors the leader, Raft's health, free disk space and the size of the log.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_agent_core::handle::ReadMode;
use corediscover_agent_core::telemetry::{RAFT_CANDIDATE, RAFT_LAST_CONTACT, RAFT_LEADER};
use corediscover_base::names::ClusterId;
use corediscover_catalog::state::Command;
use corediscover_catalog::state::tables::restoring::Restoring;
use corediscover_host::hint::WithHint as _;
use corediscover_host::timers::next_tick;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::{Instant as _, ServerState as RaftRole};
use tokio::time::{Instant, sleep_until};

use super::full_disk;
use super::log::Room;
use super::state::{Leader, ServerState};
use super::timing::{ELECTION_MAX, LEADER_SILENCE_MAX};
use super::types::LogId;
use super::write::Write;

/// The log is compacted, regardless of the number of entries, once its commands exceed this many bytes. They
/// are all held in memory.
const LOG_BYTES_MAX: usize = 64 << 20;
/// Time between checks of Raft's health and of the log's size.
const POLL_INTERVAL: Duration = Duration::from_millis(512);
/// Delay before the cluster's bootstrap entry is proposed again.
const BOOTSTRAP_RETRY: Duration = Duration::from_millis(50);
impl ServerState {
    pub(super) async fn run(self: Arc<Self>) -> anyhow::Result<()> {
        let stop = self.spawner.stop_token();
        let mut changes = self.raft.server_metrics();
        let mut check_at = Instant::now();
        let mut compacted = None;
        let mut room = full_disk::Watch::default();
        let mut space = self.space.clone();
        let ended = loop {
            self.see_leader();
            self.handle_disk_space(&mut room);
            tokio::select! {
                biased;
                () = stop.cancelled() => break Ok(()),
                // Never happens for a log in memory (`-dev`).
                Ok(()) = space.changed() => {}
                changed = changes.changed() => if changed.is_err() { break self.health() },
                () = sleep_until(check_at) => {
                    check_at = next_tick(POLL_INTERVAL);
                    if let Err(error) = self.health() { break Err(error) }
                    self.measure_contact();
                    self.compact(&mut compacted).await;
                }
            }
        };
        self.store.close();
        if self.space.borrow().room == Room::Stuck {
            // Raft may be blocked on a record that is waiting for disk space.
            self.log.give_up();
        }
        if let Err(error) = self.raft.try_shutdown().await {
            tracing::warn!(%error, "Raft did not stop cleanly");
        }
        let log = self.log.clone();
        self.platform.blocking(move || log.close()).await.context("cannot close the Raft log")?;
        #[cfg(any(test, feature = "testing"))]
        self.log.written().await;
        *self.directory.lock() = None;
        ended
    }

    fn health(&self) -> anyhow::Result<()> {
        let state = self.raft.metrics().borrow_watched().running_state.clone();
        state.context("Raft has stopped").hint(
            "if the disk is broken, replace it and restart the agent; acknowledged writes are safe on the other servers",
        )
    }

    /// Measures the time since a majority last responded to this leader. Does not apply to a single voter.
    fn measure_contact(&self) {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let is_alone = metrics.membership_config.membership().voter_ids().count() <= 1;
        let silence = metrics.last_quorum_acked.filter(|_| !is_alone).map(|received| received.elapsed());
        if let Some(silence) = silence {
            RAFT_LAST_CONTACT.record(silence);
        }
        let is_cut_off = silence.is_some_and(|silence| silence >= LEADER_SILENCE_MAX);
        self.is_cut_off.store(is_cut_off, Ordering::Relaxed);
    }

    /// Increments the candidacy metric, once per term in which this server is a candidate.
    fn count_candidacy(&self) {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let term = metrics.vote.leader_id.term;
        let stands = matches!(metrics.state, RaftRole::Candidate | RaftRole::Leader);
        // A short candidacy may be over before it is observed, so becoming the leader counts too.
        if stands && self.stood_in.fetch_max(term, Ordering::Relaxed) < term {
            RAFT_CANDIDATE.count();
        }
    }

    /// Publishes the leader when it has changed.
    pub(super) fn see_leader(self: &Arc<Self>) {
        self.count_candidacy();
        let now = {
            let metrics = self.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            metrics.current_leader.and_then(|id| {
                let peer = metrics.membership_config.membership().get_node(&id)?.clone();
                Some(Leader { id, peer, here: id == self.identity.node() })
            })
        };
        let changed = self.leader.send_if_modified(|leader| {
            let changed = *leader != now;
            leader.clone_from(&now);
            changed
        });
        let leads = now.as_ref().is_some_and(|leader| leader.here);
        if changed {
            if let Some(leader) = &now {
                tracing::info!(leader = leader.peer.name.as_str(), "the cluster has a new Raft leader");
            } else {
                tracing::info!("the cluster has no known Raft leader");
            }
        }
        if changed && leads {
            RAFT_LEADER.count();
            self.spawner.start_short("cluster bootstrap", Arc::clone(self).record_bootstrap());
        }
    }

    /// Writes the cluster's bootstrap entry to the log, unless an earlier leader has done so.
    async fn record_bootstrap(self: Arc<Self>) {
        loop {
            let leads = self.leader.borrow().as_ref().is_some_and(|leader| leader.here);
            let (true, Some(cluster_id)) = (leads, self.identity.cluster()) else { return };
            match self.try_record_bootstrap(cluster_id).await {
                Ok(()) => return,
                Err(error) => {
                    tracing::debug!(
                        error = format!("{error:#}"),
                        "cannot record the cluster's bootstrap yet"
                    );
                }
            }
            tokio::time::sleep(BOOTSTRAP_RETRY).await;
        }
    }

    async fn try_record_bootstrap(&self, cluster_id: ClusterId) -> anyhow::Result<()> {
        self.read_index(ReadMode::Default, Instant::now() + ELECTION_MAX).await?;
        if self.replica.load().cluster().is_none() {
            self.propose_here(Write::new(&Command::ClusterBorn { cluster_id })?).await?;
        }
        Ok(())
    }

    /// Compacts a log of few but large entries, because Raft's own snapshot policy only counts entries.
    async fn compact(&self, last: &mut Option<LogId>) {
        // A snapshot in the middle of a restore would only copy its parts again.
        let restoring = self.replica.load().table::<Restoring>().received_bytes();
        if self.log.bytes() <= LOG_BYTES_MAX + restoring {
            return;
        }
        let (snapshot, applied) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.snapshot, metrics.last_applied)
        };
        let trigger = self.raft.trigger();
        let begun = if *last == applied { Ok(()) } else { trigger.snapshot().await };
        *last = applied;
        let purged = match snapshot {
            Some(snapshot) => trigger.purge_log(snapshot.index).await,
            None => Ok(()),
        };
        if let Err(error) = begun.and(purged) {
            tracing::warn!(%error, "cannot compact the Raft log");
        }
    }
}
