//! Joins the configured addresses: until one responds, again whenever this agent is alone, and periodically
//! to merge separated parts of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use corediscover_agent_core::handle::JoinReport;
use corediscover_agent_core::join_address;
use corediscover_gossip::{MemberStatus, OtherCluster};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};

use super::{Gossip, Joining};

/// Initial delay between join rounds. Machines that boot at the same time find each other in the second round.
const FIRST_PAUSE: Duration = Duration::from_millis(500);
/// Interval between attempts to join configured addresses that are not members yet. This merges machines that
/// started in two separate groups.
const ISLAND_INTERVAL: Duration = Duration::from_mins(1);

/// Keeps joining until `stop` is cancelled. Sets the handle's `looked` flag once every address has been tried.
pub(super) async fn run(gossip: Gossip, wishes: Joining, stop: CancellationToken) -> anyhow::Result<()> {
    let nothing_to_join = wishes.retry_join.is_empty() && wishes.remembered.is_empty();
    if nothing_to_join {
        gossip.looked.send_replace(true);
        stop.cancelled().await;
        return Ok(());
    }
    tokio::select! {
        biased;
        () = stop.cancelled() => {}
        () = join_for_ever(&gossip, &wishes) => {}
    }
    Ok(())
}

async fn join_for_ever(gossip: &Gossip, wishes: &Joining) {
    let mut pause = FIRST_PAUSE;
    let mut changes = gossip.changes();
    loop {
        if is_leaving(gossip) {
            std::future::pending::<()>().await;
        }
        // An agent that joined this one in the meantime may be just as new, so still try every address once.
        if is_alone(gossip) || !*gossip.looked.borrow() {
            // An agent that demands a key may be in an existing cluster, so this agent must not bootstrap
            // another one.
            if !join_all(gossip, wishes).await.is_key_needed() {
                gossip.looked.send_replace(true);
            }
        }
        let alone = is_alone(gossip);
        if alone || !*gossip.looked.borrow() {
            tokio::time::sleep(pause).await;
            let most = if alone { wishes.retry_interval.max(FIRST_PAUSE) } else { ISLAND_INTERVAL };
            pause = (pause * 2).min(most);
            continue;
        }
        pause = FIRST_PAUSE;
        let alone_again = async {
            // Ends early only when gossip stops, which stops this task too.
            while changes.changed().await.is_ok() && !is_alone(gossip) {}
        };
        if tokio::time::timeout(ISLAND_INTERVAL, alone_again).await.is_err() {
            join_islands(gossip, wishes).await;
        }
    }
}

async fn join_all(gossip: &Gossip, wishes: &Joining) -> JoinReport {
    let remembered = wishes.remembered.iter().map(SocketAddr::to_string);
    let all: Vec<String> = wishes.retry_join.iter().cloned().chain(remembered).collect();
    let report = gossip.join(&all).await;
    note_other_clusters(gossip, wishes, &report).await;
    if is_alone(gossip) {
        let mut reasons: Vec<String> =
            report.failures.iter().map(|(address, reason)| format!("{address}: {reason}")).collect();
        if reasons.is_empty() && report.other_clusters.is_empty() {
            if has_other_addresses(gossip, wishes).await {
                reasons.push(format!(
                    "every agent that responded has this agent's name, {} (if they are other machines, give \
                     each its own name with --node)",
                    gossip.name
                ));
            } else if !*gossip.looked.borrow() {
                // This is normal for a cluster of one machine, so only the first round logs it.
                info!("this agent is the only one at its join addresses");
            }
        }
        if !reasons.is_empty() {
            warn!("cannot join through any of the join addresses, retrying: {}", reasons.join("; "));
        }
    } else {
        info!(addresses_reached = report.joined, "joined the cluster");
        if report.is_key_needed() {
            let reasons = report.failures.iter().map(|(address, reason)| format!("{address}: {reason}"));
            warn!("some agents could not be joined: {}", reasons.collect::<Vec<_>>().join("; "));
        }
    }
    report
}

/// Joins the configured addresses that are not members.
async fn join_islands(gossip: &Gossip, wishes: &Joining) {
    let mut wanted = configured(gossip, wishes).await;
    wanted.extend(&wishes.remembered);
    let members = gossip.members();
    let known: BTreeSet<SocketAddr> =
        members.iter().map(|member| SocketAddr::new(member.address, member.port)).collect();
    let missing: Vec<String> = wanted.difference(&known).map(SocketAddr::to_string).collect();
    let report = gossip.join(&missing).await;
    note_other_clusters(gossip, wishes, &report).await;
    if !missing.is_empty() {
        debug!(
            addresses_reached = report.joined,
            "tried to join addresses that are not members: {}",
            missing.join(", ")
        );
    }
}

/// Whether a configured or remembered address is not this agent's own.
async fn has_other_addresses(gossip: &Gossip, wishes: &Joining) -> bool {
    let configured = configured(gossip, wishes).await;
    configured.iter().chain(&wishes.remembered).any(|address| !gossip.own_addresses.contains(address))
}

/// Resolves the configured join addresses.
async fn configured(gossip: &Gossip, wishes: &Joining) -> BTreeSet<SocketAddr> {
    let default_port = gossip.own_addresses[0].port();
    let mut addresses = BTreeSet::new();
    for text in &wishes.retry_join {
        match join_address::resolve(text, default_port).await {
            Ok(found) => addresses.extend(found),
            Err(error) => debug!("{error:#}"),
        }
    }
    addresses
}

/// Records the configured addresses that are in another cluster, for `status` and `doctor`. Remembered
/// addresses are skipped, because the user did not configure them.
async fn note_other_clusters(gossip: &Gossip, wishes: &Joining, report: &JoinReport) {
    let configured =
        if report.other_clusters.is_empty() { BTreeSet::new() } else { configured(gossip, wishes).await };
    let found = report.other_clusters.iter().filter(|other| configured.contains(&other.address));
    let now: BTreeMap<SocketAddr, OtherCluster> = found.map(|other| (other.address, other.clone())).collect();
    let mut known = gossip.other_clusters.lock();
    for other in now.values().filter(|other| !known.contains_key(&other.address)) {
        error!(
            address = %other.address, theirs = other.cluster, ours = other.own,
            "not joining a configured address that is in another cluster; run `corediscover doctor` for a fix"
        );
    }
    *known = now;
}

fn is_alone(gossip: &Gossip) -> bool {
    let members = gossip.members();
    !members.iter().any(|member| {
        *member.name != *gossip.name && matches!(member.status, MemberStatus::Alive | MemberStatus::Leaving)
    })
}

fn is_leaving(gossip: &Gossip) -> bool {
    let members = gossip.members();
    members.get(&gossip.name).is_some_and(|me| me.status != MemberStatus::Alive)
}
