//! Selects and resolves tokens for requests between datacenters.

use std::sync::Arc;

use corediscover_base::secret::{Secret, SecretHash};
use corediscover_catalog::acl::{Identity, ResolveToken};
use futures_util::future::BoxFuture;

use super::known::ResolvedToken;
use super::resolve::now;
use super::upkeep::FOR_DNS;
use super::{Acl, Caller, Denied, Inner, TokenKind};

/// The primary datacenter, which holds the global tokens.
pub trait PrimaryDatacenter: Send + Sync {
    /// Returns `None` if the token is unknown, if there is no primary datacenter, or if the request fails or times out.
    fn resolve_token(&self, request: ResolveToken) -> BoxFuture<'_, Option<Identity>>;
}

/// The token with which a request from another datacenter runs. It is never this agent's default token.
pub fn or_anonymous(secret: Secret) -> Secret {
    if secret.is_empty() { Secret::ANONYMOUS.into() } else { secret }
}

impl Acl {
    pub fn set_primary(&self, primary: Box<dyn PrimaryDatacenter>) {
        if let Some(acl) = &self.0 {
            acl.primary.get_or_init(|| primary);
        }
    }

    /// Resolves the token of a request from another datacenter.
    pub async fn remote_caller(&self, secret: Secret) -> Result<Caller, Denied> {
        self.caller(or_anonymous(secret)).await
    }

    /// The token that another datacenter receives for a request with this token.
    pub fn token_to_forward(&self, secret: Secret) -> Secret {
        match &self.0 {
            Some(acl) if secret.is_empty() || acl.security.is_for_watches(&secret) => {
                acl.tokens.of(TokenKind::Default)
            }
            Some(acl) if acl.tokens.is_recovery(&secret) => Secret::default(),
            _ => secret,
        }
    }

    pub fn dns_token(&self) -> Secret {
        self.0.as_ref().map_or_default(|acl| acl.tokens.first_of(&FOR_DNS))
    }

    /// Completes when this agent has a replication token that differs from `known`.
    pub async fn replication_token_other_than(&self, known: &Secret) -> Secret {
        self.token_when(|acl| {
            Some(acl.tokens.of(TokenKind::Replication)).filter(|token| !token.is_empty() && token != known)
        })
        .await
    }

    /// Completes when the token for DNS differs from `known`.
    pub async fn dns_token_other_than(&self, known: &Secret) -> Secret {
        self.token_when(|acl| Some(acl.tokens.first_of(&FOR_DNS)).filter(|token| token != known)).await
    }

    async fn token_when(&self, select: impl Fn(&Inner) -> Option<Secret>) -> Secret {
        let Some(acl) = &self.0 else { return std::future::pending().await };
        let mut replaced = acl.token_replaced.subscribe();
        loop {
            match select(acl) {
                Some(token) => return token,
                // The sender lives as long as `self`.
                None => drop(replaced.changed().await),
            }
        }
    }
}

impl Inner {
    /// Resolves a global token that has no copy here: it is new, or replication has not been set up yet. The result
    /// is not cached, because this datacenter would not notice a revocation.
    pub(super) async fn resolve_in_primary(&self, secret: SecretHash) -> Option<Arc<ResolvedToken>> {
        let primary = self.primary.get()?;
        let default_policy = self.state().enforced().default_policy();
        let request =
            ResolveToken { secret, default_policy, datacenter: self.datacenter.clone(), now: now() };
        let identity = primary.resolve_token(request).await?;
        Some(Arc::new(ResolvedToken::remembered(identity)))
    }
}
