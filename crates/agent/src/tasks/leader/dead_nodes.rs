//! Maintains the set of nodes that DNS omits because this agent's gossip has marked them as failed.
//!
//! The set removes a dead machine from DNS even without a quorum. But an agent whose gossip is blocked marks every
//! other machine as failed. While such an agent is in contact with the leader, its DNS follows the catalog alone.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use corediscover_agent_core::handle::{Freshness, Replica};
use corediscover_catalog::sync::dead_nodes;
use corediscover_host::tasks::Spawner;

use super::MembersReceiver;

/// Interval for checking the contact with the leader while gossip reaches no member.
const RECHECK_INTERVAL: Duration = Duration::from_millis(256);

/// How this agent is connected to the other machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Connectivity {
    /// Gossip probes succeed.
    Gossip,
    /// All probes fail, but a message from the leader has arrived since the first failure.
    RpcOnly,
    /// Nothing responds, so the other machines may really be down.
    Isolated,
}

impl Connectivity {
    pub(crate) fn of(unanswered_for: Option<Duration>, leader: Freshness) -> Self {
        match unanswered_for {
            None => Self::Gossip,
            Some(time) if leader.known_leader && leader.last_contact < time => Self::RpcOnly,
            Some(_) => Self::Isolated,
        }
    }
}

/// Starts a task that keeps `dead` in sync with the members that gossip has marked as failed. Runs on every
/// agent; `own_name` is never included. `dead` is empty during [`Connectivity::RpcOnly`].
pub(crate) fn follow_dead_nodes(
    connectivity: impl Fn() -> Connectivity + Send + 'static,
    own_name: String,
    replica: Arc<Replica>,
    mut members: MembersReceiver,
    dead: Arc<ArcSwap<BTreeSet<Arc<str>>>>,
    spawner: &Spawner,
) {
    let stop = spawner.stop_token();
    spawner.start("dead nodes", async move {
        let mut failed = Arc::new(dead_nodes(&members.borrow_and_update(), &own_name));
        loop {
            let now = connectivity();
            let hidden = if now == Connectivity::RpcOnly { Arc::default() } else { failed.clone() };
            if *dead.load() != hidden {
                dead.store(hidden);
                replica.touch();
            }
            let is_in_doubt = now != Connectivity::Gossip && !failed.is_empty();
            tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(()),
                changed = members.changed() => {
                    if changed.is_err() {
                        // Gossip only stops when the agent does.
                        stop.cancelled().await;
                        return Ok(());
                    }
                    failed = Arc::new(dead_nodes(&members.borrow_and_update(), &own_name));
                }
                () = tokio::time::sleep(RECHECK_INTERVAL), if is_in_doubt => {}
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use super::{Connectivity, Duration, Freshness};

    #[test]
    fn only_leader_contact_after_the_first_failed_probe_overrides_gossip() {
        for (unanswered_millis, known_leader, contact_millis, expected) in [
            (None, true, 100, Connectivity::Gossip),
            (Some(1000), true, 100, Connectivity::RpcOnly),
            // The only server has just died, and its client has not timed out yet.
            (Some(1000), true, 1500, Connectivity::Isolated),
            (Some(60_000), false, 3000, Connectivity::Isolated),
        ] {
            let leader = Freshness { known_leader, last_contact: Duration::from_millis(contact_millis) };
            assert_eq!(Connectivity::of(unanswered_millis.map(Duration::from_millis), leader), expected);
        }
    }
}
