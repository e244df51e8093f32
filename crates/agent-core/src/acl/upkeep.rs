//! The background task for ACLs: keeps the permissions for DNS queries up to date.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use corediscover_base::secret::{Secret, SecretHash};
use corediscover_catalog::acl::{ANONYMOUS, Identity, Permissions, SecurityMode};
use corediscover_catalog::state::tables::acl::{AclPolicies, AclQuery, AclRoles, AclTokens};
use corediscover_catalog::state::tables::prepared_queries::PreparedQueries;
use corediscover_catalog::state::{Listed as _, ServerQuery};
use corediscover_catalog::sync::plan_acl;
use corediscover_host::runtime;
use futures_util::future::select_all;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::caller::Denied;
use super::cluster_policy::State;
use super::dns::{Scope, TokenViews};
use super::known::{FilteredViews, ResolvedToken};
use super::resolve::{RESPONSE_TIMEOUT, now};
use super::tokens::TokenKind;
use super::{Acl, Inner};
use crate::cluster::{ProposeError, ReadMode, ServerRead, Topic};

/// The tokens for DNS questions, in order of precedence.
pub(super) const FOR_DNS: [TokenKind; 2] = [TokenKind::Dns, TokenKind::Default];
/// Retry delay when no server is reachable.
const RETRY: Duration = Duration::from_secs(1);

impl Acl {
    /// Writes the built-in policies and tokens if the cluster has none yet. Called when an operator enables
    /// ACLs through this agent (`acl bootstrap`).
    ///
    /// # Errors
    /// If the write fails.
    pub async fn begin(&self) -> Result<(), ProposeError> {
        let Some(acl) = &self.0 else { return Ok(()) };
        // The leader writes the built-ins on its own only if it enforces ACLs, which is not yet the case
        // while the servers are being reconfigured.
        if acl.has_tokens().await != Some(false) {
            return Ok(());
        }
        for command in plan_acl(&acl.replica.snapshot(), None, rand::random(), now()) {
            acl.consensus.propose(command).await?;
        }
        Ok(())
    }

    /// Runs until `stop` is cancelled.
    ///
    /// # Errors
    /// Never.
    pub async fn keep_up(self, stop: CancellationToken) -> anyhow::Result<()> {
        if let Some(acl) = &self.0 {
            tokio::select! {
                () = stop.cancelled() => {}
                never = acl.follow() => never,
                never = acl.refresh_outdated() => never,
            }
        }
        stop.cancelled().await;
        Ok(())
    }
}

impl Inner {
    async fn follow(self: &Arc<Self>) -> ! {
        let mut states = self.state.subscribe();
        loop {
            let state = *states.borrow_and_update();
            tokio::select! {
                biased;
                // The sender lives as long as `self`.
                _ = states.changed() => {}
                never = self.follow_in(state) => never,
            }
        }
    }

    /// Runs until `state` changes.
    async fn follow_in(self: &Arc<Self>, state: State) -> ! {
        let tables = [AclTokens::NAME, AclPolicies::NAME, AclRoles::NAME, PreparedQueries::NAME];
        let mut tables = tables.map(|table| self.replica.watch(Topic::Table(table)));
        let needs_tokens = state.is_known && state.enforced().is_on();
        // Resolve the tokens first, so that a policy change does not briefly hide names that they may read.
        if !(needs_tokens && timeout(RESPONSE_TIMEOUT, self.follow_dns()).await == Ok(true)) {
            self.set_dns_without_server(state);
        }
        if !needs_tokens {
            std::future::pending::<!>().await;
        }
        loop {
            let secrets =
                self.query_tokens().into_iter().map(Secret::from).chain([self.tokens.first_of(&FOR_DNS)]);
            let secrets: Vec<_> = secrets.map(|secret| secret.hash()).collect();
            let mut tokens: Vec<_> =
                secrets.iter().map(|secret| self.replica.watch(Topic::Tokens(secret.group()))).collect();
            let began = now();
            let is_done = self.follow_dns().await;
            self.known.lock().rest();
            let expiry = self.next_expiry(&secrets, began);
            let changed =
                select_all(tables.iter_mut().chain(&mut tokens).map(|watch| Box::pin(watch.changed())));
            tokio::select! {
                _ = changed => {}
                () = sleep(expiry) => {}
                () = self.tokens_changed.notified() => {}
                () = sleep(if is_done { self.settings.token_ttl.max(RETRY) } else { RETRY }) => {}
            }
        }
    }

    /// Gives DNS the permissions that need no server: those cached for its token, otherwise the default policy.
    pub(super) fn set_dns_without_server(&self, state: State) {
        let policy = state.enforced();
        self.dns.set(if !state.is_known {
            Scope::Nothing
        } else if state.mode() != SecurityMode::Off {
            Scope::Readable(self.secured_views_without_server(state))
        } else if policy.is_on() {
            let by_default = || Arc::new(FilteredViews::new(&Permissions::of([], policy.default_policy())));
            let cached = self.cached(&self.tokens.first_of(&FOR_DNS).hash());
            let own = cached.map_or_else(by_default, |known| known.sights.clone());
            Scope::Readable(TokenViews { own, queries: BTreeMap::new() })
        } else {
            Scope::Everything
        });
    }

    /// Builds the views from the rules in the cache. A change of the mode must not interrupt DNS, even if no server
    /// responds at that moment.
    fn secured_views_without_server(&self, state: State) -> TokenViews {
        let policy = state.enforced().default_policy();
        let cached = |secret: &Secret| {
            Some(self.known.lock().get(&secret.hash())?.identity.permissions.with_default(policy))
        };
        let own = cached(&self.tokens.first_of(&FOR_DNS)).unwrap_or_else(|| Permissions::of([], policy));
        let queries = self.query_tokens().into_iter().map(|token| {
            let views = FilteredViews::new(cached(&token.as_str().into()).as_ref().unwrap_or(&own));
            (token, Arc::new(views))
        });
        TokenViews { queries: queries.collect(), own: Arc::new(FilteredViews::new(&own)) }
            .in_mode(state.mode())
    }

    /// Whether the cluster has tokens; `None` if no server responds.
    async fn has_tokens(&self) -> Option<bool> {
        let query = ServerQuery::Acl(AclQuery::Token { accessor_id: ANONYMOUS.to_owned(), now: 0 });
        let read = self.consensus.read(ServerRead::new(query, ReadMode::Stale)).await;
        // A table that was never modified has index 1.
        read.ok().map(|(response, _)| response.index > 1)
    }

    /// The tokens that are stored in prepared queries.
    fn query_tokens(&self) -> BTreeSet<String> {
        let catalog = self.replica.load();
        catalog.table::<PreparedQueries>().tokens().cloned().collect()
    }

    /// The time until the first of these tokens expires, among those that were still valid at `since`.
    fn next_expiry(&self, secrets: &[SecretHash], since: u64) -> Duration {
        let cached = secrets.iter().filter_map(|secret| self.cached(secret));
        let valid = cached.filter(|known| !known.identity.is_expired(since));
        valid.map(|known| known.remaining(now())).min().unwrap_or(Duration::MAX)
    }

    /// Resolves the tokens that DNS uses. Returns false if no server was reachable, or the security mode has changed.
    async fn follow_dns(self: &Arc<Self>) -> bool {
        let mode = self.state().mode();
        let mut is_done = true;
        let own = self.tokens.first_of(&FOR_DNS);
        let queries = self.query_tokens();
        let mut identities = Vec::new();
        let mut found = BTreeMap::new();
        for secret in [own.expose()].into_iter().chain(queries.iter().map(String::as_str)) {
            let token = Secret::from(secret);
            let known = match self.resolve_stored(&token).await {
                Ok(known) => {
                    identities.push((token.hash(), known.identity.clone()));
                    known
                }
                Err(denied) => {
                    is_done &= denied != Denied::NoServer;
                    Arc::new(ResolvedToken::nobody())
                }
            };
            found.insert(secret.to_owned(), known.sights.clone());
        }
        // The permissions contain the default policy of the mode in which they were resolved.
        is_done &= self.state().mode() == mode;
        // If no server responded, keep the previous permissions, which may have been restored from disk.
        if let (true, Some(sights)) = (is_done, found.get(own.expose())) {
            let own = sights.clone();
            found.retain(|token, _| queries.contains(token));
            self.dns.set(Scope::Readable(TokenViews { own, queries: found }.in_mode(mode)));
            self.keep(identities).await;
        }
        is_done
    }

    async fn keep(self: &Arc<Self>, identities: Vec<(SecretHash, Identity)>) {
        let acl = self.clone();
        let kept = runtime::spawn_blocking(move || acl.store.keep_identities(identities)).await;
        if let Ok(Err(error)) = kept {
            tracing::warn!(
                "cannot save the DNS permissions, which are needed after a restart without servers: {error:#}"
            );
        }
    }
}
