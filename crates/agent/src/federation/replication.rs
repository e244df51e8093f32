//! Replicates ACLs from the primary datacenter. The model's `AclReplication` decides what is written.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use corediscover_host::platform::{HostPlatform, Platform as _};
use corediscover_host::runtime::compute;
use corediscover_model::acl::{Access, ResolveToken, Resource, Secret};
use corediscover_model::catalog::tables::acl::{
    AclReplication, AclRevisions, AclRow, AclTokens, ReplicationCommand,
};
use corediscover_model::catalog::tables::datacenters::Datacenters;
use corediscover_model::catalog::{self, Catalog, Command, Listed as _, TableCommand};
use corediscover_model::federation::{Problem, ReplicationStatus};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::messages::{Call, Envelope, LocalCall, Outcome, Reply};
use super::{Failure, Federation, Inner};
use crate::handle::{AgentHandle, NoLeader, ReadMode, Topic, blocking};
use crate::leader::while_leading;

/// How long the leader's request blocks in the primary.
const WAIT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long a write to the primary waits for its copy, so that the next command can use the row.
const COPY_TIMEOUT: Duration = Duration::from_secs(2);
/// The size at which a log entry is full.
const BATCH_BYTES: usize = 512 << 10;
/// Maximum number of removals in one log entry.
const REMOVALS_MAX: usize = 4096;
const PASSES_MAX: usize = 3;
const CONFLICTS_SHOWN_MAX: usize = 10;
const SET_TOKEN: &str = "create a global token with `acl = \"write\"` in the primary datacenter, and pass it to \
    `corediscover acl set-agent-token replication -` on one machine of this datacenter";

async fn require_primary(agent: &AgentHandle) -> Result<(), Failure> {
    let own = &agent.identity.datacenter;
    if let Some(primary) = agent.federation.table().primary {
        return Err(Failure::Other(format!(
            "{own} is not a primary, because its primary_datacenter is {primary}"
        )));
    }
    if !agent.acl.is_in_force() {
        return Err(Failure::Other(format!("ACLs are disabled in {own}")));
    }
    // A lagging server would bring back revoked tokens.
    agent.consensus.barrier(ReadMode::Default).await.map(drop).map_err(Failure::other)
}

/// Serves [`Call::Acls`] in the primary.
pub(super) async fn export(agent: &AgentHandle, token: Secret, known: u64, wait: Duration) -> Outcome {
    let mut changes = agent.replica.watch(Topic::Table(AclRevisions::NAME));
    let deadline = Instant::now() + wait;
    loop {
        require_primary(agent).await?;
        // The snapshot precedes the check, so that a revoked token receives no later row.
        let catalog = agent.replica.snapshot();
        let caller = agent.acl.remote_caller(token.clone()).await.map_err(Failure::other)?;
        caller.check(Resource::Acl, Access::Write).map_err(Failure::other)?;
        if catalog.acl_index() != known {
            return Ok(Reply::Acls {
                index: catalog.acl_index(),
                rows: compute(true, || AclReplication::export(&catalog)).await,
            });
        }
        drop(catalog);
        if tokio::time::timeout_at(deadline, changes.changed()).await.is_err() {
            return Ok(Reply::Unchanged);
        }
    }
}

/// Serves [`Call::WhoIs`] in the primary.
pub(super) async fn resolve(agent: &AgentHandle, request: ResolveToken) -> Outcome {
    require_primary(agent).await?;
    let catalog = agent.replica.load();
    let is_global =
        catalog.table::<AclTokens>().with_secret(&request.secret).is_some_and(|token| !token.local);
    Ok(Reply::Identity(catalog.who_is(&request).filter(|_| is_global).map(Box::new)))
}

impl Federation {
    /// Reads the status from the leader.
    pub(crate) async fn replication_status(&self) -> Result<ReplicationStatus, Failure> {
        let inner = self.inner()?;
        if inner.state.borrow().leader {
            return Ok(inner.replication.lock().clone());
        }
        let leader = inner.consensus.status().await.leader_address.and_then(|address| address.parse().ok());
        let request = Envelope {
            datacenter: inner.datacenter.to_string(),
            call: Call::Local(LocalCall::ReplicationStatus),
        };
        match inner
            .send_to_local(leader.ok_or_else(|| Failure::other(NoLeader))?, &request)
            .await
            .map_err(Failure::other)??
        {
            Reply::ReplicationStatus(status) => Ok(status),
            _ => Err(Failure::unexpected()),
        }
    }

    pub(crate) async fn replication_problem(&self) -> Option<Problem> {
        let primary = self.table().primary?;
        let (cause, conflicts) = match self.replication_status().await {
            Ok(status) => (status.error, status.conflicts),
            Err(failure) => (Some(failure.to_string()), Vec::new()),
        };
        let Some(cause) = cause else {
            return (!conflicts.is_empty()).then(|| Problem {
                is_error: false,
                message: format!("changes in {primary} do not apply to {}", conflicts.join(", ")),
                cause: "this datacenter already had different rows with those ids or secrets".to_owned(),
                fix: "delete this datacenter's rows, or make them equal to the primary's".to_owned(),
            });
        };
        let is_about_token = cause.contains("token") || cause.contains("ACL not found");
        let fix = if is_about_token {
            SET_TOKEN
        } else {
            "check primary_datacenter, and run `corediscover status` in both datacenters"
        };
        Some(Problem {
            is_error: true,
            message: format!("ACLs are not being replicated from {primary}"),
            cause,
            fix: fix.to_owned(),
        })
    }
}

impl Inner {
    /// Waits briefly until this server has the primary's ACLs up to `index`, if they are replicated at all.
    pub(super) async fn await_replication(&self, index: u64) {
        let copied = |catalog: &Catalog| (catalog.table::<AclReplication>().index, ());
        if (1..index).contains(&copied(&self.replica.load()).0) {
            blocking(&self.replica, Topic::Table(AclReplication::NAME), index - 1, COPY_TIMEOUT, copied)
                .await;
        }
    }
}

/// The task of one agent.
pub(super) struct Replicator {
    pub(super) inner: Arc<Inner>,
    pub(super) agent: AgentHandle,
}

impl Replicator {
    pub(super) async fn run(self, leading: watch::Receiver<bool>) -> anyhow::Result<()> {
        self.agent.acl.await_in_force().await;
        tokio::select! {
            never = while_leading(leading, || self.replicate()) => match never {},
            never = self.share_token() => match never {},
        }
    }

    /// Waits until this datacenter is a secondary, and returns its primary.
    async fn primary(&self) -> Arc<str> {
        let mut changes = self.inner.replica.watch(Topic::Table(Datacenters::NAME));
        loop {
            match self.inner.table().primary {
                Some(primary) => return primary,
                None => changes.changed().await,
            }
        }
    }

    async fn propose(&self, command: ReplicationCommand) -> Result<catalog::Reply, Failure> {
        self.inner
            .consensus
            .propose(Command::Table(TableCommand::AclReplication(command)))
            .await
            .map_err(Failure::other)
    }

    /// Stores this agent's replication token for all servers, once the primary has accepted it.
    async fn share_token(&self) -> Infallible {
        let (mut shared, mut last_failure) = (Secret::default(), None);
        loop {
            let token = self.agent.acl.replication_token_other_than(&shared).await;
            let trial = Call::Acls { token: token.clone(), known: 0, wait: Duration::ZERO };
            let stored = async {
                self.agent.federation.call(&self.primary().await, trial).await?;
                self.propose(ReplicationCommand::SetToken(token.clone())).await
            };
            match stored.await {
                Ok(_) => shared = token,
                Err(failure) => {
                    if last_failure.replace(failure.clone()).as_ref() != Some(&failure) {
                        tracing::warn!("cannot use this agent's replication token, retrying: {failure}");
                    }
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    async fn replicate(&self) -> Infallible {
        *self.inner.replication.lock() = ReplicationStatus::default();
        let mut source = Source::default();
        loop {
            let primary = self.primary().await;
            if source.datacenter != primary {
                source = Source { datacenter: primary, ..Source::default() };
            }
            let error = self.round(&mut source).await.err().map(|failure| failure.to_string());
            self.record(source.index, error.clone());
            if error.is_some() {
                source = Source::default();
                let mut token = self.inner.replica.watch(Topic::Table(AclReplication::NAME));
                drop(timeout(RETRY_DELAY, token.changed()).await);
            }
        }
    }

    fn record(&self, index: u64, error: Option<String>) {
        let (mut status, now) = (self.inner.replication.lock(), Some(jiff::Timestamp::now().as_second()));
        match &error {
            None => (status.index, status.last_success) = (index, now),
            Some(cause) => {
                status.last_error = now;
                if status.error != error {
                    tracing::warn!("cannot replicate ACLs from the primary datacenter, retrying: {cause}");
                }
            }
        }
        status.error = error;
    }

    /// Waits for a change in the primary, and copies the differences.
    async fn round(&self, source: &mut Source) -> Result<(), Failure> {
        let replica = &self.inner.replica;
        self.inner.consensus.barrier(ReadMode::Default).await.map_err(Failure::other)?;
        let token = replica.load().table::<AclReplication>().token.clone();
        if token.is_empty() {
            return Err(Failure::other(
                "no agent of this datacenter has a replication token that the primary accepts",
            ));
        }
        let if_index = replica.load().table_index::<AclReplication>();
        let fetch = self
            .agent
            .federation
            .call(&source.datacenter, Call::Acls { token, known: source.index, wait: WAIT });
        // The rows are compared even if they are unchanged, because a restore may have replaced the copies, or an
        // operator may have resolved a conflict.
        if let Reply::Acls { index, rows } = fetch.await? {
            (source.index, source.rows) = (index, rows);
        }
        let begin = Instant::now();
        self.copy(source, if_index).await?;
        // Each round compares all rows, so at most half of the time is spent on that.
        sleep(begin.elapsed()).await;
        Ok(())
    }

    /// Writes until nothing differs. One pass may not suffice, because a row's name can become free during it.
    async fn copy(&self, source: &Source, mut if_index: u64) -> Result<(), Failure> {
        for _ in 0..PASSES_MAX {
            let catalog = self.inner.replica.snapshot();
            let table = catalog.table::<AclReplication>();
            let mut plan =
                compute(true, || table.plan(&catalog, &source.rows, HostPlatform.wall_nanoseconds())).await;
            self.inner.replication.lock().conflicts =
                plan.conflicts.iter().take(CONFLICTS_SHOWN_MAX).map(ToString::to_string).collect();
            let mut is_done = plan.remove.is_empty() && plan.write.is_empty() && table.index == source.index;
            if is_done {
                break;
            }
            while !is_done {
                let remove = plan.remove.drain(..plan.remove.len().min(REMOVALS_MAX)).collect();
                let count = if plan.remove.is_empty() { batch_length(&plan.write) } else { 0 };
                let write = plan.write.drain(..count).collect();
                is_done = plan.remove.is_empty() && plan.write.is_empty();
                let command = ReplicationCommand::Copy {
                    remove,
                    write,
                    index: is_done.then_some(source.index),
                    if_index,
                };
                if self.propose(command).await? != catalog::Reply::Bool(true) {
                    return Err(Failure::other("a restore or another server has interrupted the copy"));
                }
                self.inner.consensus.barrier(ReadMode::Default).await.map_err(Failure::other)?;
                if_index = self.inner.replica.load().table_index::<AclReplication>();
            }
        }
        Ok(())
    }
}

/// The rows that were last read from the primary.
#[derive(Default)]
struct Source {
    datacenter: Arc<str>,
    index: u64,
    rows: Vec<AclRow>,
}

/// The number of rows that fit into one log entry; at least one.
fn batch_length(rows: &[AclRow]) -> usize {
    let mut bytes = 0;
    let is_full = |row: &AclRow| {
        bytes += crate::rpc::encode(row).map_or(0, |encoded| encoded.len());
        bytes >= BATCH_BYTES
    };
    rows.iter().position(is_full).map_or(rows.len(), |last| last + 1)
}
