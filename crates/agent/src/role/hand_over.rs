//! The first part of a leave: a server asks the leader for a replacement, and waits until the cluster can spare it.

use std::time::Duration;

use corediscover_agent_core::handle::{Consensus as _, Order, OrderError, OrderReply};
use corediscover_catalog::sync::servers::{CANCELLED, MembershipStatus};
use tokio::time::Instant;

use super::Roles;
use super::standing::StandingClient;

/// Interval between requests to the leader.
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);
/// How long a server keeps asking while no client is being promoted. This covers an election, and a machine that
/// is still joining.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a leaving server keeps the leadership if it regains it. When all servers leave at once, one of them must
/// lead for long enough to remove another.
const LEADERSHIP_HOLD: Duration = Duration::from_secs(3);

/// The state of a machine that the leader allows to leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HandOver {
    /// The machine is not a voter, or is no longer one.
    Complete,
    /// The machine is a voter that no client replaces.
    Unreplaced {
        /// The number of voters without this one.
        remaining: usize,
        /// The target number of servers.
        wanted: usize,
    },
}

impl Roles {
    /// Waits until the leader allows this machine to leave. The error is the reason why it has not done so.
    pub(super) async fn hand_over(&self, timeout: Duration) -> Result<HandOver, String> {
        let part = self.part();
        let Some(server) = &part.server else { return Ok(HandOver::Complete) };
        if !matches!(server.is_initialized().await, Ok(true)) {
            // Its cluster has not formed yet, so there is nothing to replace.
            return Ok(HandOver::Complete);
        }
        let mut reason = "the cluster has no leader".to_owned();
        let result = tokio::select! {
            biased;
            result = self.request_departure(part.raft_id, &mut reason) => result,
            () = self.until_removed() => Some(HandOver::Complete),
            () = tokio::time::sleep(timeout) => None,
        };
        result.ok_or(reason)
    }

    /// Repeats the request for as long as it may succeed, and stores the reason for each refusal.
    async fn request_departure(&self, id: u64, reason: &mut String) -> Option<HandOver> {
        let (mut last_progress, mut transfer_at) = (Instant::now(), Instant::now());
        let mut has_nominated = false;
        while last_progress.elapsed() < IDLE_TIMEOUT {
            let catalog = self.machine.replica.snapshot();
            let table = catalog.servers();
            // No request is sent during a nomination, because it could start the next one right after a cancellation.
            if let Some(open) = table.nomination.as_ref().filter(|_| self.switch.freshness().known_leader) {
                (last_progress, has_nominated) = (Instant::now(), true);
                *reason = format!("{} is still becoming a server", open.node);
                tokio::time::sleep(REQUEST_INTERVAL).await;
                continue;
            }
            if let Some(failure) =
                table.failure.as_ref().filter(|failure| has_nominated && failure.ends_with(CANCELLED))
            {
                reason.clone_from(failure);
                return None;
            }
            if !self.is_leader() || Instant::now() >= transfer_at {
                self.hand_over_leadership().await;
                transfer_at = Instant::now() + LEADERSHIP_HOLD;
            }
            match self.try_departure(id).await {
                Ok(Some(hand_over)) => return Some(hand_over),
                Ok(None) => tracing::info!("another machine is replacing this server before it leaves"),
                Err(OrderError::Refused(why)) => *reason = why,
                Err(OrderError::NoLeader(_)) => "the cluster has no leader".clone_into(reason),
            }
            tokio::time::sleep(REQUEST_INTERVAL).await;
        }
        None
    }

    /// Returns `None` if the leader has nominated a replacement.
    async fn try_departure(&self, id: u64) -> Result<Option<HandOver>, OrderError> {
        if self.switch.order(Order::Depart { id }).await? == OrderReply::Departing(true) {
            return Ok(None);
        }
        let OrderReply::Report(report) = self.switch.order(Order::Report).await? else {
            return Err(OrderError::Refused("the leader's response is not a server report".to_owned()));
        };
        let voters = || report.servers.iter().filter(|server| server.voter);
        Ok(Some(if voters().any(|server| server.id == id) {
            HandOver::Unreplaced { remaining: voters().count() - 1, wanted: report.wanted }
        } else {
            HandOver::Complete
        }))
    }

    fn is_leader(&self) -> bool {
        let leaders = self.part().server.map(|server| server.leader_changes());
        leaders.is_some_and(|leaders| leaders.borrow().as_ref().is_some_and(|leader| leader.here))
    }

    /// Waits until a leader with a quorum confirms that this server is not in the Raft configuration. The server's
    /// own log cannot show that, because the leader stops replicating to a server that it has removed.
    pub(super) async fn until_removed(&self) {
        let part = self.part();
        let identity = self.machine.identity(part.raft_id, self.cluster());
        let client = StandingClient::new(identity, self.machine.spawner.clone());
        loop {
            tokio::time::sleep(REQUEST_INTERVAL).await;
            let status = client.fetch(&self.other_servers(), part.raft_id, part.nomination).await;
            if status.is_some_and(|status| status != MembershipStatus::Configured) {
                return;
            }
        }
    }
}
