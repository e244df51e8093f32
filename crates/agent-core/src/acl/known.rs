//! The agent's cache of resolved tokens and their filtered views of the catalog.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use corediscover_base::names::ClusterId;
use corediscover_base::secret::SecretHash;
use corediscover_catalog::acl::{Identity, Permissions};
use corediscover_catalog::state::tables::acl::Authorization;
use corediscover_catalog::state::{Catalog, Extent, Visible};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::caller::Denied;
use super::readable::Stamps;
use crate::cluster::Replica;

/// Maximum number of tokens in one cache generation. The cache has two generations.
const TOKENS_MAX: usize = 4096;
/// Minimum interval between two server queries for the same token while a cached result is usable.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// A token that existed when it was resolved.
pub(super) struct ResolvedToken {
    pub(super) identity: Identity,
    pub(super) sights: Arc<FilteredViews>,
    pub(super) origin: Origin,
    /// When the last refresh was started.
    last_request: Mutex<Option<Instant>>,
    /// Held while the outdated entry is replaced, so that concurrent requests share one query.
    pub(super) replacing: tokio::sync::Mutex<()>,
}

/// The source of an identity. The default value is that of an identity that needs no server.
#[derive(Clone, Default)]
pub(super) struct Origin {
    pub(super) authorization: Option<Authorization>,
    /// When a server resolved the token, and the epoch at that time.
    received: Option<(Instant, Epoch)>,
    /// The index at which this agent last saw the token's permissions change; 0 if it never did.
    pub(super) changed_at: u64,
}

/// A period in which token revisions are comparable. Its end outdates every cached token.
#[derive(Clone)]
pub(super) struct Epoch {
    /// A recovered cluster may use indexes again.
    cluster: Option<ClusterId>,
    /// The index of the ACL tables while the cluster has no revisions. It is constant on clients.
    tables: Option<u64>,
}

impl Epoch {
    pub(super) fn of(catalog: &Catalog) -> Self {
        Self { cluster: catalog.cluster().cloned(), tables: Self::tables(catalog) }
    }

    fn tables(catalog: &Catalog) -> Option<u64> {
        (!catalog.has_acl_revisions()).then(|| catalog.acl_index())
    }

    fn includes(&self, catalog: &Catalog) -> bool {
        self.cluster.as_ref() == catalog.cluster() && self.tables == Self::tables(catalog)
    }
}

impl ResolvedToken {
    /// Creates an entry from a server's response. Reuses the filtered catalog of `before` if the permissions
    /// are the same. `applied` is the index of the replica.
    pub(super) fn answered(
        identity: Identity,
        token: Authorization,
        epoch: Epoch,
        applied: u64,
        before: Option<&Self>,
    ) -> Self {
        let latest = applied.max(token.index);
        let mut known = Self::remembered(identity);
        let changed_at = match before {
            Some(before) if before.identity.permissions == known.identity.permissions => {
                known.sights = before.sights.clone();
                before.origin.changed_at.min(latest)
            }
            Some(_) => latest,
            None => 0,
        };
        known.origin =
            Origin { authorization: Some(token), received: Some((Instant::now(), epoch)), changed_at };
        known
    }

    /// Creates an entry for an identity that needs no server, and that servers therefore do not check.
    pub(super) fn remembered(identity: Identity) -> Self {
        let sights = Arc::new(FilteredViews::new(&identity.permissions));
        Self {
            identity,
            sights,
            origin: Origin::default(),
            last_request: Mutex::default(),
            replacing: tokio::sync::Mutex::default(),
        }
    }

    /// Creates an entry that applies only while no server is reachable, such as one that was restored from disk.
    pub(super) fn unconfirmed(secret: SecretHash, identity: Identity) -> Self {
        let origin = Origin { authorization: Some(Authorization { secret, index: 0 }), ..Origin::default() };
        Self { origin, ..Self::remembered(identity) }
    }

    /// The same token with [`Permissions::with_discovery`].
    pub(super) fn with_discovery(&self) -> Self {
        let sights = self.sights.with_discovery();
        Self {
            identity: Identity { permissions: sights.may.clone(), ..self.identity.clone() },
            sights,
            origin: self.origin.clone(),
            last_request: Mutex::default(),
            replacing: tokio::sync::Mutex::default(),
        }
    }

    /// An identity with no permissions.
    pub(super) fn nobody() -> Self {
        Self::remembered(Identity {
            accessor_id: String::new(),
            description: String::new(),
            permissions: Permissions::none(),
            expires_at: None,
        })
    }

    /// Whether a server has resolved the token since this agent started.
    pub(super) fn is_resolved(&self) -> bool {
        self.origin.received.is_some()
    }

    /// Whether a server has resolved the token within the last `ttl`.
    pub(super) fn is_fresh(&self, ttl: Duration) -> bool {
        self.origin.received.as_ref().is_some_and(|(at, _)| at.elapsed() < ttl)
    }

    /// Whether the token, or a policy or role, may have changed since a server resolved the token.
    pub(super) fn is_outdated(&self, catalog: &Catalog) -> bool {
        let (Some(token), Some((_, epoch))) = (&self.origin.authorization, &self.origin.received) else {
            return false;
        };
        !epoch.includes(catalog) || catalog.token_revision(&token.secret) > token.index
    }

    /// The time until the token expires. `now` is in nanoseconds since the Unix epoch.
    pub(super) fn remaining(&self, now: u64) -> Duration {
        self.identity.expires_at.map_or(Duration::MAX, |end| Duration::from_nanos(end.saturating_sub(now)))
    }

    /// Returns whether the caller should refresh the entry, and records the attempt. Returns false if another
    /// request started a refresh within the last [`REFRESH_INTERVAL`].
    pub(super) fn begin_refresh(&self) -> bool {
        let mut last_request = self.last_request.lock();
        let is_due = last_request.is_none_or(|at| at.elapsed() >= REFRESH_INTERVAL);
        if is_due {
            *last_request = Some(Instant::now());
        }
        is_due
    }

    /// Returns `self` unless the token has expired. `now` is in nanoseconds since the Unix epoch.
    pub(super) fn valid(self: Arc<Self>, now: u64) -> Result<Arc<Self>, Denied> {
        if self.identity.is_expired(now) { Err(Denied::NotFound) } else { Ok(self) }
    }
}

/// The state for filtering the catalog by a set of permissions.
pub(super) struct FilteredViews {
    may: Permissions,
    /// For HTTP requests.
    pub(super) stamps: Stamps,
    /// For the few tokens that DNS uses: a view of the whole catalog, updated incrementally on each access.
    seen: Mutex<Option<Visible>>,
    is_used: AtomicBool,
    with_discovery: OnceLock<Arc<Self>>,
}

impl FilteredViews {
    pub(super) fn new(may: &Permissions) -> Self {
        Self {
            may: may.clone(),
            stamps: Stamps::default(),
            seen: Mutex::default(),
            is_used: AtomicBool::new(false),
            with_discovery: OnceLock::new(),
        }
    }

    /// The views for [`Permissions::with_discovery`].
    pub(super) fn with_discovery(&self) -> Arc<Self> {
        self.with_discovery.get_or_init(|| Arc::new(Self::new(&self.may.with_discovery()))).clone()
    }

    pub(super) fn discovers_everything(&self) -> bool {
        self.may.discovers_everything()
    }

    /// Returns the current catalog and its visible part.
    pub(super) fn look(&self, replica: &Replica) -> Visible {
        self.is_used.store(true, Ordering::Relaxed);
        let extent = Extent::ReadableNodes;
        let mut seen = self.seen.lock();
        // Take the snapshot under the lock, so that the view never moves back to an earlier state.
        let whole = replica.snapshot();
        let visible = seen.get_or_insert_with(|| Visible::new(whole.clone(), &self.may, extent));
        visible.go_on(whole, &self.may, extent);
        visible.clone()
    }

    /// Whether both views have the same permissions.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        self.may == other.may
    }

    /// Drops the view if it was not used since the last call, to free the old catalog snapshot.
    fn rest(&self) {
        if let Some(views) = self.with_discovery.get() {
            views.rest();
        }
        if !self.is_used.swap(false, Ordering::Relaxed) {
            *self.seen.lock() = None;
        }
    }
}

/// Recently used tokens. Only existing tokens are cached, so guessed tokens cannot evict entries.
#[derive(Default)]
pub(super) struct Cache {
    young: HashMap<SecretHash, Arc<ResolvedToken>>,
    old: HashMap<SecretHash, Arc<ResolvedToken>>,
}

impl Cache {
    pub(super) fn get(&mut self, secret: &SecretHash) -> Option<Arc<ResolvedToken>> {
        if let Some(known) = self.young.get(secret) {
            return Some(known.clone());
        }
        let known = self.old.remove(secret)?;
        self.insert(*secret, known.clone());
        Some(known)
    }

    pub(super) fn insert(&mut self, secret: SecretHash, known: Arc<ResolvedToken>) {
        if self.young.len() >= TOKENS_MAX && !self.young.contains_key(&secret) {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(secret, known);
    }

    pub(super) fn remove(&mut self, secret: &SecretHash) {
        self.young.remove(secret);
        self.old.remove(secret);
    }

    /// The tokens that may have changed since they were resolved.
    pub(super) fn outdated(&self, catalog: &Catalog) -> Vec<SecretHash> {
        let entries = self.young.iter().chain(&self.old);
        entries.filter(|(_, known)| known.is_outdated(catalog)).map(|(secret, _)| *secret).collect()
    }

    /// See [`FilteredViews::rest`].
    pub(super) fn rest(&self) {
        self.young.values().chain(self.old.values()).for_each(|known| known.sights.rest());
    }
}
