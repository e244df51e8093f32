//! Finds out whose a token is: from what is known, or from a server.

use std::sync::Arc;
use std::time::Duration;

use corediscover_host::platform::{HostPlatform, Platform as _};
use corediscover_model::acl::{
    Access, DefaultPolicy, DownPolicy, Identity, Kind, Permissions, Rules, Secret, SecretHash, WhoIs,
};
use corediscover_model::catalog::ServerQuery;
use corediscover_model::catalog::tables::acl::{AclPolicies, AclRoles, AclTokens};
use tokio::time::timeout;

use super::Inner;
use super::caller::{Caller, Denied};
use super::known::Known;
use super::tokens::TokenKind;
use crate::handle::{NoLeader, ReadMode, ServerRead};

/// How long a request waits for a server where an earlier answer can do.
pub(super) const ANSWER_WAIT: Duration = Duration::from_millis(500);

impl Inner {
    /// Who the agent is with its token for this purpose, or with its default token.
    pub(super) async fn own(&self, kind: TokenKind) -> Result<Caller, Denied> {
        let secret = self.tokens.first_of(&[kind, TokenKind::Default]);
        Ok(Caller::new(Secret::default(), self.resolve(&secret).await?))
    }

    /// Whose a token is. An empty one stands for the anonymous token.
    pub(super) async fn resolve(&self, secret: &Secret) -> Result<Arc<Known>, Denied> {
        if self.tokens.is_recovery(secret) {
            return Ok(Arc::new(Known::remembered(self.recovery())));
        }
        let hash = secret.hash();
        let revision = self.revision();
        let Some(known) = self.cached(&hash) else {
            return match self.ask(hash).await {
                Ok(found) => self.take(hash, found, revision, None),
                Err(NoLeader) if self.settings.down_policy == DownPolicy::Allow => {
                    Ok(Arc::new(Known::remembered(Identity {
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
        let others_ask = || lasts && !known.is_outdated(revision) && !known.begin_question();
        if known.is_fresh(revision, self.settings.token_ttl) || others_ask() {
            return known.valid(now());
        }
        match timeout(ANSWER_WAIT, self.ask(hash)).await {
            Ok(Ok(found)) => self.take(hash, found, revision, Some(&known)),
            _ if self.is_revoked(&hash) => Err(Denied::NotFound),
            _ if lasts => known.valid(now()),
            _ => Err(Denied::NoServer),
        }
    }

    /// The cached identity of a token, unless the default policy has changed since it was resolved.
    pub(super) fn cached(&self, secret: &SecretHash) -> Option<Arc<Known>> {
        let policy = self.state().enforced().default_policy();
        self.known.lock().get(secret).filter(|known| known.identity.permissions.is_under(policy))
    }

    /// Whether this agent is a server whose own copy has tokens, and not this one any more: that needs no leader to count.
    fn is_revoked(&self, secret: &SecretHash) -> bool {
        let catalog = self.replica.load();
        // The index of a table that was never changed is 1.
        catalog.table_index::<AclTokens>() > 1 && catalog.table::<AclTokens>().with_secret(secret).is_none()
    }

    /// Keeps what a server has answered.
    fn take(
        &self,
        secret: SecretHash,
        found: Option<Identity>,
        revision: u64,
        before: Option<&Known>,
    ) -> Result<Arc<Known>, Denied> {
        let mut cache = self.known.lock();
        let Some(identity) = found else {
            cache.remove(&secret);
            return Err(Denied::NotFound);
        };
        let known = Arc::new(Known::answered(identity, revision, before));
        cache.insert(secret, known.clone());
        Ok(known)
    }

    /// Asks a server, which is this agent if it is one.
    async fn ask(&self, secret: SecretHash) -> Result<Option<Identity>, NoLeader> {
        let question = WhoIs {
            secret,
            default_policy: self.state().enforced().default_policy(),
            datacenter: self.datacenter.clone(),
            now: now(),
        };
        // A server may not have heard yet of a token that was just created, so one that is missing is looked for again.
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

    /// Rises with every change of a token, policy or role on a server. Other agents do not have them, and it stays the same.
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

/// Nanoseconds since 1970.
pub(super) fn now() -> u64 {
    HostPlatform.wall_nanoseconds()
}
