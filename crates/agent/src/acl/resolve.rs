//! Resolves tokens to identities, from the cache or by querying a server.

use std::sync::Arc;
use std::time::Duration;

use corediscover_host::platform::{HostPlatform, Platform as _};
use corediscover_model::acl::{
    Access, DefaultPolicy, DownPolicy, Identity, Kind, Permissions, ResolveToken, Rules, Secret, SecretHash,
};
use corediscover_model::catalog::ServerQuery;
use corediscover_model::catalog::tables::acl::{AclPolicies, AclRoles, AclTokens};
use tokio::time::timeout;

use super::Inner;
use super::caller::{Caller, Denied};
use super::known::ResolvedToken;
use super::tokens::TokenKind;
use crate::handle::{NoLeader, ReadMode, ServerRead};

/// How long a request waits for a server when a cached result is available as a fallback.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

impl Inner {
    /// Resolves the agent's token of this kind, falling back to its default token.
    pub(super) async fn own(&self, kind: TokenKind) -> Result<Caller, Denied> {
        let secret = self.tokens.first_of(&[kind, TokenKind::Default]);
        Ok(Caller::new(Secret::default(), self.resolve(&secret).await?))
    }

    /// Resolves a token. An empty token is the anonymous token.
    pub(super) async fn resolve(&self, secret: &Secret) -> Result<Arc<ResolvedToken>, Denied> {
        if self.tokens.is_recovery(secret) {
            return Ok(Arc::new(ResolvedToken::remembered(self.recovery())));
        }
        let hash = secret.hash();
        let revision = self.revision();
        let Some(known) = self.cached(&hash) else {
            return match self.ask(hash).await {
                Ok(found) => self.take(hash, found, revision, None),
                Err(NoLeader) if self.settings.down_policy == DownPolicy::Allow => {
                    Ok(Arc::new(ResolvedToken::remembered(Identity {
                        accessor_id: String::new(),
                        description: String::new(),
                        permissions: Permissions::all(),
                        expires_at: None,
                    })))
                }
                Err(NoLeader) => Err(Denied::NoServer),
            };
        };
        let lasts = self.settings.down_policy != DownPolicy::Deny;
        let others_ask = || lasts && !known.is_outdated(revision) && !known.begin_refresh();
        if known.is_fresh(revision, self.settings.token_ttl) || others_ask() {
            return known.valid(now());
        }
        match timeout(RESPONSE_TIMEOUT, self.ask(hash)).await {
            Ok(Ok(found)) => self.take(hash, found, revision, Some(&known)),
            _ if self.is_revoked(&hash) => Err(Denied::NotFound),
            _ if lasts => known.valid(now()),
            _ => Err(Denied::NoServer),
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
        let catalog = self.replica.load();
        // A table that was never modified has index 1.
        catalog.table_index::<AclTokens>() > 1 && catalog.table::<AclTokens>().with_secret(secret).is_none()
    }

    /// Caches a server's response.
    fn take(
        &self,
        secret: SecretHash,
        found: Option<Identity>,
        revision: u64,
        before: Option<&ResolvedToken>,
    ) -> Result<Arc<ResolvedToken>, Denied> {
        let mut cache = self.known.lock();
        let Some(identity) = found else {
            cache.remove(&secret);
            return Err(Denied::NotFound);
        };
        let known = Arc::new(ResolvedToken::answered(identity, revision, before));
        cache.insert(secret, known.clone());
        Ok(known)
    }

    /// Queries a server. If this agent is a server, it queries itself.
    async fn ask(&self, secret: SecretHash) -> Result<Option<Identity>, NoLeader> {
        let question = ResolveToken {
            secret,
            default_policy: self.state().enforced().default_policy(),
            datacenter: self.datacenter.clone(),
            now: now(),
        };
        // A stale read can miss a token that was just created, so retry a miss in the default consistency mode.
        for mode in [ReadMode::Stale, ReadMode::Default] {
            let read = ServerRead::new(ServerQuery::WhoIs(question.clone()), mode);
            match self.consensus.read(read).await {
                Ok((answer, _)) => {
                    if let Some(identity) = answer.rows.into_identity() {
                        return Ok(Some(identity));
                    }
                }
                Err(_) if mode == ReadMode::Stale => return Err(NoLeader),
                Err(_) => {}
            }
        }
        Ok(None)
    }

    /// A number that increases on a server with every change to a token, policy or role. It is constant on
    /// clients, which lack those tables.
    pub(super) fn revision(&self) -> u64 {
        let catalog = self.replica.load();
        let tokens = catalog.table_index::<AclTokens>();
        tokens.max(catalog.table_index::<AclPolicies>()).max(catalog.table_index::<AclRoles>())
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
