//! The client role. An agent that is not a server follows one server to keep a replica of the nodes, services
//! and checks, and forwards writes and fresh reads to that server.
//!
//! The replica serves reads even when no server is reachable, including after a restart (invariant I5). It
//! never holds KV entries.

mod key_reads;
mod store;
mod stream;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use corediscover_agent_core::codec::{RemoteError, decode, encode};
use corediscover_agent_core::handle::{
    Blocking, Consensus, ConsensusState, ConsensusStatus, Freshness, NoLeader, Order, OrderError, OrderReply,
    ProposeError, ReadError, ReadMode, Replica, ServerRead,
};
use corediscover_agent_core::large_message::LargeMessage as _;
use corediscover_base::protocol::OLDEST_SUPPORTED;
use corediscover_catalog::state::{Command, Reply, ServerAnswer};
use corediscover_host::disk::Disk;
use corediscover_host::platform::Platform;
use corediscover_host::tasks::Spawner;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::store::ReplicaFile;
use crate::rpc::messages::{OrderAnswer, ProposeAnswer, ReadIndexAnswer, ReadIndexQuestion, read_outcome};
use crate::rpc::{Barrier, Channel, Identity, Method, Request, RpcError};

/// How long a request waits for a server that responds: Consul's `rpc_hold_timeout`.
const HOLD: Duration = Duration::from_secs(7);
/// How long a server may take for a write: it waits for a leader, then for a majority.
const WRITE_WAIT: Duration = Duration::from_secs(20);
/// Timeout of a status request.
const STATUS_WAIT: Duration = Duration::from_secs(2);
/// How long a write waits for its response after the replica stream has ended. The server may be alive, because
/// a change of the cluster key ends streams too.
const LAST_RESPONSE_WAIT: Duration = Duration::from_secs(1);
/// Delay before the same server is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

#[derive(Debug, Clone)]
pub struct Settings {
    /// The disk that the data directory is on.
    pub disk: Arc<dyn Disk>,
    /// Runs blocking work on other threads.
    pub platform: Arc<dyn Platform>,
    /// The data directory in which the replica is saved for the next start. `None` keeps it in memory only.
    pub data: Option<PathBuf>,
}

/// A handle to a running client. Clones share the same client.
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
}

struct Inner {
    identity: Arc<Identity>,
    replica: Arc<Replica>,
    file: Option<ReplicaFile>,
    /// Whether the replica holds all tables that this version knows. One saved by an earlier version may lack
    /// rows.
    is_complete: AtomicBool,
    /// Counts the changes of the replica that have to be saved. KV writes only raise its index and do not
    /// count.
    changes: AtomicU64,
    servers: watch::Receiver<Vec<SocketAddr>>,
    /// The server that this client follows and sends requests to.
    server: watch::Sender<Option<Arc<Channel>>>,
    /// The number of streams that have failed since this client last followed a server.
    failures: AtomicUsize,
    /// The freshness that the server last reported, and when it did.
    heard: Mutex<Option<(Instant, Freshness)>>,
    reads_default: Barrier,
    reads_consistent: Barrier,
    key_reads: mpsc::Sender<key_reads::Waiter>,
    spawner: Spawner,
    /// Cancelled to stop updating the replica while the rest of the client keeps running.
    retire: CancellationToken,
    retired: CancellationToken,
    platform: Arc<dyn Platform>,
}

impl Client {
    /// Loads the replica that the last run saved, if any, and starts following a server. `servers` holds the
    /// servers' RPC addresses, which may change and may be empty at first.
    ///
    /// # Errors
    /// When the replica's directory cannot be used.
    pub fn open(
        settings: Settings,
        identity: Arc<Identity>,
        replica: Arc<Replica>,
        servers: watch::Receiver<Vec<SocketAddr>>,
        spawner: Spawner,
    ) -> anyhow::Result<Self> {
        let file = settings.data.map(|data| ReplicaFile::open(settings.disk, &data)).transpose()?;
        let (mut is_complete, mut is_saved) = (true, false);
        if let Some(saved) = file.as_ref().and_then(ReplicaFile::load)
            && identity.cluster().is_none_or(|ours| saved.catalog.cluster() == Some(&ours))
            // A server that has become a client already has newer data.
            && saved.catalog.index() > replica.load().index()
        {
            (is_complete, is_saved) = (saved.is_complete, true);
            replica.replace(Arc::new(saved.catalog));
        }
        let stop = spawner.stop_token();
        let (key_reads, waiting) = mpsc::channel(key_reads::WAITING_MAX);
        let inner = Arc::new_cyclic(|weak| {
            spawner.start("KV reads", key_reads::run(weak.clone(), waiting, stop.clone()));
            let (reads_default, task) = barrier(weak, ReadMode::Default, stop.clone());
            spawner.start("default reads", task);
            let (reads_consistent, task) = barrier(weak, ReadMode::Consistent, stop.clone());
            spawner.start("consistent reads", task);
            Inner {
                identity,
                replica,
                file,
                is_complete: AtomicBool::new(is_complete),
                changes: AtomicU64::new(u64::from(!is_saved)),
                servers,
                server: watch::channel(None).0,
                failures: AtomicUsize::new(0),
                heard: Mutex::default(),
                reads_default,
                reads_consistent,
                key_reads,
                spawner: spawner.clone(),
                retire: CancellationToken::new(),
                retired: CancellationToken::new(),
                platform: settings.platform,
            }
        });
        spawner.start("replica", stream::run(Arc::clone(&inner)));
        Ok(Self { inner })
    }

    /// Stops updating the replica, and returns when that is done. Requests are still sent to the server that was followed.
    pub async fn stop_following(&self) {
        self.inner.retire.cancel();
        self.inner.retired.cancelled().await;
    }

    /// The address of the server that this client follows now.
    pub fn followed(&self) -> Option<SocketAddr> {
        self.inner.server.borrow().as_ref().map(|channel| channel.address())
    }
}

fn barrier(
    weak: &std::sync::Weak<Inner>,
    mode: ReadMode,
    stop: CancellationToken,
) -> (Barrier, impl Future<Output = anyhow::Result<()>> + Send + use<>) {
    let weak = weak.clone();
    Barrier::new(stop, move |deadline| {
        let inner = weak.upgrade();
        async move {
            let inner = inner.ok_or(NoLeader)?;
            let query = encode(&ReadIndexQuestion { mode }).map_err(|_| NoLeader)?;
            let request = Request { method: Method::ReadIndex, body: query };
            let result = inner.call_server(OLDEST_SUPPORTED, request, deadline, HOLD, |_| true).await;
            let response = result.map_err(|error| {
                tracing::debug!(%error, "cannot get a read index from a server");
                NoLeader
            })?;
            let read = decode::<ReadIndexAnswer>(&response).map_err(|_| NoLeader)??;
            let applied = inner.replica.wait_applied(read.discovery);
            tokio::time::timeout_at(deadline, applied).await.map_err(|_| NoLeader)?;
            Ok(read)
        }
    })
}

impl Inner {
    /// Sends a request to the server that this client follows. After a failure it retries, possibly with
    /// another server, while `again` allows it, the deadline has not passed, and this machine is still a
    /// client (a former client cannot detect that the server has died). The request is not sent to a server
    /// that does not support `protocol`.
    async fn call_server(
        &self,
        protocol: u32,
        request: Request,
        deadline: Instant,
        wait: Duration,
        again: impl Fn(&RpcError) -> bool,
    ) -> Result<Bytes, RpcError> {
        let mut servers = self.server.subscribe();
        let stop = self.spawner.stop_token();
        let mut last = RpcError::Unreachable("no server is known".to_owned());
        loop {
            let server = servers.borrow_and_update().clone();
            let known = server.is_some();
            if let Some(server) = server {
                let left = async {
                    if servers.changed().await.is_ok() && request.method == Method::Propose {
                        tokio::time::sleep(LAST_RESPONSE_WAIT).await;
                    }
                };
                let result = tokio::select! {
                    biased;
                    result = server.call_speaking(protocol, request.method, request.body.clone(), wait) => result,
                    // A dead machine does not close its connections, but the replica stream times out and
                    // switches servers.
                    () = left => Err(RpcError::Lost("this client stopped following the server".to_owned())),
                    () = stop.cancelled() => return Err(RpcError::Lost("this agent is stopping or has become a server".to_owned())),
                };
                match result {
                    Ok(response) => return Ok(response),
                    Err(error) if again(&error) => last = error,
                    Err(error) => return Err(error),
                }
            }
            let now = Instant::now();
            if now >= deadline {
                return Err(last);
            }
            let until = if known { deadline.min(now + RETRY_PAUSE) } else { deadline };
            // After a change or the timeout, try the current server.
            tokio::select! {
                biased;
                () = stop.cancelled() => return Err(last),
                _ = tokio::time::timeout_at(until, servers.changed()) => {}
            }
        }
    }

    /// Reads from the server that this client follows. If that server is lost during a blocking read, the
    /// read spends the rest of its wait time on the next server, as in Consul.
    async fn read_at_server(&self, read: &ServerRead) -> Result<(ServerAnswer, Freshness), ReadError> {
        let mut read = Cow::Borrowed(read);
        loop {
            let begin = Instant::now();
            let deadline = begin + HOLD;
            let wait =
                HOLD.saturating_mul(2) + read.blocking.map_or(Duration::ZERO, |blocking| blocking.wait);
            // Whether the server was lost too late for `call_server` to try another one.
            let is_lost = &AtomicBool::new(false);
            let again = move |error: &RpcError| {
                let is_late = matches!(error, RpcError::Lost(_)) && Instant::now() >= deadline;
                is_lost.store(is_late, Ordering::Relaxed);
                // Do not retry a failure that would recur, such as a response that is too long.
                !matches!(error, RpcError::Remote(RemoteError::Failed(_)))
            };
            let request = Request { method: Method::Read, body: read.encode().map_err(|_| NoLeader)? };
            let response =
                read_outcome(self.call_server(OLDEST_SUPPORTED, request, deadline, wait, again).await);
            let Some(blocking) = read.blocking.filter(|_| is_lost.load(Ordering::Relaxed)) else {
                return response;
            };
            let rest = blocking.wait.saturating_sub(begin.elapsed());
            if rest.is_zero() {
                return response;
            }
            read.to_mut().blocking = Some(Blocking { wait: rest, ..blocking });
        }
    }

    fn freshness(&self) -> Freshness {
        let heard = *self.heard.lock();
        match heard {
            Some((at, freshness)) => {
                let since = at.elapsed();
                Freshness {
                    known_leader: freshness.known_leader && since < stream::SILENCE_MAX,
                    last_contact: freshness.last_contact.saturating_add(since),
                }
            }
            None => Freshness { known_leader: false, last_contact: Duration::MAX },
        }
    }
}

#[async_trait]
impl Consensus for Client {
    async fn propose(&self, command: Command) -> Result<Reply, ProposeError> {
        #[cfg(any(test, feature = "testing"))]
        if histories::mutants::is(histories::mutants::Mutant::UncommittedShown) {
            let mut catalog = self.inner.replica.snapshot().as_ref().clone();
            let changes = catalog.apply(catalog.index() + 1, &command).changes;
            self.inner.replica.publish(Arc::new(catalog), &changes);
        }
        let body = command.encode().map_err(|error| ProposeError::Unavailable(error.to_string()))?;
        let deadline = Instant::now() + HOLD;
        let request = Request { method: Method::Propose, body };
        // Do not retry after `TooOld`: while one server is too old, every server rejects the write.
        let again = |error: &RpcError| error.nothing_done() && !matches!(error, RpcError::TooOld(_));
        let result = self.inner.call_server(command.protocol(), request, deadline, WRITE_WAIT, again).await;
        match result {
            Ok(response) => ProposeAnswer::decode(&response)
                .unwrap_or_else(|error| Err(ProposeError::Uncertain(error.to_string())))
                .map(|(_, reply)| reply),
            Err(error @ RpcError::TooOld(_)) => Err(ProposeError::Unavailable(error.to_string())),
            Err(error) if error.nothing_done() => {
                tracing::debug!(%error, "no server accepted a forwarded write");
                Err(NoLeader.into())
            }
            Err(error) => Err(ProposeError::Uncertain(format!("the server did not respond: {error}"))),
        }
    }

    async fn barrier(&self, mode: ReadMode) -> Result<Freshness, NoLeader> {
        let deadline = Instant::now() + HOLD;
        match mode {
            ReadMode::Stale => return Ok(self.inner.freshness()),
            ReadMode::Default => self.inner.reads_default.wait(deadline).await?,
            ReadMode::Consistent => self.inner.reads_consistent.wait(deadline).await?,
        };
        Ok(Freshness { known_leader: true, last_contact: Duration::ZERO })
    }

    async fn read(&self, read: ServerRead) -> Result<(ServerAnswer, Freshness), ReadError> {
        match self.inner.read_in_batch(&read).await? {
            Some(response) => Ok(response),
            None => self.inner.read_at_server(&read).await,
        }
    }

    fn freshness(&self) -> Freshness {
        self.inner.freshness()
    }

    async fn order(&self, order: Order) -> Result<OrderReply, OrderError> {
        let body = order.encode().map_err(|error| OrderError::Refused(error.to_string()))?;
        let deadline = Instant::now() + HOLD;
        let request = Request { method: Method::Order, body };
        let is_repeatable = order.is_repeatable();
        let again = |error: &RpcError| error.may_repeat(is_repeatable);
        let result = self.inner.call_server(OLDEST_SUPPORTED, request, deadline, WRITE_WAIT, again).await;
        match result {
            Ok(response) => OrderAnswer::decode(&response)
                .unwrap_or_else(|error| Err(OrderError::Refused(error.to_string()))),
            Err(error) if error.may_repeat(is_repeatable) => Err(NoLeader.into()),
            Err(error) => Err(OrderError::Refused(format!("the server did not respond: {error}"))),
        }
    }

    async fn status(&self) -> ConsensusStatus {
        // Waiting bridges the switch to another server. It is pointless once every known server has failed.
        let has_untried = self.inner.failures.load(Ordering::Relaxed) < self.inner.servers.borrow().len();
        let deadline = Instant::now() + if has_untried { STATUS_WAIT } else { Duration::ZERO };
        let request = Request { method: Method::Status, body: Bytes::new() };
        let result = self.inner.call_server(OLDEST_SUPPORTED, request, deadline, STATUS_WAIT, |_| true).await;
        let received =
            result.and_then(|response| decode::<ConsensusStatus>(&response).map_err(RpcError::from));
        let applied_index = self.inner.replica.load().index();
        match received {
            Ok(status) => {
                ConsensusStatus { state: ConsensusState::Client, applied_index, storage: None, ..status }
            }
            Err(error) => {
                tracing::debug!(%error, "cannot get the Raft status from a server");
                ConsensusStatus {
                    state: ConsensusState::Client,
                    term: 0,
                    leader_address: None,
                    leader_name: None,
                    last_log_index: 0,
                    last_log_term: None,
                    commit_index: 0,
                    applied_index,
                    peers: Vec::new(),
                    storage: None,
                }
            }
        }
    }
}
