//! Filters the catalog for DNS. DNS questions carry no token, so the agent's own token applies, or for a
//! prepared query the token stored in the query.
//!
//! DNS never waits for a server (invariant I5): [`super::upkeep`] looks up the permissions of these tokens in
//! advance.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use corediscover_catalog::acl::SecurityMode;
use corediscover_catalog::state::{Catalog, Visible};

use super::known::FilteredViews;
use crate::cluster::Replica;

/// The ACL-filtered view of the catalog for DNS.
pub struct DnsFilter {
    replica: Arc<Replica>,
    current: ArcSwap<VersionedScope>,
}

struct VersionedScope {
    /// Incremented on every change.
    number: u64,
    scope: Scope,
}

/// How much of the catalog DNS serves.
pub(super) enum Scope {
    /// The cluster's policy is not known yet. DNS answers as it does before the first copy of the catalog has arrived.
    Nothing,
    /// ACLs are disabled.
    Everything,
    Readable(TokenViews),
}

/// The filtered views for the tokens that DNS uses.
pub(super) struct TokenViews {
    pub(super) own: Arc<FilteredViews>,
    /// Views for prepared queries, keyed by the query's token.
    pub(super) queries: BTreeMap<String, Arc<FilteredViews>>,
}

impl TokenViews {
    /// Adds the permissions that the security mode gives to DNS.
    pub(super) fn in_mode(mut self, mode: SecurityMode) -> Self {
        if mode == SecurityMode::On {
            self.own = self.own.with_discovery();
            // If an operator hides names from DNS, a prepared query must not reveal more than its token may read.
            if self.own.discovers_everything() {
                for views in self.queries.values_mut() {
                    *views = views.with_discovery();
                }
            }
        }
        self
    }
}

/// A catalog snapshot with its filtered views.
pub struct DnsView {
    /// The catalog, and the part visible to the agent's token.
    pub visible: Visible,
    /// The part visible to each prepared query token.
    pub by_token: BTreeMap<String, Arc<Catalog>>,
}

impl DnsView {
    /// An unfiltered view.
    pub fn all(whole: Arc<Catalog>) -> Self {
        Self { visible: Visible::all(whole), by_token: BTreeMap::new() }
    }
}

impl DnsFilter {
    /// Hides nothing until [`DnsFilter::set`] is called.
    pub(super) fn new(replica: Arc<Replica>) -> Self {
        Self {
            replica,
            current: ArcSwap::from_pointee(VersionedScope { number: 1, scope: Scope::Everything }),
        }
    }

    /// A version number that changes with the permissions, for cache invalidation.
    pub fn number(&self) -> u64 {
        self.current.load().number
    }

    /// Returns the current catalog as DNS may see it.
    pub fn look(&self) -> DnsView {
        self.restricted().unwrap_or_else(|| DnsView::all(self.replica.snapshot()))
    }

    /// The current filtered catalog; `None` if ACLs are disabled.
    pub fn restricted(&self) -> Option<DnsView> {
        let current = self.current.load();
        let tokens = match &current.scope {
            Scope::Nothing => return Some(DnsView::all(Arc::default())),
            Scope::Everything => return None,
            Scope::Readable(tokens) => tokens,
        };
        let look = |sights: &FilteredViews| sights.look(&self.replica);
        let queries = tokens.queries.iter();
        Some(DnsView {
            visible: look(&tokens.own),
            by_token: queries.map(|(token, sights)| (token.clone(), look(sights).part)).collect(),
        })
    }

    /// Applies these permissions from now on.
    pub(super) fn set(&self, scope: Scope) {
        let current = self.current.load();
        let is_same = match (&current.scope, &scope) {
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
            self.current.store(Arc::new(VersionedScope { number: current.number + 1, scope }));
            // Invalidate the precomputed DNS answers.
            self.replica.touch();
        }
    }
}
