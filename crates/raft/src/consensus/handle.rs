//! The interface through which the other parts of the agent use a server.

use async_trait::async_trait;
use corediscover_agent_core::handle::{
    Consensus, ConsensusStatus, Freshness, NoLeader, Order, OrderError, OrderReply, ProposeError, ReadError,
    ReadMode, ServerRead,
};
use corediscover_catalog::state::{self, Command, ServerAnswer};

use super::state::Server;
use super::write::Write;

#[async_trait]
impl Consensus for Server {
    async fn propose(&self, command: Command) -> Result<state::Reply, ProposeError> {
        let write = Write::new(&command).map_err(|error| ProposeError::Unavailable(error.to_string()))?;
        self.state.propose(write).await.map(|(_, reply)| reply)
    }

    async fn barrier(&self, mode: ReadMode) -> Result<Freshness, NoLeader> {
        self.state.barrier(mode).await
    }

    async fn read(&self, read: ServerRead) -> Result<(ServerAnswer, Freshness), ReadError> {
        Ok(self.state.read(read).await?)
    }

    fn freshness(&self) -> Freshness {
        self.state.freshness()
    }

    async fn status(&self) -> ConsensusStatus {
        self.state.status()
    }

    async fn order(&self, order: Order) -> Result<OrderReply, OrderError> {
        self.state.order(order).await
    }
}
