//! Completes the migration to encryption: once all live members have the cluster's key, the leader disables
//! plaintext between agents.

use std::time::Duration;

use corediscover_agent_core::handle::ClusterKeys;
use corediscover_base::key_ring::{KeyRing, RingState};
use corediscover_gossip::{MemberList, MemberStatus, TAG_KEYS};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::AgentState;

/// How long all members must have had the key before plaintext is disabled. The delay is needed because an
/// agent that restarts without the key goes unnoticed for a few seconds.
const SETTLE_AFTER: Duration = Duration::from_mins(1);

/// Disables plaintext once this agent is the leader and all live members have had the key for
/// [`SETTLE_AFTER`]. Runs until `stop` is cancelled.
pub(crate) async fn end_when_all_have_the_key(
    keys: ClusterKeys,
    mut state: watch::Receiver<AgentState>,
    mut members: watch::Receiver<MemberList>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let mut changes = keys.changes();
    let mut since: Option<Instant> = None;
    loop {
        let ring = changes.borrow_and_update().ring.clone();
        let Some(ring) = ring.filter(|ring| !ring.is_settled()) else {
            since = None;
            tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(()),
                changed = changes.changed() => if changed.is_err() { return Ok(()) },
            }
            continue;
        };
        let leads = state.borrow_and_update().leader;
        since = (leads && all_have_it(&members.borrow_and_update(), &ring))
            .then(|| since.unwrap_or_else(Instant::now));
        let due = since.map(|since| since + SETTLE_AFTER);
        if due.is_some_and(|due| due <= Instant::now()) {
            let mut settled = (*ring).clone();
            settled.settle();
            tracing::info!("all members have the cluster's key: agents without it are rejected from now on");
            keys.offer(settled);
            since = None;
        }
        let wait = async {
            match due {
                Some(due) => sleep_until(due).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => return Ok(()),
            changed = changes.changed() => if changed.is_err() { return Ok(()) },
            changed = state.changed() => if changed.is_err() { return Ok(()) },
            changed = members.changed() => if changed.is_err() { return Ok(()) },
            () = wait => {}
        }
    }
}

fn all_have_it(members: &MemberList, ring: &KeyRing) -> bool {
    let has_it = |keys: &str| keys.parse::<RingState>().is_ok_and(|keys| keys.has(ring.primary().id()));
    members
        .iter()
        .filter(|member| matches!(member.status, MemberStatus::Alive | MemberStatus::Leaving))
        .all(|member| member.tags.get(TAG_KEYS).is_some_and(has_it))
}
