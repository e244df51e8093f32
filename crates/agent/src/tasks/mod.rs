//! Background features that depend only on the [`AgentHandle`]. Each has a module here and is started in
//! [`start`].

mod coordinates;
mod gossip_port;
mod history;
mod remote_exec;
mod user_events;

use corediscover_host::tasks::Spawner;

use super::handle::AgentHandle;

/// Starts all features. Remote execution starts only if `runs_commands` is set.
pub(super) fn start(agent: &AgentHandle, runs_commands: bool, spawner: &Spawner) {
    let jobs = runs_commands.then(|| remote_exec::start(agent, spawner));
    user_events::start(agent, jobs);
    spawner.start_cancellable("network coordinates", coordinates::run(agent.clone()));
    spawner.start_cancellable("history", history::run(agent.clone()));
    spawner.start_cancellable("gossip port", gossip_port::run(agent.clone()));
}
