//! Replicates ACLs from the primary datacenter. The model's `AclReplication` decides what is written.

use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::federation::Failure;
use corediscover_agent_core::federation::messages::{ApiRequest, Call, LocalCall, Reply};
use corediscover_agent_core::handle::{AgentHandle, NoLeader, ReadMode, Topic, blocking};
use corediscover_base::secret::Secret;
use corediscover_catalog::federation::{Problem, ReplicationStatus};
use corediscover_catalog::state::tables::acl::{
    AclReplication, AclRow, AclTokens, ReplicationCommand, RowId,
};
use corediscover_catalog::state::tables::datacenters::Datacenters;
use corediscover_catalog::state::{self, Catalog, Command, Listed as _, TableCommand, key_of};
use corediscover_host::platform::{HostPlatform, Platform as _};
use corediscover_host::runtime::compute;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::envelope::Envelope;
use super::{Inner, WanFederation};
use crate::tasks::leader::while_leading;

/// How long the leader's request blocks in the primary.
const WAIT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long a write to the primary waits for its copy, so that the next command can use the row.
const COPY_TIMEOUT: Duration = Duration::from_secs(2);
/// The size at which a log entry is full.
const BATCH_BYTES: usize = 512 << 10;
/// Maximum number of removals in one log entry.
const REMOVALS_MAX: usize = 4096;
const TOKEN_CHECK_INTERVAL: Duration = Duration::from_secs(16);
const PASSES_MAX: usize = 3;
const CONFLICTS_SHOWN_MAX: usize = 10;
const SET_TOKEN: &str = "create a global token with `acl = \"write\"` in the primary datacenter, and pass it to \
    `corediscover acl set-agent-token replication -` on one machine of this datacenter";

impl WanFederation {
    /// Reads the status of ACL replication from the leader.
    pub(crate) async fn replication_status(&self) -> Result<ReplicationStatus, Failure> {
        let inner = &self.0;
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

    /// The reason why ACLs are not replicated completely from the primary, if there is one.
    pub(crate) async fn replication_problem(&self) -> Option<Problem> {
        let primary = self.table().primary?;
        let (cause, conflicts) = match self.replication_status().await {
            Ok(status) => (status.error, status.conflicts),
            Err(failure) => (Some(failure.to_string()), Vec::new()),
        };
        let Some(mut cause) = cause else {
            return (!conflicts.is_empty()).then(|| Problem {
                is_error: false,
                message: format!("changes in {primary} do not apply to {}", conflicts.join(", ")),
                cause: "this datacenter already had different rows with those ids or secrets".to_owned(),
                fix: "delete this datacenter's rows, or make them equal to the primary's".to_owned(),
            });
        };
        let is_about_token = cause.contains("token") || cause.contains("ACL not found");
        if is_about_token && let Some(failure) = &*self.0.token_failure.lock() {
            cause = format!("{cause}. The token of this agent was refused: {failure}");
        }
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
            never = while_leading(leading, || self.replicate()) => never,
            never = self.share_token() => never,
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

    async fn propose(&self, command: ReplicationCommand) -> Result<state::Reply, Failure> {
        self.inner
            .consensus
            .propose(Command::Table(TableCommand::AclReplication(command)))
            .await
            .map_err(Failure::other)
    }

    /// Stores a token for all servers, if it may write ACLs in the primary.
    async fn store_token(&self, token: &Secret) -> Result<(), Failure> {
        let (method, route) = ("PUT".to_owned(), "/v1/acl/policy".to_owned());
        let check = ApiRequest { method, route, token: token.clone(), body: None, ..ApiRequest::default() };
        match self.agent.federation.call(&self.primary().await, Call::Api(Box::new(check))).await? {
            Reply::Api(reply) if reply.status == 200 => {
                self.propose(ReplicationCommand::SetToken(token.clone())).await.map(drop)
            }
            Reply::Api(reply) => Err(Failure::other(String::from_utf8_lossy(&reply.body))),
            _ => Err(Failure::unexpected()),
        }
    }

    async fn until_replication_fails(&self) {
        loop {
            sleep(TOKEN_CHECK_INTERVAL).await;
            if self.agent.federation.replication_status().await.is_ok_and(|status| status.error.is_some()) {
                return;
            }
        }
    }

    /// Offers this agent's replication token when it is new, and whenever replication fails: another agent may have
    /// stored an older token, which was then revoked.
    async fn share_token(&self) -> ! {
        let mut shared = Secret::default();
        loop {
            let token = tokio::select! {
                token = self.agent.acl.replication_token_other_than(&shared) => token,
                () = self.until_replication_fails(), if !shared.is_empty() => shared.clone(),
            };
            match self.store_token(&token).await {
                Ok(()) => (shared, *self.inner.token_failure.lock()) = (token, None),
                Err(failure) => {
                    if self.inner.token_failure.lock().replace(failure.clone()).as_ref() != Some(&failure) {
                        tracing::warn!("cannot use this agent's replication token, retrying: {failure}");
                    }
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    async fn replicate(&self) -> ! {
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
        if !self.inner.table().others.contains_key(&*source.datacenter) {
            return Err(Failure::Other(format!("no datacenter named {} has joined", source.datacenter)));
        }
        let token = replica.load().table::<AclReplication>().token.clone();
        if token.is_empty() {
            return Err(Failure::other(
                "no agent of this datacenter has a replication token that the primary accepts",
            ));
        }
        let if_index = replica.load().table_index::<AclReplication>();
        // The rows are compared even if they are unchanged, because a restore may have replaced the copies, or an
        // operator may have resolved a conflict.
        match self.fetch(source, &token).await {
            Ok(()) => {}
            Err(denied @ Failure::Denied(_)) => return self.remove_copy_of(&token).await.and(Err(denied)),
            Err(failure) => return Err(failure),
        }
        let begin = Instant::now();
        self.copy(source, if_index).await?;
        // Each round compares all rows, so at most half of the time is spent on that.
        sleep(begin.elapsed()).await;
        Ok(())
    }

    /// Updates `source` with the primary's changes, or with all its rows if the changes do not suffice.
    async fn fetch(&self, source: &mut Source, token: &Secret) -> Result<(), Failure> {
        let mut known = source.index;
        loop {
            let call = Call::Acls { token: token.clone(), known, wait: WAIT, wants_delta: known > 0 };
            let (index, rows) = match self.agent.federation.call(&source.datacenter, call).await? {
                Reply::Acls { index, rows } => (index, Some(rows)),
                Reply::AclDelta { index, delta } if known > 0 => {
                    (index, compute(true, || delta.apply(source.rows.clone())).await)
                }
                Reply::Unchanged => return Ok(()),
                _ => return Err(Failure::unexpected()),
            };
            if let Some(rows) = rows {
                (source.index, source.rows) = (index, rows);
                return Ok(());
            }
            known = 0;
        }
    }

    /// The revocation of the replication token cannot be replicated with that token.
    async fn remove_copy_of(&self, secret: &Secret) -> Result<(), Failure> {
        let catalog = self.inner.replica.snapshot();
        let id = catalog
            .table::<AclTokens>()
            .with_secret(&secret.hash())
            .map(|token| RowId::Token(key_of(&token.accessor_id)));
        let Some(id) = id.filter(|id| !catalog.table::<AclReplication>().is_own(&catalog, id)) else {
            return Ok(());
        };
        let if_index = catalog.table_index::<AclReplication>();
        self.propose(ReplicationCommand::Copy { remove: vec![id], write: Vec::new(), index: None, if_index })
            .await
            .map(drop)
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
                if self.propose(command).await? != state::Reply::Bool(true) {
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
        bytes += corediscover_agent_core::codec::encode(row).map_or(0, |encoded| encoded.len());
        bytes >= BATCH_BYTES
    };
    rows.iter().position(is_full).map_or(rows.len(), |last| last + 1)
}
