//! Attaches the token of the current request to every write and read that a handler sends to the servers.
//!
//! Handlers get no other access to the log, so none of them can forget the token.

use std::sync::Arc;

use async_trait::async_trait;
use corediscover_agent_core::acl::{Acl, Caller, Denied};
use corediscover_agent_core::handle::{
    AgentHandle, Consensus, ConsensusStatus, Freshness, NoLeader, Order, OrderError, OrderReply,
    ProposeError, ReadError, ReadMode, ServerRead,
};
use corediscover_base::names::ClusterId;
use corediscover_catalog::state::tables::acl::{Authorization, TokenChanged};
use corediscover_catalog::state::{CatalogError, Command, Reply, ServerAnswer, ServerQuery, ServerRows};
use parking_lot::Mutex;

/// How often a request is repeated because its token has changed.
const RETRIES_MAX: usize = 8;

tokio::task_local! {
    static RUN: Arc<Mutex<HandlerRun>>;
}

/// The exchanges with the servers during one run of a handler.
#[derive(Clone)]
pub(crate) struct HandlerRun {
    caller: Caller,
    retries: usize,
    /// Whether a write may have been applied, so that the handler must not run again.
    pub(crate) has_written: bool,
    /// Whether the handler has requested the leader's state, which includes every change to the token.
    pub(crate) has_contacted_leader: bool,
    /// Set if a server refused the request: `Ok` if it must be authorized again, `Err` if its token no longer works.
    pub(crate) refusal: Option<Result<(), Denied>>,
}

/// Runs a handler on behalf of `caller`.
pub(crate) async fn run_as<T>(caller: &Caller, handler: impl Future<Output = T>) -> (T, HandlerRun) {
    let run = HandlerRun {
        caller: caller.clone(),
        retries: 0,
        has_written: false,
        has_contacted_leader: false,
        refusal: None,
    };
    let run = Arc::new(Mutex::new(run));
    let output = RUN.scope(run.clone(), handler).await;
    (output, run.lock().clone())
}

/// Accesses the current run; `None` outside of [`run_as`].
fn with_run<T>(access: impl FnOnce(&mut HandlerRun) -> T) -> Option<T> {
    RUN.try_with(|run| access(&mut run.lock())).ok()
}

/// Returns the agent as handlers must use it.
pub(crate) fn for_handlers(mut agent: AgentHandle) -> AgentHandle {
    agent.consensus = Arc::new(CheckedConsensus { inner: agent.consensus, acl: agent.acl.clone() });
    agent
}

struct CheckedConsensus {
    inner: Arc<dyn Consensus>,
    acl: Acl,
}

impl CheckedConsensus {
    fn authorization(&self) -> Option<Authorization> {
        with_run(|run| self.acl.authorization(&run.caller)).flatten()
    }

    /// Resolves a refused token again. Succeeds if its permissions are the same, so that the handler's decisions
    /// still hold.
    async fn renew(&self, refusal: TokenChanged) -> Result<(), TokenChanged> {
        let before = with_run(|run| run.caller.clone()).ok_or(refusal)?;
        let renewed = Box::pin(self.acl.renew(&before, refusal)).await;
        let may_retry = with_run(|run| match renewed {
            Ok(caller) if caller.permissions() == before.permissions() => {
                run.caller = caller;
                run.retries += 1;
                run.retries <= RETRIES_MAX
            }
            changed => {
                run.refusal = Some(changed.map(drop));
                false
            }
        });
        if may_retry == Some(true) { Ok(()) } else { Err(refusal) }
    }
}

#[async_trait]
impl Consensus for CheckedConsensus {
    async fn propose(&self, command: Command) -> Result<Reply, ProposeError> {
        let result = loop {
            let Some(token) = self.authorization() else { break self.inner.propose(command).await };
            match self.inner.propose(Command::Authorized(token, Box::new(command.clone()))).await {
                Err(ProposeError::Rejected(CatalogError::TokenChanged(refusal))) => {
                    self.renew(refusal).await.map_err(CatalogError::from)?;
                }
                result => break result,
            }
        };
        if matches!(result, Err(ProposeError::Rejected(CatalogError::OwnerChanged))) {
            // Nothing was written. The handler runs again once the replica has the new owner.
            self.inner.barrier(ReadMode::Default).await?;
            with_run(|run| run.refusal = Some(Ok(())));
            return result;
        }
        with_run(|run| run.has_written = true);
        result
    }

    async fn barrier(&self, mode: ReadMode) -> Result<Freshness, NoLeader> {
        with_run(|run| run.has_contacted_leader |= mode != ReadMode::Stale);
        self.inner.barrier(mode).await
    }

    async fn read(&self, mut read: ServerRead) -> Result<(ServerAnswer, Freshness), ReadError> {
        with_run(|run| run.has_contacted_leader |= read.mode != ReadMode::Stale);
        while let Some(token) = self.authorization() {
            let query = ServerQuery::Authorized(vec![token], Box::new(read.query.clone()));
            let (response, freshness) = self.inner.read(ServerRead { query, ..read }).await?;
            let ServerRows::TokenChanged(refusal) = response.rows else { return Ok((response, freshness)) };
            self.renew(refusal).await.map_err(|error| ReadError::Failed(error.to_string()))?;
            // Servers refuse every cached token after a restore, which can also lower the awaited index. A second
            // wait would then hide the restored rows until it timed out.
            read.blocking = None;
        }
        self.inner.read(read).await
    }

    fn freshness(&self) -> Freshness {
        self.inner.freshness()
    }

    async fn status(&self) -> ConsensusStatus {
        self.inner.status().await
    }

    async fn recover(&self, cluster: ClusterId, force: bool) -> Result<ClusterId, OrderError> {
        self.inner.recover(cluster, force).await
    }

    async fn order(&self, order: Order) -> Result<OrderReply, OrderError> {
        self.inner.order(order).await
    }
}
