//! The interface through which bootstrap starts and stops an agent.

use std::sync::Arc;

use anyhow::Context as _;
use async_trait::async_trait;
use corediscover_base::key_ring::KeyRing;
use corediscover_base::names::ClusterId;
use corediscover_election::{Plan, Role};
use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Runs an agent on this machine.
#[async_trait]
pub trait AgentRunner: Send + Sync {
    /// Whether the data directory has a Raft log. This must be accurate: an initial server of a formed
    /// cluster that has no log is assumed to have lost its disk, and gets a new incarnation.
    fn has_raft_state(&self) -> anyhow::Result<bool>;

    /// Whether the agent's security mode is `on`, through its own flag or through its cluster.
    fn is_secure(&self) -> bool {
        false
    }

    /// Whether the agent can start only if the store provides the cluster key.
    fn needs_key(&self) -> bool {
        false
    }

    /// Starts the agent and returns once it is listening. Only one agent runs at a time.
    async fn start(&self, plan: Plan) -> anyhow::Result<AgentHandle>;

    /// Archives the Raft state of a bootstrap attempt whose list of initial servers was closed. Called while
    /// no agent runs; may be called repeatedly.
    async fn archive(&self, cluster_id: &ClusterId) -> anyhow::Result<()>;

    /// Queries machines for the formed cluster that they belong to; `None` if no responding machine belongs
    /// to one.
    async fn probe(&self, addresses: &[String]) -> anyhow::Result<Option<ClusterId>>;
}

/// The agent's status.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AgentStatus {
    /// The cluster whose `ClusterBorn` entry the agent has seen committed.
    pub formed: Option<ClusterId>,
    /// Whether the agent is the leader.
    pub leader: bool,
    /// The clusters that the agent's cluster was recovered from.
    pub predecessors: Vec<ClusterId>,
    /// The cluster's encryption keys, if any.
    pub ring: Option<Arc<KeyRing>>,
}

/// A callback that passes encryption keys to a running agent.
type KeyTaker = Box<dyn Fn(KeyRing) + Send + Sync>;

/// A running agent.
pub struct AgentHandle {
    status: watch::Receiver<AgentStatus>,
    status_open: bool,
    stop: CancellationToken,
    /// `None` once it has completed.
    ended: Option<BoxFuture<'static, anyhow::Result<()>>>,
    keys: Option<KeyTaker>,
}

impl AgentHandle {
    /// Creates a handle. `ended` completes when the agent has stopped, at the latest one task shutdown
    /// deadline after `stop` is cancelled.
    pub fn new(
        status: watch::Receiver<AgentStatus>,
        stop: CancellationToken,
        ended: BoxFuture<'static, anyhow::Result<()>>,
    ) -> Self {
        let mut status = status;
        // The current status must be reported too.
        status.mark_changed();
        Self { status, status_open: true, stop, ended: Some(ended), keys: None }
    }

    /// Sets the callback through which the agent receives later encryption keys of its cluster.
    #[must_use]
    pub fn taking_keys(self, keys: impl Fn(KeyRing) + Send + Sync + 'static) -> Self {
        Self { keys: Some(Box::new(keys)), ..self }
    }

    /// Passes encryption keys to the agent, if a callback is set.
    pub(super) fn offer_keys(&self, ring: KeyRing) {
        if let Some(keys) = &self.keys {
            keys(ring);
        }
    }

    /// The next status; `None` when the agent was requested to leave the cluster and has stopped.
    pub(super) async fn changed(&mut self) -> anyhow::Result<Option<AgentStatus>> {
        loop {
            tokio::select! {
                ended = completed(&mut self.ended) => {
                    self.ended = None;
                    ended.context("the agent failed")?;
                    return Ok(None);
                }
                changed = self.status.changed(), if self.status_open => match changed {
                    Ok(()) => return Ok(Some(self.status.borrow_and_update().clone())),
                    Err(_) => self.status_open = false,
                }
            }
        }
    }

    /// Stops the agent and waits for it to finish.
    pub(super) async fn stop(self) -> anyhow::Result<()> {
        self.stop.cancel();
        match self.ended {
            Some(ended) => ended.await.context("the agent failed during shutdown"),
            None => Ok(()),
        }
    }
}

async fn completed(ended: &mut Option<BoxFuture<'static, anyhow::Result<()>>>) -> anyhow::Result<()> {
    match ended {
        Some(ended) => ended.await,
        None => std::future::pending().await,
    }
}

/// Describes the role in messages.
pub(super) fn role_name(role: &Role) -> &'static str {
    match role {
        Role::Server { initial: Some(_) } => "one of the initial servers",
        Role::Server { initial: None } => "a server",
        Role::Client => "a client",
    }
}
