//! Follows the names of other datacenters that are in use, so that only the first query for one waits for the network.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use corediscover_agent_core::federation::Failure;
use corediscover_agent_core::federation::messages::{Call, Lookup, Reply, Subject};
use corediscover_agent_core::handle::AgentHandle;
use corediscover_agent_core::telemetry::DNS_STALE;
use corediscover_catalog::federation::RemoteRows;
use corediscover_catalog::state::NodeRow;
use corediscover_host::tasks::Spawner;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::model::Target;

/// Maximum number of followed names for each datacenter.
const NAMES_MAX: usize = 512;
/// How long a name is followed after its last query.
const IDLE_MAX: Duration = Duration::from_hours(1);
/// How long each lookup blocks. A name without rows is dropped if it had no query in that time.
const WAIT: Duration = Duration::from_mins(1);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long the first query for a name waits. Resolvers give up after about five seconds.
const FIRST_TIMEOUT: Duration = Duration::from_secs(2);

/// The names of one datacenter, by kind and name.
type Names = HashMap<(std::mem::Discriminant<Target>, String), Arc<RemoteName>>;

#[derive(Clone)]
pub(crate) struct RemoteNames {
    pub(crate) agent: AgentHandle,
    spawner: Spawner,
    runtime: tokio::runtime::Handle,
    by_datacenter: Arc<Mutex<HashMap<String, Names>>>,
}

#[derive(Debug, Clone, Default)]
pub(crate) enum State {
    #[default]
    Loading,
    Known(Arc<Fetched>),
    /// The datacenter is unreachable, and there are no rows that may still be served.
    Failed,
}

#[derive(Debug)]
pub(crate) struct Fetched {
    pub(crate) datacenter: String,
    pub(crate) query_ttl: String,
    pub(crate) rows: Vec<NodeRow>,
}

#[derive(Debug, Default)]
pub(crate) struct RemoteName {
    state: watch::Sender<State>,
    /// Increases after each change of `state`. Reading it needs no lock.
    version: AtomicU64,
    is_used: AtomicBool,
    evicted: CancellationToken,
}

impl RemoteName {
    /// Records a query, and returns the version that a cached answer must have.
    pub(crate) fn use_version(&self) -> u64 {
        // A write for every query would move the cache line between the workers.
        if !self.is_used.load(Ordering::Relaxed) {
            self.is_used.store(true, Ordering::Relaxed);
        }
        self.version.load(Ordering::Acquire)
    }

    pub(crate) fn state(&self) -> State {
        self.state.borrow().clone()
    }

    pub(crate) async fn loaded(&self) {
        drop(
            timeout(FIRST_TIMEOUT, self.state.subscribe().wait_for(|state| !matches!(state, State::Loading)))
                .await,
        );
    }

    fn set(&self, state: State) {
        self.state.send_replace(state);
        self.version.fetch_add(1, Ordering::Release);
    }

    /// The datacenter that the rows are from; `None` if there are no rows.
    fn source(&self) -> Option<String> {
        match &*self.state.borrow() {
            State::Known(known) if !known.rows.is_empty() => Some(known.datacenter.clone()),
            _ => None,
        }
    }

    fn has_rows(&self) -> bool {
        matches!(&*self.state.borrow(), State::Known(known) if !known.rows.is_empty())
    }
}

impl RemoteNames {
    pub(crate) fn new(agent: AgentHandle, spawner: Spawner) -> Self {
        Self { agent, spawner, runtime: tokio::runtime::Handle::current(), by_datacenter: Arc::default() }
    }

    /// Returns the name for `target`, which is followed from now on; `None` if the target needs no rows. The local
    /// datacenter stands for the failover of a prepared query.
    pub(crate) fn follow(&self, datacenter: &str, target: &Target) -> Option<Arc<RemoteName>> {
        let (text, subject): (_, fn(String) -> Subject) = match target {
            Target::Service { name, .. } | Target::Connect(name) => (name, Subject::Service),
            Target::Node(name) => (name, Subject::Node),
            Target::Query(name) if datacenter == self.agent.identity.datacenter => (name, Subject::Failover),
            Target::Query(name) => (name, Subject::Query),
            _ => return None,
        };
        let key = (std::mem::discriminant(target), text.clone());
        let mut all = self.by_datacenter.lock();
        let names = all.entry(datacenter.to_owned()).or_default();
        if let Some(name) = names.get(&key).filter(|name| !name.evicted.is_cancelled()) {
            return Some(name.clone());
        }
        if names.len() >= NAMES_MAX {
            // Queries for names that do not exist must not displace the rows that are needed during a partition.
            let rank = |name: &RemoteName| (name.has_rows(), name.is_used.load(Ordering::Relaxed));
            let victim = names.iter().min_by_key(|(_, name)| rank(name)).map(|(key, _)| key.clone());
            names.remove(&victim?)?.evicted.cancel();
        }
        let name = Arc::new(RemoteName::default());
        names.insert(key, name.clone());
        let (this, followed, datacenter, subject) =
            (self.clone(), name.clone(), datacenter.to_owned(), subject(text.clone()));
        // The UDP workers are not threads of the runtime.
        let _runtime = self.runtime.enter();
        self.spawner.start_short("dns remote name", async move {
            followed.evicted.run_until_cancelled(this.refresh(&followed, &datacenter, subject)).await;
            followed.evicted.cancel();
            followed.set(State::Failed);
        });
        Some(name)
    }

    /// Keeps a name up to date, until it is no longer used or its datacenter is removed.
    async fn refresh(&self, name: &RemoteName, datacenter: &str, subject: Subject) {
        let AgentHandle { federation, acl, .. } = &self.agent;
        let max_stale = federation.max_stale();
        let (mut known, mut failed_since, mut last_use) = (None, None, Instant::now());
        while last_use.elapsed() < if name.has_rows() { IDLE_MAX } else { WAIT } {
            let token = acl.dns_token();
            // After a failure, the rows must be confirmed at once.
            let wait = if known.is_some() && failed_since.is_none() { WAIT } else { Duration::ZERO };
            let lookup = Lookup {
                subject: subject.clone(),
                token: token.clone(),
                known,
                wait,
                held_from: name.source(),
            };
            let outcome = tokio::select! {
                outcome = federation.call(datacenter, Call::Lookup(Box::new(lookup))) => outcome,
                _ = acl.dns_token_other_than(&token) => continue,
            };
            match outcome {
                Ok(Reply::Rows { digest, rows }) => {
                    (known, failed_since) = (Some(digest), None);
                    name.set(State::Known(Arc::new(self.convert(rows))));
                }
                Ok(_) => failed_since = None,
                // The servers cannot follow more names, so this one is polled.
                Err(Failure::Busy) if !wait.is_zero() => {
                    sleep(RETRY_DELAY).await;
                    failed_since = Some(Instant::now());
                }
                Err(Failure::NoPath) if !federation.table().others.contains_key(datacenter) => return,
                Err(failure) => {
                    tracing::debug!(datacenter, ?subject, %failure, "cannot refresh a name of another datacenter");
                    DNS_STALE.add((known.is_some() && failed_since.is_none()).into());
                    if failed_since.get_or_insert_with(Instant::now).elapsed() >= max_stale || known.is_none()
                    {
                        known = None;
                        name.set(State::Failed);
                    }
                    sleep(RETRY_DELAY).await;
                }
            }
            if name.is_used.swap(false, Ordering::Relaxed) {
                last_use = Instant::now();
            }
        }
    }

    fn convert(&self, RemoteRows { datacenter, ttl, rows }: RemoteRows) -> Fetched {
        let translates = self.agent.federation.translates() && datacenter != self.agent.identity.datacenter;
        Fetched {
            datacenter,
            query_ttl: ttl,
            rows: rows.into_iter().map(|row| row.into_node_row(translates)).collect(),
        }
    }
}
