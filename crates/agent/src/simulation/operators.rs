//! Simulates operator commands during faults: agents leave, leadership is transferred, and servers are added,
//! removed or replaced.

use std::fmt::Debug;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::handle::{Consensus, Order, ServerSelector};
use corediscover_host::simulation::running;
use corediscover_raft::consensus::RaftView;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::World;

/// How long an operator waits for the result of a command before the next step. The command continues anyway.
const RESPONSE_WAIT: Duration = Duration::from_millis(200);
/// Time allowed for a command to complete. No disk is erased during it, because the command may reduce the
/// number of servers.
const SETTLED: Duration = Duration::from_secs(20);
/// Time allowed for all machines to notice a lost disk. No operator command is issued during it, so that none
/// reduces the number of servers.
const KNOWN: Duration = Duration::from_secs(8);

impl World {
    /// Makes an agent leave the cluster gracefully.
    pub(super) fn leave(&mut self, number: usize) -> Option<String> {
        if !self.may_order() {
            return Some("skipped".to_owned());
        }
        match &self.machines[number].process {
            Some(process) => {
                process.leave.cancel();
                self.oracle.leavers.insert(process.part().raft_id);
                None
            }
            None => Some("the machine is down".to_owned()),
        }
    }

    pub(super) async fn order_transfer(&mut self, at: usize, to: usize) -> Option<String> {
        let order = Order::Transfer(Some(ServerSelector::Id(self.machines[to].name.clone())));
        self.send_order(at, |consensus| async move { consensus.order(order).await }).await
    }

    pub(super) async fn order_servers(&mut self, at: usize, servers: u8) -> Option<String> {
        let order = Order::Want(servers.into());
        self.send_order(at, |consensus| async move { consensus.order(order).await }).await
    }

    pub(super) async fn order_retirement(&mut self, at: usize, server: usize) -> Option<String> {
        let order = Order::Retire(ServerSelector::Id(self.machines[server].name.clone()));
        self.send_order(at, |consensus| async move { consensus.order(order).await }).await
    }

    pub(super) async fn order_exchange(&mut self, at: usize, old: usize, new: usize) -> Option<String> {
        let [old, new] = [old, new].map(|number| Some(self.machines[number].name.clone()));
        let order = Order::Replace { old, new };
        self.send_order(at, |consensus| async move { consensus.order(order).await }).await
    }

    /// Whether all machines have noticed the last lost disk. If so, records that a command is being issued.
    fn may_order(&mut self) -> bool {
        let may = self.last_loss.is_none_or(|at| at.elapsed() > KNOWN);
        if may {
            self.last_order = Some(Instant::now());
        }
        may
    }

    /// Whether the last command has completed, or never will.
    pub(super) fn is_settled(&self, leader: &RaftView) -> bool {
        let retired = |id: &u64| {
            self.oracle.leavers.contains(id)
                || self.oracle.catalog().is_some_and(|catalog| catalog.servers().retired.contains(id))
        };
        self.last_order.is_none_or(|at| at.elapsed() > SETTLED)
            && self.under_way.iter().all(AbortHandle::is_finished)
            && !leader.voters.iter().any(retired)
    }

    /// Sends a command to a machine's agent, and describes the response if it arrives promptly.
    async fn send_order<T, F>(
        &mut self,
        at: usize,
        order: impl FnOnce(Arc<dyn Consensus>) -> F,
    ) -> Option<String>
    where
        T: Debug + Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        if !self.may_order() {
            return Some("skipped".to_owned());
        }
        let Some(process) = &self.machines[at].process else { return Some("the machine is down".to_owned()) };
        let gone = process.gone.clone();
        let ordered = running::within(process.number, order(process.consensus.clone()));
        let response = running::spawn(async move {
            tokio::select! {
                biased;
                () = gone.cancelled() => None,
                response = ordered => Some(response),
            }
        });
        self.under_way.push(response.abort_handle());
        Some(match tokio::time::timeout(RESPONSE_WAIT, response).await {
            Err(_) => "still in progress".to_owned(),
            Ok(Ok(Some(response))) => format!("{response:?}"),
            Ok(_) => "no response".to_owned(),
        })
    }
}
