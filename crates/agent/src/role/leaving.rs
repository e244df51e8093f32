//! Graceful stop and permanent leave. A signal always stops the agent, whose data stays on its disk. An operator's
//! request fails if the cluster cannot spare the server, because the operator may delete the machine next.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use corediscover_agent_core::handle::{LeaveMode, LeaveResult};
use corediscover_base::count::counted;
use corediscover_catalog::state::SERF_HEALTH;
use corediscover_catalog::sync::servers::why_no_client_can_serve;
use corediscover_gossip::{Member, MemberStatus};
use tokio::time::timeout;

use super::hand_over::HandOver;
use super::{PROMOTION_INTERVAL, Roles};

/// How long a server waits for a replacement if it will leave in any case.
const FORCED_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a server waits for a replacement before it refuses to leave. Several nominees can fail in this time.
const CHECKED_TIMEOUT: Duration = Duration::from_secs(45);
/// How long a machine waits for the outcome of its own promotion before it refuses to leave.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a server keeps running after a forced leave. Committing its removal may need its own acknowledgement.
const FORCED_REMOVAL_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a server waits for its removal after a checked leave.
const CHECKED_REMOVAL_TIMEOUT: Duration = Duration::from_secs(15);

/// The outcome of an operator's request to leave.
pub(crate) struct LeaveOutcome {
    pub(crate) result: LeaveResult,
    /// Whether the agent has announced its leave, and so must stop.
    pub(crate) has_left: bool,
}

impl Roles {
    /// Transfers leadership to another server before this one stops, so that no election is needed.
    pub(crate) async fn hand_over_leadership(&self) {
        if let Some(server) = self.part().server
            && let Err(error) = server.transfer_leadership(None).await
        {
            tracing::warn!("cannot transfer Raft leadership: {error:#}");
        }
    }

    /// Leaves the cluster in any case. A server is first replaced by another machine, if possible. `silence` must
    /// stop this agent's writes to the catalog. Returns a warning if the cluster has lost a server.
    pub(crate) async fn leave(&self, silence: impl FnOnce()) -> Option<String> {
        self.leaving.store(true, Ordering::Relaxed);
        let hand_over = self.hand_over(FORCED_TIMEOUT).await;
        let warning = match &hand_over {
            Ok(hand_over) => self.last_copy_problem(*hand_over).or_else(|| shortage(*hand_over)),
            Err(why) => Some(format!("no other machine replaced this server: {why}")),
        };
        if let Some(warning) = &warning {
            tracing::warn!("{warning}; leaving anyway");
        }
        silence();
        self.gossip.leave().await;
        if hand_over.map_or(true, needs_removal)
            && timeout(FORCED_REMOVAL_TIMEOUT, self.until_removed()).await.is_err()
        {
            tracing::warn!(
                "the other servers did not remove this server from Raft within {FORCED_REMOVAL_TIMEOUT:?}"
            );
        }
        warning
    }

    /// Executes an operator's request. `silence` is called only if the agent leaves.
    pub(crate) async fn leave_on_request(&self, mode: LeaveMode, silence: impl FnOnce()) -> LeaveOutcome {
        if mode != LeaveMode::PrepareOnly {
            tracing::info!("leaving the cluster");
        }
        if mode == LeaveMode::Forced {
            return LeaveOutcome { result: Ok(self.leave(silence).await), has_left: true };
        }
        self.leaving.store(true, Ordering::Relaxed);
        let result = match self.checked_hand_over().await {
            Ok(_) if mode == LeaveMode::PrepareOnly => Ok(None),
            Ok(hand_over) => {
                silence();
                self.gossip.leave().await;
                return LeaveOutcome { result: self.confirm_removal(hand_over).await, has_left: true };
            }
            Err(why) => {
                tracing::warn!("this server stays in the cluster: {why}");
                Err(format!("{} cannot leave and keeps running: {why}", self.machine.settings.node_name))
            }
        };
        self.leaving.store(false, Ordering::Relaxed);
        LeaveOutcome { result, has_left: false }
    }

    async fn checked_hand_over(&self) -> Result<HandOver, String> {
        // A nominee is not a voter yet, but may become the only one at any moment.
        let promotion = async {
            while self.nominee.lock().is_some() {
                tokio::time::sleep(PROMOTION_INTERVAL).await;
            }
        };
        timeout(PROMOTION_TIMEOUT, promotion)
            .await
            .map_err(|_| "it is becoming a server; `corediscover operator servers cancel` stops that")?;
        let hand_over = self.hand_over(CHECKED_TIMEOUT).await?;
        self.last_copy_problem(hand_over).map_or(Ok(hand_over), Err)
    }

    /// Describes the problem if this is the last server of a cluster that has other members.
    fn last_copy_problem(&self, hand_over: HandOver) -> Option<String> {
        let HandOver::Unreplaced { remaining: 0, .. } = hand_over else { return None };
        let members = self.gossip.members().to_vec();
        let others = self.count_other_members(&members);
        let why = why_no_client_can_serve(&members, self.machine.replica.load().protocol())
            .unwrap_or_else(|| "the clients are down, or replacement is disabled".to_owned());
        (others > 0).then(|| {
            format!(
                "this is the last server for {}, so it has the only copy of the KV entries and ACL tokens, and no \
                 client can replace it ({why})",
                counted(others, "other member")
            )
        })
    }

    /// Counts the other members that have not left. After a restart, only the catalog knows those that are down.
    fn count_other_members(&self, members: &[Member]) -> usize {
        let catalog = self.machine.replica.load();
        let agents = catalog.nodes().filter(|row| row.checks.get(SERF_HEALTH).is_some());
        let mut names: BTreeSet<&str> = agents.map(|row| &*row.node.node).collect();
        for member in members {
            if matches!(member.status, MemberStatus::Leaving | MemberStatus::Left) {
                names.remove(member.name.as_str());
            } else {
                names.insert(&member.name);
            }
        }
        names.remove(self.machine.settings.node_name.as_str());
        names.len()
    }

    async fn confirm_removal(&self, hand_over: HandOver) -> LeaveResult {
        if needs_removal(hand_over) && timeout(CHECKED_REMOVAL_TIMEOUT, self.until_removed()).await.is_err() {
            return Err(
                "this server has stopped, but the other servers did not confirm its removal. Keep its data, \
                        and start it again if the cluster has no leader"
                    .to_owned(),
            );
        }
        Ok(shortage(hand_over))
    }
}

/// Whether other servers still have to remove this one from the Raft configuration.
fn needs_removal(hand_over: HandOver) -> bool {
    matches!(hand_over, HandOver::Unreplaced { remaining: 1.., .. })
}

fn shortage(hand_over: HandOver) -> Option<String> {
    let HandOver::Unreplaced { remaining, wanted } = hand_over else { return None };
    (1..wanted).contains(&remaining).then(|| {
        format!("this server was not replaced, so the cluster now has {remaining} of {wanted} servers")
    })
}
