//! Resolves tokens to identities, from the cache or by querying a server.

use std::sync::Arc;
use std::time::Duration;

use corediscover_base::secret::{Secret, SecretHash};
use corediscover_catalog::acl::{
    Access, DefaultPolicy, DownPolicy, Identity, Kind, Permissions, ResolveToken, Rules,
};
use corediscover_catalog::state::tables::acl::{AclTokens, Authorization};
use corediscover_catalog::state::{ServerAnswer, ServerQuery, ServerRows};
use corediscover_host::platform::{HostPlatform, Platform as _};
use tokio::time::timeout;

use super::Inner;
use super::caller::{Caller, Denied};
use super::known::{Epoch, ResolvedToken};
use super::tokens::TokenKind;
use crate::cluster::{ReadMode, ServerRead};

/// How long a request waits for a server when a cached result is available as a fallback.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

impl Inner {
    /// Resolves the agent's token of this kind, falling back to its default token.
    pub(super) async fn own(&self, kind: TokenKind) -> Result<Caller, Denied> {
        let secret = self.tokens.first_of(&[kind, TokenKind::Default]);
        Ok(Caller::new(Secret::default(), self.resolve_implicit(&secret).await?))
    }

    /// Resolves a token. An empty token is the anonymous token.
    pub(super) async fn resolve(&self, secret: &Secret) -> Result<Arc<ResolvedToken>, Denied> {
        if self.tokens.is_recovery(secret) {
            return Ok(Arc::new(ResolvedToken::remembered(self.recovery())));
        }
        let hash = secret.hash();
        match self.resolve_hash(hash).await {
            Err(Denied::NoServer) if self.down_policy() == DownPolicy::Allow => {
                Ok(Arc::new(ResolvedToken::unconfirmed(
                    hash,
                    Identity {
                        accessor_id: String::new(),
                        description: String::new(),
                        permissions: Permissions::all(),
                        expires_at: None,
                    },
                )))
            }
            Err(Denied::NotFound) => Box::pin(self.resolve_in_primary(hash)).await.ok_or(Denied::NotFound),
            resolved => resolved,
        }
    }

    /// Resolves a token from the cache, unless the entry is outdated or due for a refresh.
    pub(super) async fn resolve_hash(&self, secret: SecretHash) -> Result<Arc<ResolvedToken>, Denied> {
        let Some(known) = self.cached(&secret) else { return self.fetch(secret, 0).await };
        if self.is_outdated(&known) {
            // The token may have been revoked, so the entry is no fallback.
            let turn = timeout(RESPONSE_TIMEOUT, known.replacing.lock()).await;
            match self.cached(&secret) {
                Some(newer) if !self.is_outdated(&newer) => return newer.valid(now()),
                Some(_) => {}
                None => drop(turn),
            }
            return self.fetch(secret, 0).await;
        }
        let lasts = self.settings.down_policy != DownPolicy::Deny;
        if known.is_fresh(self.settings.token_ttl) || (lasts && !known.begin_refresh()) {
            return known.valid(now());
        }
        match timeout(RESPONSE_TIMEOUT, self.fetch(secret, 0)).await.unwrap_or(Err(Denied::NoServer)) {
            Err(Denied::NoServer) if self.is_revoked(&secret) => Err(Denied::NotFound),
            Err(Denied::NoServer) if lasts => known.valid(now()),
            fetched => fetched,
        }
    }

    /// Whether an entry must no longer be used.
    pub(super) fn is_outdated(&self, known: &ResolvedToken) -> bool {
        if known.is_resolved() {
            known.is_outdated(&self.replica.load())
        } else {
            known.origin.authorization.is_some() && self.consensus.freshness().known_leader
        }
    }

    /// The cached identity of a token, unless the default policy has changed since it was resolved.
    pub(super) fn cached(&self, secret: &SecretHash) -> Option<Arc<ResolvedToken>> {
        let policy = self.state().enforced().default_policy();
        self.known.lock().get(secret).filter(|known| known.identity.permissions.is_under(policy))
    }

    /// Whether this agent is a server whose local token table lacks this token. Such a revocation applies
    /// even without a leader.
    fn is_revoked(&self, secret: &SecretHash) -> bool {
        self.has_token_table() && self.replica.load().table::<AclTokens>().with_secret(secret).is_none()
    }

    /// Whether this agent is a server of a cluster with tokens.
    pub(super) fn has_token_table(&self) -> bool {
        // A table that was never modified has index 1.
        self.replica.load().table_index::<AclTokens>() > 1
    }

    /// Resolves a token at a server that has reached `revision` and the replica's revision of the token, and
    /// caches the result.
    pub(super) async fn fetch(
        &self,
        secret: SecretHash,
        revision: u64,
    ) -> Result<Arc<ResolvedToken>, Denied> {
        let epoch = Epoch::of(&self.replica.load());
        let revision = revision.max(self.replica.load().token_revision(&secret));
        let ServerAnswer { index, rows } =
            Box::pin(self.request_identity(secret, revision)).await.ok_or(Denied::NoServer)?;
        let mut cache = self.known.lock();
        let Some(identity) = rows.into_identity() else {
            cache.remove(&secret);
            return Err(Denied::NotFound);
        };
        let (token, applied) = (Authorization { secret, index }, self.replica.load().index());
        let known =
            Arc::new(ResolvedToken::answered(identity, token, epoch, applied, cache.get(&secret).as_deref()));
        cache.insert(secret, known.clone());
        Ok(known)
    }

    /// Queries a server; `None` if none responds. If this agent is a server, it queries itself.
    async fn request_identity(&self, secret: SecretHash, revision: u64) -> Option<ServerAnswer> {
        let request = ResolveToken {
            secret,
            default_policy: self.state().enforced().default_policy(),
            datacenter: self.datacenter.clone(),
            now: now(),
        };
        let read = |mode| self.consensus.read(ServerRead::new(ServerQuery::WhoIs(request.clone()), mode));
        let (stale, _) = read(ReadMode::Stale).await.ok()?;
        if stale.index < revision {
            return read(ReadMode::Default).await.ok().map(|(response, _)| response);
        }
        if matches!(stale.rows, ServerRows::Identity(Some(_))) {
            return Some(stale);
        }
        // A stale read can miss a token that was just created, so ask the leader. A cached token was more likely
        // deleted, and its refusal should not wait for an election.
        let wait = if self.cached(&secret).is_some() { RESPONSE_TIMEOUT } else { Duration::MAX };
        match timeout(wait, read(ReadMode::Default)).await {
            Ok(Ok((response, _))) => Some(response),
            _ => Some(stale),
        }
    }

    /// The permissions of the agent recovery token, which works without servers. As in Consul: write for this agent,
    /// read for all nodes.
    fn recovery(&self) -> Identity {
        let mut rules = Rules::default();
        rules.add_exact(Kind::Agent, &self.node, Access::Write);
        rules.add_prefix(Kind::Node, "", Access::Read);
        Identity {
            accessor_id: format!("agent-recovery:{}", self.node),
            description: "Agent Recovery Token".to_owned(),
            permissions: Permissions::of([&rules], DefaultPolicy::Deny),
            expires_at: None,
        }
    }
}

/// Nanoseconds since the Unix epoch.
pub(super) fn now() -> u64 {
    HostPlatform.wall_nanoseconds()
}
