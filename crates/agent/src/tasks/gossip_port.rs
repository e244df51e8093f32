//! Detects a firewall that blocks this machine's gossip while RPC to the servers works, and records that in
//! the catalog, where every machine can read it.
//!
//! - Nothing arrives at the port, although another agent responds: incoming packets are dropped.
//! - No other agent responds on its gossip port, although the leader responds to RPC: outgoing packets are
//!   dropped.

use std::net::SocketAddr;
use std::time::Duration;

use corediscover_agent_core::handle::{AgentHandle, Order, ReadMode};
use corediscover_catalog::sync::{Blocked, GossipPort, plan_gossip_port};
use corediscover_gossip::{Member, MemberStatus};
use corediscover_host::timers;
use futures_util::future::join_all;
use tokio::time::timeout;

use crate::tasks::leader::{Connectivity, UNANSWERED_MAX};

/// Interval between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(1024);
/// Consecutive equal results required for a report. A few occur normally right after this machine, or
/// its only peer, has started.
const CONFIRMATIONS_MIN: u32 = 5;
/// Timeout for another agent's response on its gossip port while all gossip probes fail.
const RESPONSE_WAIT_SHORT: Duration = Duration::from_secs(1);
/// How long the port may receive nothing before it is considered blocked. Normally a member is probed about
/// once a second, and also receives a response to each of its own probes.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// The leader is considered alive if the last RPC contact is more recent than this.
const CONTACT_MAX: Duration = Duration::from_secs(5);
/// Maximum number of agents to probe.
const PROBED_MAX: usize = 8;

/// Runs until the agent stops.
pub(super) async fn run(agent: AgentHandle) -> anyhow::Result<()> {
    let mut ticker = timers::ticks(CHECK_INTERVAL);
    let (mut last, mut rounds) = (None, 0);
    loop {
        ticker.tick().await;
        let unanswered = has_only_rpc(&agent);
        let found = examine(&agent, last.is_some(), unanswered).await;
        rounds = if found == last { rounds + 1 } else { 1 };
        last = found;
        let is_urgent = unanswered && last.as_ref().is_some_and(|found| found.blocked.outgoing());
        if last.is_none() || rounds >= CONFIRMATIONS_MIN || is_urgent && is_confirmed_by_rpc(&agent).await {
            report(&agent, last.as_ref()).await;
        }
    }
}

/// Whether all gossip probes have been failing for a while, although messages from the leader arrive.
fn has_only_rpc(agent: &AgentHandle) -> bool {
    let unanswered_for = agent.members.unanswered_for().filter(|time| *time >= UNANSWERED_MAX);
    Connectivity::of(unanswered_for, agent.consensus.freshness()) == Connectivity::RpcOnly
}

/// Whether a majority of the servers responds to RPC now, while gossip probes still fail. Then the servers did not
/// merely stop during the test, and no further confirmation is needed.
async fn is_confirmed_by_rpc(agent: &AgentHandle) -> bool {
    let barrier = timeout(CHECK_INTERVAL, agent.consensus.barrier(ReadMode::Consistent)).await;
    matches!(barrier, Ok(Ok(_))) && has_only_rpc(agent)
}

/// The observations that the diagnosis is based on.
#[derive(Debug, Clone, Copy)]
struct Observations {
    /// Nothing arrives at the port.
    silent: bool,
    /// Another agent responds on its own gossip port.
    received: bool,
    /// RPC shows that one of the probed agents is alive.
    alive: bool,
}

fn judge(facts: Observations) -> Option<Blocked> {
    // If no other agent is known to be alive, they may all be switched off.
    (facts.received || facts.alive).then(|| Blocked::of(facts.silent, !facts.received)).flatten()
}

async fn examine(agent: &AgentHandle, suspected: bool, unanswered: bool) -> Option<GossipPort> {
    let own = &agent.identity.node_name;
    let members = agent.members.members();
    let silent = agent.members.silent_for() > SILENCE_MAX;
    let sees_others =
        members.iter().any(|member| member.name != *own && member.status == MemberStatus::Alive);
    // The common case sends no probes, so its cost does not depend on the cluster size.
    if sees_others && !silent && !suspected && !unanswered {
        return None;
    }
    let is_other = |member: &&Member| {
        member.name != *own && matches!(member.status, MemberStatus::Alive | MemberStatus::Failed)
    };
    let mut others: Vec<&Member> = members.iter().filter(is_other).collect();
    if others.is_empty() {
        return None;
    }
    let contact = agent.consensus.freshness();
    if !contact.known_leader || contact.last_contact > CONTACT_MAX {
        return None;
    }
    let raft = agent.consensus.status().await;
    let leads = raft.leader_name.as_ref() == Some(own);
    // A leader with other voters is in contact with a majority of them.
    let alive = !leads || raft.peers.iter().any(|peer| peer.voter && peer.name != *own);
    // Probe the agents that RPC shows to be alive first: the leader, then the other servers.
    others.sort_by_key(|member| (raft.leader_name.as_ref() != Some(&member.name), !member.is_server()));
    let targets = others.iter().take(PROBED_MAX).map(|member| SocketAddr::new(member.address, member.port));
    let responds = |address| async move {
        let response = agent.members.answers(address);
        if unanswered {
            timeout(RESPONSE_WAIT_SHORT, response).await.unwrap_or(false)
        } else {
            response.await
        }
    };
    let responses = join_all(targets.map(responds)).await;
    let blocked = judge(Observations { silent, received: responses.contains(&true), alive })?;
    let port = members.get(own).map_or(0, |member| member.port);
    let only_other = if let [other] = &others[..] { Some(other.name.clone()) } else { None };
    Some(GossipPort { blocked, port, only_other })
}

async fn report(agent: &AgentHandle, found: Option<&GossipPort>) {
    let command = {
        let catalog = agent.replica.load();
        catalog.node(&agent.identity.node_name).and_then(|row| plan_gossip_port(row, found))
    };
    if let Some(command) = command {
        if let Some(GossipPort { blocked, port, .. }) = found {
            tracing::warn!(
                "a firewall drops {blocked} gossip packets for port {port}; see `corediscover doctor`"
            );
        }
        // The next check retries.
        if let Err(error) = agent.consensus.propose(command).await {
            tracing::debug!(%error, "cannot record the state of the gossip port in the catalog");
        }
    }
    if found.is_some_and(|found| found.blocked.outgoing()) {
        give_up_lead(agent).await;
    }
}

/// Transfers leadership, because a leader cut off from gossip cannot detect which machines have failed.
async fn give_up_lead(agent: &AgentHandle) {
    let raft = agent.consensus.status().await;
    let leads = raft.leader_name.as_ref() == Some(&agent.identity.node_name);
    if leads && raft.peers.iter().filter(|peer| peer.voter).count() > 1 {
        match agent.consensus.order(Order::Transfer(None)).await {
            Ok(_) => tracing::warn!("this leader is cut off from gossip and is transferring leadership"),
            Err(error) => tracing::debug!(%error, "cannot transfer leadership"),
        }
    }
}

#[cfg(test)]
mod tests {
    use corediscover_catalog::sync::Blocked;

    use super::{Observations, judge};

    #[test]
    fn derives_the_blocked_direction_from_traffic_and_probe_responses() {
        for (silent, received, alive, want) in [
            (false, true, true, None),
            (true, true, true, Some(Blocked::Incoming)),
            (false, false, true, Some(Blocked::Outgoing)),
            (true, false, true, Some(Blocked::Both)),
            // A server whose only client is off, and a server whose only client has just responded.
            (true, false, false, None),
            (true, true, false, Some(Blocked::Incoming)),
        ] {
            assert_eq!(judge(Observations { silent, received, alive }), want, "{silent} {received} {alive}");
        }
    }
}
