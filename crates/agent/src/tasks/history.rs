//! Records the change history of nodes, services, check statuses and servers.

use std::time::Duration;

use corediscover_agent_core::handle::{AgentHandle, ReadMode, Topic};
use corediscover_catalog::history::compare;

/// Changes within this interval are processed together, which bounds the cost in a busy cluster.
const PAUSE: Duration = Duration::from_secs(1);

/// Runs until the agent stops.
pub(super) async fn run(agent: AgentHandle) -> anyhow::Result<()> {
    // Wait until the replica is up to date: changes from before the start have no known time, so they are not
    // listed.
    while agent.consensus.barrier(ReadMode::Default).await.is_err() {
        tokio::time::sleep(PAUSE).await;
    }
    let mut registered = agent.replica.watch(Topic::Discovery);
    let mut servers = agent.replica.watch(Topic::Servers);
    let mut last = agent.replica.snapshot();
    loop {
        tokio::select! {
            biased;
            () = registered.changed() => {}
            () = servers.changed() => {}
        }
        let now = agent.replica.snapshot();
        let time = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
        agent.history.add(compare(&last, &now), &time);
        last = now;
        tokio::time::sleep(PAUSE).await;
    }
}
