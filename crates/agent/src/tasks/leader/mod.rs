//! The leader's background tasks: reconciles gossip members into the catalog, reaps old tombstones, and sets
//! a new cluster's autopilot configuration.
//!
//! `model::sync` decides what to write. `follow_dead_nodes` runs on every agent, with or without a quorum.

mod acl;
mod acl_policy;
mod acme;
mod applications;
mod cluster_ca;
mod dead_nodes;
mod security;
#[cfg(test)]
mod tests;
mod tombstones;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_agent_core::handle::{Consensus, ProposeError, ReadMode, Replica, Topic};
use corediscover_base::pace;
use corediscover_catalog::state::{Autopilot, Command, Key, Reply, ServersCommand, key_of};
use corediscover_catalog::sync::{LeaderView, UNHEARD_GRACE, plan_members};
use corediscover_gossip::MemberList;
use corediscover_host::tasks::Spawner;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

pub use self::acl::AclDuty;
pub(crate) use self::acl_policy::AclPolicyTask;
pub(crate) use self::acme::AcmeTask;
pub(crate) use self::applications::ApplicationsTask;
pub(crate) use self::cluster_ca::{CaSettings, CaTask};
pub(crate) use self::dead_nodes::{Connectivity, follow_dead_nodes};
pub(crate) use self::security::SecurityTask;
use self::tombstones::Tombstones;

/// Interval between full reconciliations of the members with the catalog, as in Consul.
const RECONCILE_INTERVAL: Duration = Duration::from_mins(1);
/// Retry delay after a failed write while this server is still the leader.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Debounce delay between a change to the catalog's nodes and the next reconciliation.
const NODES_SETTLE: Duration = Duration::from_millis(500);
/// Delay after a reconciliation, per member, so that machines that join together are written in one batch.
const RECONCILE_PACE: Duration = Duration::from_micros(200);
/// How long all gossip probes may fail before this agent suspects its own network. Gossip needs at least as long
/// to mark a silent member as failed.
pub(crate) const UNANSWERED_MAX: Duration = Duration::from_secs(1);

/// The members from gossip, updated on each change.
pub type MembersReceiver = watch::Receiver<MemberList>;

/// The settings of the leader's tasks.
#[derive(Debug, Clone)]
pub struct Settings {
    pub node_name: String,
    pub datacenter: String,
    /// The initial autopilot configuration, for a cluster that has none.
    pub autopilot: Autopilot,
}

/// Starts `task` whenever this server becomes the leader, and cancels it when the server loses leadership.
pub(crate) async fn while_leading<F: Future<Output = !>>(
    mut leading: watch::Receiver<bool>,
    task: impl Fn() -> F,
) -> ! {
    loop {
        let leads = *leading.borrow_and_update();
        tokio::select! {
            biased;
            Ok(()) = leading.changed() => {}
            never = task(), if leads => never,
            else => std::future::pending().await,
        }
    }
}

/// Starts the leader's tasks. They act only while `leading` is true.
/// `unanswered_for` returns how long all of this agent's gossip probes have been failing.
pub(crate) fn start(
    unanswered_for: impl Fn() -> Option<Duration> + Send + Sync + 'static,
    settings: Settings,
    replica: Arc<Replica>,
    consensus: Arc<dyn Consensus>,
    members: MembersReceiver,
    leading: watch::Receiver<bool>,
    spawner: &Spawner,
) {
    let unanswered_for = Box::new(unanswered_for);
    let (seen, heard) = (MemberList::default(), BTreeSet::new());
    let duties = LeaderTasks { settings, replica, consensus, members, leading, unanswered_for, seen, heard };
    spawner.start("leader", duties.run(spawner.stop_token()));
}

struct LeaderTasks {
    settings: Settings,
    replica: Arc<Replica>,
    consensus: Arc<dyn Consensus>,
    members: MembersReceiver,
    leading: watch::Receiver<bool>,
    unanswered_for: Box<dyn Fn() -> Option<Duration> + Send + Sync>,
    /// The members at the last call of [`LeaderTasks::listen`].
    seen: MemberList,
    /// See [`LeaderView::heard`].
    heard: BTreeSet<Key>,
}

impl LeaderTasks {
    async fn run(mut self, stop: CancellationToken) -> anyhow::Result<()> {
        tokio::select! {
            biased;
            () = stop.cancelled() => return Ok(()),
            () = self.follow() => {}
        }
        // Gossip and consensus only stop when the agent does.
        stop.cancelled().await;
        Ok(())
    }

    /// Runs the leader's tasks whenever this server is the leader. Returns when consensus has stopped.
    async fn follow(&mut self) {
        loop {
            self.listen();
            if *self.leading.borrow_and_update() {
                let mut leading = self.leading.clone();
                tokio::select! {
                    // Check for a loss of leadership first: a former leader must not write any more.
                    biased;
                    _ = leading.wait_for(|leads| !leads) => {}
                    () = self.lead() => return,
                }
                continue;
            }
            let changed = tokio::select! {
                biased;
                changed = self.leading.changed() => changed,
                changed = self.members.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// Records which members have been seen.
    fn listen(&mut self) {
        let members = self.members.borrow_and_update().clone();
        self.heard.extend(members.added_since(&self.seen).map(|member| key_of(&member.name)));
        self.seen = members;
    }

    /// Runs the leader's tasks for one term. The future is dropped when the term ends.
    async fn lead(&mut self) {
        let since = Instant::now();
        let mut tombstones = Tombstones::default();
        let mut nodes = self.replica.watch(Topic::Nodes);
        let mut is_fresh = false;
        let mut next = since;
        let mut rested = since;
        loop {
            tokio::select! {
                biased;
                () = sleep_until(next) => {}
                () = nodes.changed() => {
                    next = next.min(Instant::now() + NODES_SETTLE);
                    continue;
                }
                changed = self.members.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    if Instant::now() < rested {
                        next = next.min(rested);
                        continue;
                    }
                }
            }
            let done = async {
                if !is_fresh {
                    // Reconciliation must see what earlier leaders wrote.
                    self.consensus
                        .barrier(ReadMode::Default)
                        .await
                        .context("cannot catch up with the Raft log")?;
                    is_fresh = true;
                }
                self.reconcile(since.elapsed()).await.context("cannot write all members to the catalog")?;
                self.reap(&mut tombstones).await.context("cannot remove expired KV tombstones")?;
                self.configure_autopilot().await.context("cannot apply the configured autopilot settings")
            };
            let pause = match done.await {
                // Early in the term, run again as soon as the grace period ends for nodes that gossip has not
                // seen yet.
                Ok(()) => match UNHEARD_GRACE.saturating_sub(since.elapsed()) {
                    Duration::ZERO => RECONCILE_INTERVAL,
                    grace => grace,
                },
                Err(error) => {
                    tracing::warn!("a leader task failed, retrying: {error:#}");
                    RETRY_PAUSE
                }
            };
            next = Instant::now() + pause;
            rested = Instant::now() + pace::pause(self.seen.len(), RECONCILE_PACE);
        }
    }

    /// Whether the failures that gossip reports must be this machine's own. A leader with other voters can write
    /// only while some of them are running, and those would respond to its probes.
    async fn is_cut_off(&self) -> bool {
        let has_failures = self.seen.failed().next().is_some();
        has_failures
            && (self.unanswered_for)().is_some_and(|time| time >= UNANSWERED_MAX)
            && self.consensus.status().await.peers.iter().filter(|peer| peer.voter).count() > 1
    }

    async fn reconcile(&mut self, leading_for: Duration) -> anyhow::Result<()> {
        self.listen();
        anyhow::ensure!(
            !self.is_cut_off().await,
            "this leader's gossip reaches no member, so it cannot determine which of them have failed"
        );
        let members = self.seen.to_vec();
        let view = LeaderView {
            members: &members,
            heard: &self.heard,
            own_name: &self.settings.node_name,
            datacenter: &self.settings.datacenter,
            leading_for,
        };
        let mut refused = None;
        for command in plan_members(&view, &self.replica.snapshot()) {
            match self.consensus.propose(command).await {
                Ok(_) => {}
                // The rest of the batch was applied.
                Err(ProposeError::Rejected(error)) => refused = Some(error),
                Err(error) => return Err(error.into()),
            }
        }
        refused.map_or(Ok(()), |error| Err(error).context("the catalog rejected a write"))
    }

    /// Applies the configured autopilot settings. As in Consul, this happens only while the cluster has none
    /// of its own.
    async fn configure_autopilot(&self) -> anyhow::Result<()> {
        let wanted = &self.settings.autopilot;
        let is_there = self.replica.snapshot().servers().autopilot.modify_index != 0;
        if is_there || *wanted == Autopilot::default() {
            return Ok(());
        }
        let command = ServersCommand::Configure { autopilot: wanted.clone(), if_index: Some(0) };
        if self.consensus.propose(Command::Servers(command)).await? == Reply::Bool(false) {
            // An operator set them first.
            return Ok(());
        }
        tracing::info!(
            cleanup_dead_servers = wanted.cleanup_dead_servers,
            "initialised the cluster's autopilot settings from this server's configuration"
        );
        Ok(())
    }

    async fn reap(&self, tombstones: &mut Tombstones) -> anyhow::Result<()> {
        let catalog = self.replica.snapshot();
        tombstones.observe(Instant::now(), catalog.index());
        if catalog.tombstone_count() == 0 {
            return Ok(());
        }
        if let Some(command) = tombstones.due(Instant::now()) {
            self.consensus.propose(command).await?;
        }
        Ok(())
    }
}
