//! The part of the catalog that DNS may show. DNS questions carry no token, so the agent's own token decides, and for a
//! prepared query the token stored in it.
//!
//! DNS never waits for a server (I5): [`super::upkeep`] looks up the permissions of these tokens in advance.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use corediscover_model::catalog::{Catalog, Extent, Visible};

use super::known::Sights;
use crate::handle::Replica;

/// What DNS may see.
pub struct DnsSight {
    replica: Arc<Replica>,
    eyes: ArcSwap<Eyes>,
}

struct Eyes {
    /// Rises with every change.
    number: u64,
    scope: Scope,
}

/// How much of the catalog DNS serves.
pub(super) enum Scope {
    /// The cluster's policy is not known yet. DNS answers as it does before the first copy of the catalog has arrived.
    Nothing,
    /// There are no ACLs.
    Everything,
    Readable(OfTokens),
}

/// By whose permissions the answers are found.
pub(super) struct OfTokens {
    pub(super) own: Arc<Sights>,
    /// For prepared queries, by the token in them.
    pub(super) queries: BTreeMap<String, Arc<Sights>>,
}

/// One state of the catalog.
pub struct Seen {
    /// The catalog, and what the agent's token sees of it.
    pub visible: Visible,
    /// What the tokens in prepared queries see of it.
    pub by_token: BTreeMap<String, Arc<Catalog>>,
}

impl Seen {
    /// Everything.
    pub fn all(whole: Arc<Catalog>) -> Self {
        Self { visible: Visible::all(whole), by_token: BTreeMap::new() }
    }
}

impl DnsSight {
    /// Hides nothing until [`DnsSight::set`] is called.
    pub(super) fn new(replica: Arc<Replica>) -> Self {
        Self { replica, eyes: ArcSwap::from_pointee(Eyes { number: 1, scope: Scope::Everything }) }
    }

    /// Differs after a change of permissions, so that caches can detect it.
    pub fn number(&self) -> u64 {
        self.eyes.load().number
    }

    /// The current catalog.
    pub fn look(&self) -> Seen {
        self.restricted().unwrap_or_else(|| Seen::all(self.replica.snapshot()))
    }

    /// The current catalog; `None` if no ACLs restrict it.
    pub fn restricted(&self) -> Option<Seen> {
        let eyes = self.eyes.load();
        let tokens = match &eyes.scope {
            Scope::Nothing => return Some(Seen::all(Arc::default())),
            Scope::Everything => return None,
            Scope::Readable(tokens) => tokens,
        };
        let look = |sights: &Sights| sights.look(&self.replica, Extent::ReadableNodes);
        let queries = tokens.queries.iter();
        Some(Seen {
            visible: look(&tokens.own),
            by_token: queries.map(|(token, sights)| (token.clone(), look(sights).part)).collect(),
        })
    }

    /// Applies these permissions from now on.
    pub(super) fn set(&self, scope: Scope) {
        let eyes = self.eyes.load();
        let is_same = match (&eyes.scope, &scope) {
            (Scope::Readable(before), Scope::Readable(tokens)) => {
                let mut queries = before.queries.iter().zip(&tokens.queries);
                before.own.is_like(&tokens.own)
                    && before.queries.len() == tokens.queries.len()
                    && queries.all(|(one, other)| one.0 == other.0 && one.1.is_like(other.1))
            }
            (Scope::Nothing, Scope::Nothing) | (Scope::Everything, Scope::Everything) => true,
            _ => false,
        };
        if !is_same {
            self.eyes.store(Arc::new(Eyes { number: eyes.number + 1, scope }));
            // Answers that were prepared before count no more.
            self.replica.touch();
        }
    }
}
