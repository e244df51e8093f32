//! What an agent knows about tokens: whose they are, and what they see of the catalog.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use corediscover_model::acl::{Identity, Permissions, SecretHash};
use corediscover_model::catalog::{Extent, Visible};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::caller::Denied;
use crate::handle::Replica;

/// Most tokens in one generation; two are kept.
const TOKENS_MAX: usize = 4096;
/// Minimum time between two questions to a server about the same token, as long as an earlier answer can be used.
const QUESTION_PAUSE: Duration = Duration::from_secs(5);

/// A token that exists, or did when it was asked for.
pub(super) struct Known {
    pub(super) identity: Identity,
    pub(super) sights: Arc<Sights>,
    /// When a server answered, and the agent's [`super::Inner::revision`] at that time; `None` for an answer from
    /// before a restart, and for identities that need no server.
    answered: Option<(Instant, u64)>,
    /// When a server was last asked again.
    asked: Mutex<Option<Instant>>,
}

impl Known {
    /// A new answer of a server. If the permissions are those of `before`, its filtered catalog is reused.
    pub(super) fn answered(identity: Identity, revision: u64, before: Option<&Self>) -> Self {
        let same = before.filter(|before| before.identity.permissions == identity.permissions);
        let sights =
            same.map_or_else(|| Arc::new(Sights::new(&identity.permissions)), |before| before.sights.clone());
        Self { identity, sights, answered: Some((Instant::now(), revision)), asked: Mutex::default() }
    }

    /// What was known before a restart, or needs no server.
    pub(super) fn remembered(identity: Identity) -> Self {
        let sights = Arc::new(Sights::new(&identity.permissions));
        Self { identity, sights, answered: None, asked: Mutex::default() }
    }

    /// Somebody who may do nothing.
    pub(super) fn nobody() -> Self {
        Self::remembered(Identity {
            accessor_id: String::new(),
            description: String::new(),
            permissions: Permissions::none(),
            expires_at: None,
        })
    }

    /// Whether the answer still counts without a question.
    pub(super) fn is_fresh(&self, revision: u64, ttl: Duration) -> bool {
        !self.is_outdated(revision) && self.answered.is_some_and(|(at, _)| at.elapsed() < ttl)
    }

    /// Whether a token, policy or role has certainly changed since the answer.
    pub(super) fn is_outdated(&self, revision: u64) -> bool {
        self.answered.is_some_and(|(_, then)| then != revision)
    }

    /// Returns whether the caller should ask a server again, and records that it does. False if another request has
    /// done so within the last [`QUESTION_PAUSE`].
    pub(super) fn begin_question(&self) -> bool {
        let mut asked = self.asked.lock();
        let is_due = asked.is_none_or(|at| at.elapsed() >= QUESTION_PAUSE);
        if is_due {
            *asked = Some(Instant::now());
        }
        is_due
    }

    /// This, unless the token has expired. `now` is in nanoseconds since 1970.
    pub(super) fn valid(self: Arc<Self>, now: u64) -> Result<Arc<Self>, Denied> {
        if self.identity.is_expired(now) { Err(Denied::NotFound) } else { Ok(self) }
    }
}

/// What permissions let a token see, kept up to date from one look to the next.
pub(super) struct Sights {
    may: Permissions,
    /// By [`Extent`]: on readable nodes, and on all.
    seen: [Mutex<Option<Visible>>; 2],
    is_used: AtomicBool,
}

impl Sights {
    pub(super) fn new(may: &Permissions) -> Self {
        Self { may: may.clone(), seen: Default::default(), is_used: AtomicBool::new(false) }
    }

    /// The current catalog, and what may be seen of it.
    pub(super) fn look(&self, replica: &Replica, extent: Extent) -> Visible {
        self.is_used.store(true, Ordering::Relaxed);
        let place = match extent {
            Extent::ReadableNodes => &self.seen[0],
            Extent::AllNodes => &self.seen[1],
        };
        let mut seen = place.lock();
        // Read under the lock, so that nobody goes back to an earlier state.
        let whole = replica.snapshot();
        let visible = seen.get_or_insert_with(|| Visible::new(whole.clone(), &self.may, extent));
        visible.go_on(whole, &self.may, extent);
        visible.clone()
    }

    /// Whether both show the same.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        self.may == other.may
    }

    /// Forgets the catalog if nobody has looked since the last call: an old state of it would only hold memory.
    fn rest(&self) {
        if !self.is_used.swap(false, Ordering::Relaxed) {
            self.seen.iter().for_each(|seen| *seen.lock() = None);
        }
    }
}

/// The tokens that were used last. Only existing ones are kept, so guesses push nothing out.
#[derive(Default)]
pub(super) struct Cache {
    young: HashMap<SecretHash, Arc<Known>>,
    old: HashMap<SecretHash, Arc<Known>>,
}

impl Cache {
    pub(super) fn get(&mut self, secret: &SecretHash) -> Option<Arc<Known>> {
        if let Some(known) = self.young.get(secret) {
            return Some(known.clone());
        }
        let known = self.old.remove(secret)?;
        self.insert(*secret, known.clone());
        Some(known)
    }

    pub(super) fn insert(&mut self, secret: SecretHash, known: Arc<Known>) {
        if self.young.len() >= TOKENS_MAX {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(secret, known);
    }

    pub(super) fn remove(&mut self, secret: &SecretHash) {
        self.young.remove(secret);
        self.old.remove(secret);
    }

    /// See [`Sights::rest`].
    pub(super) fn rest(&self) {
        self.young.values().chain(self.old.values()).for_each(|known| known.sights.rest());
    }
}
