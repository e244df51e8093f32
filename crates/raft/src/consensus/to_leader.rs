//! Routes operator commands to their handler if this server is the leader, and otherwise forwards them to the
//! leader.

use std::sync::{Arc, Weak};
use std::time::Duration;

use corediscover_agent_core::handle::{AutopilotHandle, NoLeader, Order, OrderError, OrderReply, ReadMode};
use corediscover_agent_core::large_message::LargeMessage as _;
#[cfg(any(test, feature = "testing"))]
use histories::mutants::{self, Mutant};
use tokio::time::Instant;

use super::state::{Leader, Server, ServerState};
use super::write::{HOLD, wait_for_change};
use crate::rpc::messages::OrderAnswer;
use crate::rpc::{Method, RpcError};

/// Timeout for an operator command on the leader, which may involve a leadership transfer or a few log entries.
pub(super) const ORDER_WAIT: Duration = Duration::from_secs(10);

impl Server {
    /// Sets the handler that executes operator commands while this server is the leader. Only a weak
    /// reference is kept.
    pub fn set_steward(&self, autopilot: &Arc<impl AutopilotHandle + 'static>) {
        *self.state.autopilot.lock() = Some(Arc::downgrade(autopilot) as _);
    }
}

impl ServerState {
    pub(super) fn autopilot(&self) -> Result<Arc<dyn AutopilotHandle>, NoLeader> {
        self.autopilot.lock().as_ref().and_then(Weak::upgrade).ok_or(NoLeader)
    }

    /// Executes an operator command, locally or on the leader.
    pub(super) async fn order(&self, order: Order) -> OrderAnswer {
        let deadline = Instant::now() + HOLD;
        let stop = self.spawner.stop_token();
        let mut leaders = self.leader.subscribe();
        loop {
            let leader = leaders.borrow_and_update().clone();
            let tried = match &leader {
                Some(leader) if leader.here => self.order_here(order.clone()).await,
                Some(leader) => self.order_at(leader, &order).await,
                None => Err(NoLeader.into()),
            };
            match tried {
                Err(OrderError::NoLeader(_)) if Instant::now() < deadline => {}
                tried => return tried,
            }
            tokio::select! {
                biased;
                () = stop.cancelled() => return Err(NoLeader.into()),
                () = wait_for_change(&mut leaders, leader.is_some(), deadline) => {}
            }
        }
    }

    async fn order_at(&self, leader: &Leader, order: &Order) -> OrderAnswer {
        let request = order.encode().map_err(|error| OrderError::Refused(error.to_string()))?;
        let channel = self.channels.to(leader.id, &leader.peer);
        let is_repeatable = order.is_repeatable();
        let result = tokio::select! {
            biased;
            result = channel.call(Method::OrderHere, request, ORDER_WAIT) => result,
            // Do not wait for a replaced leader: a client gives up its locks if a session renewal takes too
            // long.
            () = self.replaced(leader, Duration::ZERO), if is_repeatable => {
                Err(RpcError::Lost("the leader changed".to_owned()))
            }
        };
        match result {
            Ok(response) => OrderAnswer::decode(&response)
                .unwrap_or_else(|error| Err(OrderError::Refused(error.to_string()))),
            Err(error) if error.may_repeat(is_repeatable) => Err(NoLeader.into()),
            Err(error) => Err(OrderError::Refused(format!("the leader did not respond: {error}"))),
        }
    }

    /// Executes an operator command if this server is the leader. A majority has to confirm that first: a
    /// leader that was deposed without noticing must not respond to queries about the servers. For session
    /// renewals and heartbeats, which are frequent, the lease is enough: while it lasts, no other leader can
    /// expire them. It is also enough for logins, whose auth method is checked again when the token is written.
    pub(super) async fn order_here(&self, order: Order) -> Result<OrderReply, OrderError> {
        if !self.leader.borrow().as_ref().is_some_and(|leader| leader.here) {
            return Err(NoLeader.into());
        }
        let index = match &order {
            #[cfg(any(test, feature = "testing"))]
            Order::Renew(_) if mutants::is(Mutant::RenewedWithoutLease) => self.replica.load().index(),
            Order::Renew(_) | Order::Heartbeat { .. } | Order::VerifyLogin { .. } => {
                self.read_index_here(ReadMode::Default).await?
            }
            _ => self.read_index_here(ReadMode::Consistent).await?,
        };
        self.replica.wait_applied(index).await;
        self.autopilot()?.carry_out(order).await
    }
}
