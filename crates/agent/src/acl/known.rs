//! The agent's cache of resolved tokens and their filtered views of the catalog.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use corediscover_model::acl::{Identity, Permissions, SecretHash};
use corediscover_model::catalog::{Extent, Visible};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::caller::Denied;
use super::readable::Stamps;
use crate::handle::Replica;

/// Maximum number of tokens in one cache generation. The cache has two generations.
const TOKENS_MAX: usize = 4096;
/// Minimum interval between two server queries for the same token while a cached result is usable.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// A token that existed when it was resolved.
pub(super) struct ResolvedToken {
    pub(super) identity: Identity,
    pub(super) sights: Arc<FilteredViews>,
    /// When a server resolved the token, and the agent's [`super::Inner::revision`] at that time. `None` for
    /// identities restored from disk and for those that need no server.
    answered: Option<(Instant, u64)>,
    /// When the last refresh was started.
    asked: Mutex<Option<Instant>>,
}

impl ResolvedToken {
    /// Creates an entry from a server's response. Reuses the filtered catalog of `before` if the permissions
    /// are the same.
    pub(super) fn answered(identity: Identity, revision: u64, before: Option<&Self>) -> Self {
        let same = before.filter(|before| before.identity.permissions == identity.permissions);
        let sights = same.map_or_else(
            || Arc::new(FilteredViews::new(&identity.permissions)),
            |before| before.sights.clone(),
        );
        Self { identity, sights, answered: Some((Instant::now(), revision)), asked: Mutex::default() }
    }

    /// Creates an entry for an identity that was restored from disk or needs no server.
    pub(super) fn remembered(identity: Identity) -> Self {
        let sights = Arc::new(FilteredViews::new(&identity.permissions));
        Self { identity, sights, answered: None, asked: Mutex::default() }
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

    /// Whether the entry can be used without a refresh.
    pub(super) fn is_fresh(&self, revision: u64, ttl: Duration) -> bool {
        !self.is_outdated(revision) && self.answered.is_some_and(|(at, _)| at.elapsed() < ttl)
    }

    /// Whether a token, policy or role is known to have changed since the token was resolved.
    pub(super) fn is_outdated(&self, revision: u64) -> bool {
        self.answered.is_some_and(|(_, then)| then != revision)
    }

    /// Returns whether the caller should refresh the entry, and records the attempt. Returns false if another
    /// request started a refresh within the last [`REFRESH_INTERVAL`].
    pub(super) fn begin_refresh(&self) -> bool {
        let mut asked = self.asked.lock();
        let is_due = asked.is_none_or(|at| at.elapsed() >= REFRESH_INTERVAL);
        if is_due {
            *asked = Some(Instant::now());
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
}

impl FilteredViews {
    pub(super) fn new(may: &Permissions) -> Self {
        Self {
            may: may.clone(),
            stamps: Stamps::default(),
            seen: Mutex::default(),
            is_used: AtomicBool::new(false),
        }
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
        if self.young.len() >= TOKENS_MAX {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(secret, known);
    }

    pub(super) fn remove(&mut self, secret: &SecretHash) {
        self.young.remove(secret);
        self.old.remove(secret);
    }

    /// See [`FilteredViews::rest`].
    pub(super) fn rest(&self) {
        self.young.values().chain(self.old.values()).for_each(|known| known.sights.rest());
    }
}
