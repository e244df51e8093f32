//! Claims in etcd through its v3 API: both keys of a claim are written in one transaction, under one lease.
//! Only this module uses the etcd client library.

mod channel;
mod plain;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use async_trait::async_trait;
use corediscover_election::{Certificate, Revision, View};
use corediscover_host::hint::fault;
use corediscover_host::names;
use etcd_client::{
    Certificate as TlsCertificate, Client, Compare, CompareOp, ConnectOptions, Error, GetOptions, Identity,
    KeyValue, PutOptions, TlsOptions, Txn, TxnOp, WatchOptions, WatchStream,
};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::claims::{Changes, ClaimStore, NewClaim};
use super::endpoints::{Endpoints, NO_QUORUM, host};
use super::keys::{Keys, Pair, view_of};
use super::tls::Tls;
use super::user::{User, explained};

/// Timeout of a call to one endpoint. During an election, etcd responds within two of its election timeouts,
/// which are 1 s each by default.
const CALL_DEADLINE: Duration = Duration::from_secs(5);
/// Delay between retries while etcd's members elect a leader.
const ELECTION_PAUSE: Duration = Duration::from_millis(200);
/// Timeout for opening a TCP connection.
const CONNECT_DEADLINE: Duration = Duration::from_secs(3);
/// Interval of keep-alive pings; etcd rejects more than one in 5 s.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// Timeout of a keep-alive ping.
const KEEP_ALIVE_DEADLINE: Duration = Duration::from_secs(5);
/// Timeout per endpoint for diagnosing a failure.
const DIAGNOSIS_DEADLINE: Duration = Duration::from_millis(500);

/// One machine's connection to etcd; reopened after every failure.
pub struct EtcdV3 {
    endpoints: Arc<Endpoints>,
    options: ConnectOptions,
    user: Option<User>,
    keys: Keys,
    ttl: Duration,
    /// The index of the current endpoint and its client. A client with several endpoints would balance calls
    /// across all of them, including dead ones.
    client: Mutex<Option<(usize, Client)>>,
    lease: Mutex<Option<i64>>,
}

/// Why a call failed.
enum Failure {
    /// etcd rejected the call, and any other endpoint would too.
    Refused(String),
    /// The endpoint reported that there is no leader.
    NoLeader,
    /// No connection, or no response.
    Unanswered(String),
}

impl Failure {
    fn of(error: &Error) -> Self {
        let Error::GRpcStatus(status) = error else {
            return match error {
                Error::TransportError(_) | Error::IoError(_) => Self::Unanswered(error.to_string()),
                _ => Self::Refused(error.to_string()),
            };
        };
        let description = status.message();
        if lacks_leader(description) {
            Self::NoLeader
        } else if description.starts_with("etcdserver: ") {
            Self::Refused(description.to_owned())
        } else {
            // The error comes from the client or from a proxy, not from etcd.
            Self::Unanswered(description.to_owned())
        }
    }
}

/// Whether this etcd error message indicates a loss of quorum.
fn lacks_leader(description: &str) -> bool {
    description.contains("etcdserver: no leader") || description.contains("etcdserver: request timed out")
}

impl EtcdV3 {
    /// Creates the connection, which opens when it is first used. `ttl` is rounded up to whole seconds, as etcd
    /// requires.
    pub fn new(endpoints: Vec<String>, prefix: &str, tls: Option<Tls>, ttl: Duration) -> Self {
        Self::with_endpoints(Arc::new(Endpoints::new(&endpoints)), prefix, tls, ttl, None)
    }

    pub(super) fn with_endpoints(
        endpoints: Arc<Endpoints>,
        prefix: &str,
        tls: Option<Tls>,
        ttl: Duration,
        user: Option<User>,
    ) -> Self {
        let mut options = ConnectOptions::new()
            .with_connect_timeout(CONNECT_DEADLINE)
            .with_keep_alive(KEEP_ALIVE_INTERVAL, KEEP_ALIVE_DEADLINE)
            // Otherwise a member without a quorum blocks calls, and a watch on it never delivers an event.
            .with_require_leader(true)
            .with_auto_token_refresh(true);
        if let Some(tls) = tls {
            let mut wanted = TlsOptions::new().ca_certificate(TlsCertificate::from_pem(tls.authority));
            if let Some((certificate, key)) = tls.identity {
                wanted = wanted.identity(Identity::from_pem(certificate, key));
            }
            options = options.with_tls(wanted);
        }
        Self {
            endpoints,
            options,
            user,
            keys: Keys::new(prefix),
            ttl,
            client: Mutex::new(None),
            lease: Mutex::new(None),
        }
    }

    async fn client(&self) -> Result<Client, Error> {
        if let Some((_, client)) = &*self.client.lock() {
            return Ok(client.clone());
        }
        self.endpoints.find().await;
        let position = self.endpoints.preferred();
        let url = &self.endpoints.urls()[position];
        let client = match &self.user {
            None => channel::connect(url, self.options.clone()).await?,
            Some(User { name, password }) => {
                let options = self.options.clone().with_user(name, password);
                match channel::connect(url, options).await {
                    // Lets the same unit files work before authentication is enabled in etcd.
                    Err(error) if error.to_string().contains("authentication is not enabled") => {
                        channel::connect(url, self.options.clone()).await?
                    }
                    connected => connected?,
                }
            }
        };
        *self.client.lock() = Some((position, client.clone()));
        Ok(client)
    }

    /// Drops the connection, so that the next call connects to another endpoint if there is one.
    fn leave(&self) {
        let left = self.client.lock().take().map(|(position, _)| position);
        self.endpoints.leave(left.unwrap_or_else(|| self.endpoints.preferred()));
    }

    /// The client URLs of etcd's members.
    pub(super) async fn member_urls(&self) -> Result<Vec<String>> {
        let found =
            self.call("list etcd's members", |mut client| async move { client.member_list().await }).await?;
        Ok(found.members().iter().flat_map(|member| member.client_urls().to_vec()).collect())
    }

    /// Runs a call on each endpoint in turn until one responds. A write whose outcome is unknown may be
    /// repeated on another endpoint. That is safe for claims and the certificate, whose writes are
    /// conditional. `put_plain` and `delete_plain` are unconditional: they are idempotent, but a repeat can
    /// undo a concurrent write to the same key.
    async fn call<T, F: Future<Output = Result<T, Error>>>(
        &self,
        what: &str,
        run: impl Fn(Client) -> F,
    ) -> Result<T> {
        let end = Instant::now() + CALL_DEADLINE;
        let mut failures = Vec::new();
        let error = loop {
            let attempt = async { run(self.client().await?).await };
            let failure = match tokio::time::timeout(CALL_DEADLINE, attempt).await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(error)) => Failure::of(&error),
                Err(_) => Failure::Unanswered(format!("no response within {CALL_DEADLINE:?}")),
            };
            self.leave();
            if let Failure::Refused(description) = failure {
                let explained = explained(&description, self.user.as_ref(), self.keys.prefix());
                break explained.unwrap_or_else(|| anyhow!(description));
            }
            failures.push(failure);
            if failures.len() < self.endpoints.urls().len() {
                continue;
            }
            if !failures.iter().any(|failure| matches!(failure, Failure::NoLeader)) {
                break self.reason(failures).await;
            }
            if Instant::now() >= end {
                break no_quorum();
            }
            failures.clear();
            tokio::time::sleep(ELECTION_PAUSE).await;
        };
        Err(error.context(format!("cannot {what}")))
    }

    /// The error for a call that no endpoint responded to: the connection error if there is one, otherwise
    /// the last failure.
    async fn reason(&self, failures: Vec<Failure>) -> anyhow::Error {
        if let Some(unreachable) = self.unreachable().await {
            return unreachable;
        }
        let encrypted = self.endpoints.urls().iter().any(|endpoint| endpoint.starts_with("https://"));
        let advice = if encrypted {
            " (etcd and this machine may not accept each other's certificates: check --etcd-ca, --etcd-cert)"
        } else {
            ""
        };
        match failures.into_iter().next_back() {
            Some(Failure::Unanswered(description) | Failure::Refused(description)) => {
                anyhow!("{}: {description}{advice}", self.endpoints.urls().join(", "))
            }
            _ => no_quorum(),
        }
    }

    /// Tests plain TCP connections to all endpoints; returns the reasons if none succeeds.
    async fn unreachable(&self) -> Option<anyhow::Error> {
        let mut reasons = Vec::new();
        for endpoint in self.endpoints.urls() {
            let connecting = names::connect(host(endpoint));
            match tokio::time::timeout(DIAGNOSIS_DEADLINE, connecting).await {
                Ok(Ok(_)) => return None,
                Ok(Err(error)) => reasons.push(format!("{endpoint}: {error}")),
                Err(_) => reasons.push(format!("{endpoint}: no connection within {DIAGNOSIS_DEADLINE:?}")),
            }
        }
        Some(anyhow!(reasons.join(", ")))
    }

    async fn lease(&self) -> Result<i64> {
        if self.renew().await?
            && let Some(lease) = *self.lease.lock()
        {
            return Ok(lease);
        }
        let seconds =
            i64::try_from(self.ttl.as_millis().div_ceil(1000).max(1)).context("the lease is too long")?;
        let granted = self
            .call("get a lease", |mut client| async move { client.lease_grant(seconds, None).await })
            .await?;
        *self.lease.lock() = Some(granted.id());
        Ok(granted.id())
    }

    /// All keys that begin with `below`. `what` names the operation in error messages.
    async fn pairs(&self, what: &str, below: &str) -> Result<Vec<Pair>> {
        let read = |mut client: Client| {
            let below = below.to_owned();
            async move { client.get(below, Some(GetOptions::new().with_prefix())).await }
        };
        let found = self.call(what, read).await?;
        Ok(found.kvs().iter().map(pair_of).collect())
    }

    /// Runs a transaction and returns whether its condition was met.
    async fn transact(&self, what: &str, txn: Txn) -> Result<bool> {
        let run = |mut client: Client| {
            let txn = txn.clone();
            async move { client.txn(txn).await }
        };
        Ok(self.call(what, run).await?.succeeded())
    }
}

fn pair_of(pair: &KeyValue) -> Pair {
    Pair {
        key: String::from_utf8_lossy(pair.key()).into_owned(),
        value: pair.value().to_vec(),
        created: pair.create_revision(),
        modified: pair.mod_revision(),
    }
}

fn no_quorum() -> anyhow::Error {
    fault(
        NO_QUORUM,
        "most etcd members are down or cannot reach each other; run `etcdctl endpoint status --cluster`",
    )
}

/// etcd's error message without Rust type names.
fn plain(error: &Error) -> String {
    match error {
        Error::GRpcStatus(status) if lacks_leader(status.message()) => NO_QUORUM.to_owned(),
        Error::GRpcStatus(status) => status.message().to_owned(),
        error => error.to_string(),
    }
}

#[async_trait]
impl ClaimStore for EtcdV3 {
    fn describe(&self) -> String {
        format!("etcd at {}", self.endpoints.urls().join(", "))
    }

    fn ttl(&self) -> Duration {
        self.ttl
    }

    async fn snapshot(&self) -> Result<View> {
        let pairs = self.pairs("read the claims", &format!("{}/", self.keys.prefix())).await?;
        view_of(self.keys.prefix(), &pairs, |machine, _| machine.modified)
    }

    async fn watch(&self) -> Result<Box<dyn Changes>> {
        let below = format!("{}/", self.keys.prefix());
        let watch = |mut client: Client| {
            let below = below.clone();
            async move {
                let mut stream = client.watch(below, Some(WatchOptions::new().with_prefix())).await?;
                // etcd first confirms the watch; from then on no change is missed.
                let first = stream.message().await?;
                Ok::<_, Error>((first, stream))
            }
        };
        let (first, stream) = self.call("watch the claims", watch).await?;
        let why = match first {
            Some(first) if first.created() && !first.canceled() => return Ok(Box::new(EtcdChanges(stream))),
            Some(first) => first.cancel_reason().to_owned(),
            None => "it closed the watch".to_owned(),
        };
        self.leave();
        let refused = explained(&why, self.user.as_ref(), self.keys.prefix());
        Err(refused
            .unwrap_or_else(|| anyhow!("etcd rejected the request: {why}"))
            .context("cannot watch the claims"))
    }

    async fn write_claim(&self, claim: NewClaim<'_>) -> Result<bool> {
        let NewClaim { machine_id, address, details, replaces } = claim;
        let lease = self.lease().await?;
        let key = self.keys.machine(machine_id);
        let details = serde_json::to_vec(details).context("cannot encode the claim")?;
        let leased = || Some(PutOptions::new().with_lease(lease));
        let txn = Txn::new().when([is_revision(&key, replaces)]).and_then([
            TxnOp::put(key, address, leased()),
            TxnOp::put(self.keys.incarnation(machine_id), details, leased()),
        ]);
        self.transact("write the claim", txn).await
    }

    async fn renew(&self) -> Result<bool> {
        let Some(lease) = *self.lease.lock() else { return Ok(false) };
        // This renews the lease once, and fails if it does not exist.
        let renew = |mut client: Client| async move {
            not_found_is_none(client.lease_keep_alive(lease).await.map(Some))
        };
        let renewed = self.call("renew the lease", renew).await?.is_some();
        if !renewed {
            // A concurrent write may have acquired a new lease in the meantime.
            self.lease.lock().take_if(|held| *held == lease);
        }
        Ok(renewed)
    }

    async fn write_certificate(&self, certificate: &Certificate, replaces: Option<Revision>) -> Result<bool> {
        let key = self.keys.cluster();
        let value = serde_json::to_vec(certificate).context("cannot encode the bootstrap certificate")?;
        let txn = Txn::new().when([is_revision(&key, replaces)]).and_then([TxnOp::put(key, value, None)]);
        self.transact("write the bootstrap certificate", txn).await
    }

    async fn release(&self) -> Result<()> {
        let Some(lease) = self.lease.lock().take() else { return Ok(()) };
        let revoke =
            |mut client: Client| async move { not_found_is_none(client.lease_revoke(lease).await.map(Some)) };
        self.call("release the claim", revoke).await.map(|_| ())
    }
}

/// Condition that the key has this revision; for `None`, that it does not exist.
fn is_revision(key: &str, revision: Option<Revision>) -> Compare {
    match revision {
        None => Compare::create_revision(key, CompareOp::Equal, 0),
        Some(revision) => Compare::mod_revision(key, CompareOp::Equal, revision),
    }
}

fn not_found_is_none<T>(response: Result<Option<T>, Error>) -> Result<Option<T>, Error> {
    match response {
        Err(Error::LeaseKeepAliveError(_)) => Ok(None),
        Err(Error::GRpcStatus(status)) if status.message().contains("requested lease not found") => Ok(None),
        response => response,
    }
}

struct EtcdChanges(WatchStream);

#[async_trait]
impl Changes for EtcdChanges {
    async fn next(&mut self) -> Result<()> {
        match self.0.message().await {
            Ok(Some(news)) if news.canceled() => bail!("etcd canceled the watch: {}", news.cancel_reason()),
            Ok(Some(_)) => Ok(()),
            Ok(None) => bail!("etcd closed the watch"),
            Err(error) => bail!("the watch failed: {}", plain(&error)),
        }
    }
}
