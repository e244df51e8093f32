//! Executes the commands that Raft has routed to the leader.

use std::sync::Arc;

use async_trait::async_trait;
use corediscover_agent_core::handle::{
    AutopilotHandle, Order, OrderError, OrderReply, ProposeError, Replica,
};
use corediscover_host::tls::cluster_ca;
use tokio_util::sync::CancellationToken;

use super::autopilot::AutopilotTask;
use crate::login::{Verifier, check_keys};

/// Verifies logins and signs certificates, and passes all other commands to autopilot.
pub(crate) struct OrderHandler {
    autopilot: Arc<AutopilotTask>,
    replica: Arc<Replica>,
    logins: Verifier,
}

impl OrderHandler {
    pub(crate) fn new(autopilot: Arc<AutopilotTask>, replica: Arc<Replica>) -> Arc<Self> {
        Arc::new(Self { autopilot, replica, logins: Verifier::default() })
    }

    /// Runs autopilot until `stop` is cancelled. This keeps the handler alive, because the server holds only a weak
    /// reference to it.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) -> anyhow::Result<()> {
        self.autopilot.clone().run(stop).await
    }
}

#[async_trait]
impl AutopilotHandle for OrderHandler {
    async fn carry_out(&self, order: Order) -> Result<OrderReply, OrderError> {
        match order {
            Order::VerifyLogin { method, bearer, datacenter } => {
                let verifying = self.logins.verify(self.replica.snapshot(), &method, &bearer, datacenter);
                Ok(OrderReply::Verified(Box::pin(verifying).await.map(Box::new)))
            }
            Order::CheckSigningKeys { config } => {
                Box::pin(check_keys(&config)).await.map_err(OrderError::Refused)?;
                Ok(OrderReply::Done)
            }
            Order::Sign(request) => match cluster_ca::sign(self.replica.load().table(), &request) {
                Ok(certificate) => Ok(OrderReply::Signed(Box::new(certificate))),
                Err(error) => Err(OrderError::Refused(format!("cannot sign the certificate: {error:#}"))),
            },
            order => self.autopilot.carry_out(order).await,
        }
    }

    async fn raise_protocol(&self, number: u32) -> Result<(), ProposeError> {
        self.autopilot.raise_protocol(number).await
    }
}
