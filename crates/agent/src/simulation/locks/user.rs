//! Sends the requests of a lock user. A user sticks to one agent, and switches when that agent does not
//! respond.

use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::handle::{Consensus, Order, OrderReply, ProposeError, ReadMode, ServerRead};
use corediscover_base::names::ClusterId;
use corediscover_catalog::state::tables::sessions::SessionCommand;
use corediscover_catalog::state::{Command, KvEntry, KvQuery, KvRows, Reply, ServerQuery, TableCommand};
use histories::chance::Chance;
use tokio::time::{sleep, timeout};

use crate::simulation::workload::{Access, Users};

/// Request timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(700);

/// A user of a lock.
pub(super) struct User {
    pub(super) number: u64,
    pub(super) rng: Chance,
    users: Users,
    /// The agent that responded last.
    agent: Option<Access>,
}

impl User {
    pub(super) fn new(number: u64, users: Users, rng: Chance) -> Self {
        Self { number, rng, users, agent: None }
    }

    /// Waits for a random time of at most this many milliseconds.
    pub(super) async fn pause(&mut self, longest: usize) {
        sleep(Duration::from_millis(1 + self.rng.below(longest) as u64)).await;
    }

    /// The cluster of the agent that responded last.
    pub(super) fn cluster(&self) -> Option<ClusterId> {
        self.agent.as_ref()?.replica.load().cluster().cloned()
    }

    /// Proposes a command and returns whether it took effect, or `None` if the outcome is unknown.
    pub(super) async fn propose(&mut self, command: Command) -> Option<bool> {
        match self.ask(|consensus| async move { consensus.propose(command).await }).await? {
            Ok(Reply::Bool(done)) => Some(done),
            Ok(_) => Some(true),
            Err(ProposeError::Rejected(_)) => Some(false),
            Err(_) => None,
        }
    }

    /// Proposes a session command, like [`User::propose`].
    pub(super) async fn change(&mut self, command: SessionCommand) -> Option<bool> {
        self.propose(Command::Table(TableCommand::Sessions(command))).await
    }

    /// Renews a session and returns whether it still exists, or `None` if the outcome is unknown.
    pub(super) async fn renew(&mut self, session: &str) -> Option<bool> {
        let order = Order::Renew(session.to_owned());
        match self.ask(|consensus| async move { consensus.order(order).await }).await? {
            Ok(OrderReply::Renewed(session)) => Some(session.is_some()),
            _ => None,
        }
    }

    /// Reads KV entries in consistent mode.
    pub(super) async fn read(&mut self, query: KvQuery) -> Option<Vec<Arc<KvEntry>>> {
        let read = ServerRead::new(ServerQuery::Keys(query), ReadMode::Consistent);
        let (response, _) = self.ask(|consensus| async move { consensus.read(read).await }).await?.ok()?;
        match response.rows.into_keys() {
            KvRows::Entries(entries) => Some(entries),
            KvRows::Keys(_) => None,
        }
    }

    async fn ask<T, F>(&mut self, request: impl FnOnce(Arc<dyn Consensus>) -> F) -> Option<T>
    where
        F: Future<Output = T>,
    {
        let same = self.agent.take().filter(|agent| !agent.gone.is_cancelled());
        let agent = match same {
            Some(agent) => agent,
            None => self.users.pick(&mut self.rng)?,
        };
        let result = agent.within(request(agent.consensus.clone()));
        let response = timeout(REQUEST_TIMEOUT, result).await.ok().flatten()?;
        self.agent = Some(agent);
        Some(response)
    }
}
