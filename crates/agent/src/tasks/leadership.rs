//! Watches whether this agent is the leader, for the tasks that run only there.

use corediscover_host::tasks::Spawner;
use corediscover_raft::consensus::Server;
use tokio::sync::watch;

use crate::AgentState;

/// Whether this server is the leader, updated when that changes.
pub(crate) fn server_leads(server: &Server, spawner: &Spawner) -> watch::Receiver<bool> {
    let mut leaders = server.leader_changes();
    let (sender, receiver) = watch::channel(false);
    let stop = spawner.stop_token();
    spawner.start("leading", async move {
        loop {
            let leads = leaders.borrow_and_update().as_ref().is_some_and(|leader| leader.here);
            sender.send_if_modified(|before| std::mem::replace(before, leads) != leads);
            tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(()),
                changed = leaders.changed() => if changed.is_err() { return Ok(()) },
            }
        }
    });
    receiver
}

/// Whether this agent is the leader, across changes of its role.
pub(crate) fn agent_leads(
    mut states: watch::Receiver<AgentState>,
    spawner: &Spawner,
) -> watch::Receiver<bool> {
    let (sender, receiver) = watch::channel(false);
    let stop = spawner.stop_token();
    spawner.start("leadership watch", async move {
        loop {
            let leads = states.borrow_and_update().leader;
            sender.send_if_modified(|before| std::mem::replace(before, leads) != leads);
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                Ok(()) = states.changed() => {}
            }
        }
    });
    receiver
}
