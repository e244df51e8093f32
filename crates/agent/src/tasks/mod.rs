//! The agent's background tasks.
//!
//! Servers run autopilot, session expiry, the scheduler, disk monitoring and the tasks in [`leader`]. The other tasks
//! run on every agent and depend only on the [`AgentHandle`]; `start` lists them.

pub(crate) mod alerts;
pub(crate) mod autopilot;
pub(crate) mod backups;
pub(crate) mod cluster_report;
mod coordinates;
mod gossip_port;
mod history;
pub mod leader;
pub(crate) mod leadership;
pub(crate) mod node_name;
pub(crate) mod orders;
mod remote_exec;
pub(crate) mod scheduler;
pub(crate) mod sessions;
pub(crate) mod storage_check;
mod user_events;

use corediscover_agent_core::handle::AgentHandle;
use corediscover_host::tasks::Spawner;

/// Starts the tasks that run on every agent. Remote execution starts only if `runs_commands` is set.
pub(super) fn start(agent: &AgentHandle, runs_commands: bool, spawner: &Spawner) {
    let jobs = runs_commands.then(|| remote_exec::start(agent, spawner));
    user_events::start(agent, jobs);
    spawner.start_cancellable("network coordinates", coordinates::run(agent.clone()));
    spawner.start_cancellable("history", history::run(agent.clone()));
    spawner.start_cancellable("gossip port", gossip_port::run(agent.clone()));
}
