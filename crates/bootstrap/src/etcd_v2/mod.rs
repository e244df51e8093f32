//! Claims in etcd through its v2 HTTP API, for the etcd 2 of old CoreOS versions.
//!
//! The API has neither transactions nor leases, so a claim consists of two keys with a TTL. The `machines`
//! key determines which machine holds the claim, and its `createdIndex` orders the claims. The `incarnations`
//! key is written first, because it has no effect on its own. Its value repeats the address, so that readers
//! never combine the keys of two different writers. The certificate is a single key without a TTL, and is
//! only updated with `prevIndex`.

mod http;
mod plain;
mod response;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use async_trait::async_trait;
use corediscover_election::{Certificate, Revision, View};
use corediscover_host::hint::WithHint as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use reqwest::Method;

pub(super) use self::http::Http;
#[cfg(any(test, feature = "testing"))]
pub use self::response::fuzz_event;
pub use self::response::view_of_answer;
use self::response::{COMPARE_FAILED, INDEX_CLEARED, KEY_EXISTS, KEY_NOT_FOUND, ParsedResponse, Tree};
use super::claims::{Changes, ClaimStore, NewClaim};
use super::endpoints::Endpoints;
use super::keys::{Keys, StoredDetails};
use super::tls::Tls;

/// Delay before restarting a watch that the server has closed, as etcd does when its leader changes.
const WATCH_PAUSE: Duration = Duration::from_millis(200);

/// One machine's connection to etcd through the v2 API.
pub struct EtcdV2 {
    http: Arc<Http>,
    endpoints: String,
    keys: Keys,
    ttl: Duration,
    /// Whether this etcd can refresh a TTL without rewriting the value. Updated whenever a watch starts.
    can_refresh: AtomicBool,
    held: Mutex<Option<HeldClaim>>,
}

/// Our claim as it was written.
#[derive(Clone)]
struct HeldClaim {
    machine_key: String,
    address: String,
    details_key: String,
    details: String,
}

/// The condition for a write.
enum Condition<'a> {
    Always,
    Free,
    Index(Revision),
    Value(&'a str),
}

impl EtcdV2 {
    /// Creates the connection, which opens when it is first used. `ttl` is rounded up to whole seconds, as etcd
    /// requires.
    ///
    /// # Errors
    /// If the certificates cannot be used.
    pub fn new(endpoints: &[String], prefix: &str, tls: Option<&Tls>, ttl: Duration) -> Result<Self> {
        let http = Http::new(Arc::new(Endpoints::new(endpoints)), tls, None)?;
        Ok(Self::with_http(Arc::new(http), prefix, ttl))
    }

    pub(super) fn with_http(http: Arc<Http>, prefix: &str, ttl: Duration) -> Self {
        Self {
            endpoints: http.urls().join(", "),
            http,
            keys: Keys::new(prefix),
            ttl,
            can_refresh: AtomicBool::new(false),
            held: Mutex::new(None),
        }
    }

    /// Reads the claims and the certificate; `None` if the v2 API is not served.
    pub(super) async fn snapshot_if_served(&self) -> Result<Option<View>> {
        self.tree().await?.map(|(tree, _)| tree.view(&self.keys)).transpose()
    }

    /// All keys below the prefix, and etcd's index, from a consistent read; `None` if the API is not served.
    async fn tree(&self) -> Result<Option<(Tree, Revision)>> {
        let path = format!("{}?recursive=true&quorum=true", http::path_of(self.keys.prefix()));
        let what = "cannot read the claims";
        let reply = self.http.request(Method::GET, &path, &[]).await.context(what)?;
        let tree = response::tree_of(self.keys.prefix(), reply.status, &reply.body).context(what)?;
        let Some(tree) = tree else { return Ok(None) };
        let index = reply.index.context("etcd's response has no index").context(what)?;
        Ok(Some((tree, index)))
    }

    async fn served_tree(&self) -> Result<(Tree, Revision)> {
        self.tree().await?.with_context(|| format!("etcd at {} does not serve the v2 API", self.endpoints)).hint(
            "use --etcd-api v3: etcd 3.4 and 3.5 only serve v2 when started with --enable-v2, and later versions never do",
        )
    }

    /// Writes a key; `false` if the condition is not met.
    async fn put(&self, key: &str, value: &str, lives: bool, condition: Condition<'_>) -> Result<bool> {
        let ttl = self.ttl_seconds();
        let mut form = vec![("value", value)];
        if lives {
            form.push(("ttl", &ttl));
        }
        let index;
        match condition {
            Condition::Always => {}
            Condition::Free => form.push(("prevExist", "false")),
            Condition::Index(revision) => {
                index = revision.to_string();
                form.push(("prevIndex", &index));
            }
            Condition::Value(value) => form.push(("prevValue", value)),
        }
        self.write(Method::PUT, key, &form).await
    }

    /// Resets the key's TTL if the key still has our value.
    async fn refresh(&self, key: &str, value: &str) -> Result<bool> {
        if !self.can_refresh.load(Ordering::Relaxed) {
            return self.put(key, value, true, Condition::Value(value)).await;
        }
        let ttl = self.ttl_seconds();
        let form = [("refresh", "true"), ("ttl", &*ttl), ("prevExist", "true"), ("prevValue", value)];
        self.write(Method::PUT, key, &form).await
    }

    /// Removes the key if it still has our value.
    async fn remove(&self, key: &str, value: &str) -> Result<bool> {
        self.write(Method::DELETE, key, &[("prevValue", value)]).await
    }

    async fn write(&self, method: Method, key: &str, form: &[(&str, &str)]) -> Result<bool> {
        let what = || format!("cannot write {key}");
        let mut path = http::path_of(key);
        // etcd only reads form fields from the body of a PUT.
        let in_body = method == Method::PUT;
        if !in_body {
            path = format!("{path}?{}", http::encoded(form));
        }
        let body = if in_body { form } else { &[] };
        let reply = self.http.request(method, &path, body).await.with_context(what)?;
        match response::read(reply.status, &reply.body).with_context(what)? {
            ParsedResponse::Done(_) => Ok(true),
            ParsedResponse::Refused(fault)
                if [KEY_NOT_FOUND, COMPARE_FAILED, KEY_EXISTS].contains(&fault.code) =>
            {
                Ok(false)
            }
            ParsedResponse::Refused(fault) => Err(fault.error(key).context(what())),
            ParsedResponse::Foreign | ParsedResponse::Empty => {
                Err(anyhow!("cannot parse etcd's response (status {})", reply.status).context(what()))
            }
        }
    }

    fn ttl_seconds(&self) -> String {
        self.ttl.as_millis().div_ceil(1000).max(1).to_string()
    }

    /// Removes each key of the claim, unless another writer has changed its value.
    async fn take_back(&self, held: &HeldClaim) -> Result<()> {
        self.remove(&held.machine_key, &held.address).await?;
        self.remove(&held.details_key, &held.details).await?;
        Ok(())
    }
}

#[async_trait]
impl ClaimStore for EtcdV2 {
    fn describe(&self) -> String {
        format!("etcd at {} (v2 API)", self.endpoints)
    }

    fn ttl(&self) -> Duration {
        self.ttl
    }

    async fn snapshot(&self) -> Result<View> {
        self.served_tree().await?.0.view(&self.keys)
    }

    async fn watch(&self) -> Result<Box<dyn Changes>> {
        let can_refresh = self.http.version().await?.is_some_and(|version| version.can_refresh());
        self.can_refresh.store(can_refresh, Ordering::Relaxed);
        let (_, index) = self.served_tree().await?;
        Ok(Box::new(V2Changes {
            http: Arc::clone(&self.http),
            path: format!("{}?wait=true&recursive=true", http::path_of(self.keys.prefix())),
            seen: index,
            waiting: None,
        }))
    }

    async fn write_claim(&self, claim: NewClaim<'_>) -> Result<bool> {
        let NewClaim { machine_id, address, details, replaces } = claim;
        let stored = StoredDetails { details: details.clone(), address: Some(address.to_owned()) };
        let ours = HeldClaim {
            machine_key: self.keys.machine(machine_id),
            address: address.to_owned(),
            details_key: self.keys.incarnation(machine_id),
            details: serde_json::to_string(&stored).context("cannot encode the claim")?,
        };
        let (tree, _) = self.served_tree().await?;
        tree.refuse_directory(&ours.machine_key)?;
        tree.refuse_directory(&ours.details_key)?;
        let machine = tree.value_at(&ours.machine_key);
        let other_half = tree.value_at(&ours.details_key);
        let there = machine.map(|machine| other_half.map(|half| response::claim_revision(machine, half)));
        if there != replaces.map(Some) {
            return Ok(false);
        }
        let condition = other_half.map_or(Condition::Free, |half| Condition::Index(half.modified));
        if !self.put(&ours.details_key, &ours.details, true, condition).await? {
            return Ok(false);
        }
        let mut won = match machine {
            None => self.put(&ours.machine_key, address, true, Condition::Free).await?,
            Some(machine) if machine.value == address.as_bytes() => {
                self.refresh(&ours.machine_key, address).await?
            }
            Some(machine) => {
                self.put(&ours.machine_key, address, true, Condition::Index(machine.modified)).await?
            }
        };
        if won {
            // Another machine with the same id may have written its keys between our two writes.
            let (tree, _) = self.served_tree().await?;
            let half = tree.value_at(&ours.details_key);
            won = half.is_some_and(|half| half.value == ours.details.as_bytes());
        }
        if won {
            *self.held.lock() = Some(ours);
        } else {
            self.take_back(&ours).await?;
        }
        Ok(won)
    }

    async fn renew(&self) -> Result<bool> {
        let Some(held) = self.held.lock().clone() else { return Ok(false) };
        let renewed = self.refresh(&held.machine_key, &held.address).await?
            && self.refresh(&held.details_key, &held.details).await?;
        if !renewed {
            *self.held.lock() = None;
            self.take_back(&held).await?;
        }
        Ok(renewed)
    }

    async fn write_certificate(&self, certificate: &Certificate, replaces: Option<Revision>) -> Result<bool> {
        let value = serde_json::to_string(certificate).context("cannot encode the bootstrap certificate")?;
        self.put(&self.keys.cluster(), &value, false, replaces.map_or(Condition::Free, Condition::Index))
            .await
    }

    async fn release(&self) -> Result<()> {
        let held = self.held.lock().take();
        match held {
            Some(held) => self.take_back(&held).await.context("cannot release the claim"),
            None => Ok(()),
        }
    }
}

/// A repeated long poll for the next event.
struct V2Changes {
    http: Arc<Http>,
    path: String,
    /// The index of the last event received.
    seen: Revision,
    /// The pending request. It is kept when the caller drops its future, so that the connection is reused.
    waiting: Option<BoxFuture<'static, Result<http::Reply, http::NoResponse>>>,
}

#[async_trait]
impl Changes for V2Changes {
    async fn next(&mut self) -> Result<()> {
        loop {
            let waiting = self.waiting.get_or_insert_with(|| {
                let (http, path) =
                    (Arc::clone(&self.http), format!("{}&waitIndex={}", self.path, self.seen + 1));
                Box::pin(async move { http.wait(&path).await })
            });
            let reply = waiting.await;
            self.waiting = None;
            let reply = reply.context("the watch failed")?;
            match response::read(reply.status, &reply.body).context("the watch failed")? {
                ParsedResponse::Done(event) => {
                    self.seen = self.seen.max(event.node.modified);
                    if event.is_news() {
                        return Ok(());
                    }
                }
                // etcd has discarded older events. The caller now rereads all keys, which covers every change
                // up to this index.
                ParsedResponse::Refused(fault) if fault.code == INDEX_CLEARED => {
                    self.seen = reply.index.unwrap_or(fault.index);
                    return Ok(());
                }
                ParsedResponse::Refused(fault) => {
                    return Err(fault.error(&self.path).context("the watch failed"));
                }
                ParsedResponse::Empty => tokio::time::sleep(WATCH_PAUSE).await,
                ParsedResponse::Foreign => {
                    bail!("the watch failed: cannot parse etcd's response (status {})", reply.status)
                }
            }
        }
    }
}
