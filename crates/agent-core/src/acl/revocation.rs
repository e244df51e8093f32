//! Tells requests in progress about changes to their token, and keeps the cache of tokens up to date.
//!
//! An acknowledged change to a token, policy or role reaches each kind of request in a different way:
//!
//! - Servers check the token again for writes, and for reads of KV entries, ACL objects and snapshots.
//! - For requests that the agent handles itself, it requests recent changes from the leader, and uses the
//!   cached token after `CATCH_UP_TIMEOUT`.
//! - A blocking query returns when its token gains or loses permissions, and fails with 403 when the token is
//!   deleted or expires. A `monitor` stream ends when its token expires or loses `agent` read.
//! - The machine's own root token is accepted without a server, until the agent notices its deletion.

use std::future::pending;
use std::time::Duration;

use corediscover_catalog::acl::{DownPolicy, SecurityMode};
use corediscover_catalog::state::Listed as _;
use corediscover_catalog::state::tables::acl::{AclRevisions, Authorization, TokenChanged};
use corediscover_host::timers::next_tick;
use tokio::time::{sleep, sleep_until, timeout};

use super::known::ResolvedToken;
use super::resolve::now;
use super::{Acl, Caller, Denied, Inner};
use crate::cluster::{ReadMode, Topic};

/// How long a request that needs no leader waits for the latest ACL changes.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval at which a waiting request checks its token, where no notification can be expected.
const POLL_INTERVAL: Duration = Duration::from_millis(1024);
/// Minimum interval between two searches for outdated cache entries.
const SWEEP_INTERVAL: Duration = Duration::from_millis(256);

impl Acl {
    /// The caller's token, for servers to check. `None` if the servers are too old for that, or if the caller's
    /// permissions do not come from them.
    pub fn authorization(&self, caller: &Caller) -> Option<Authorization> {
        let token = caller.token()?.origin.authorization?;
        self.0.as_ref()?.replica.load().has_acl_revisions().then_some(token)
    }

    /// Whether the caller's token has expired, or may have changed according to the replica.
    pub fn is_outdated(&self, caller: &Caller) -> bool {
        let (Some(acl), Some(token)) = (&self.0, caller.token()) else { return false };
        acl.is_outdated(token) || token.identity.is_expired(now())
    }

    /// Waits until the replica has every acknowledged change to the caller's token. Without a leader it gives up,
    /// because requests that concern only this agent must keep working.
    pub async fn catch_up(&self, caller: &Caller) {
        if let Some(acl) = &self.0
            && self.authorization(caller).is_some()
            && acl.consensus.freshness().known_leader
            && !matches!(timeout(CATCH_UP_TIMEOUT, acl.consensus.barrier(ReadMode::Default)).await, Ok(Ok(_)))
        {
            tracing::debug!("the leader did not respond, so a request is authorized with a cached token");
        }
    }

    /// Resolves the caller again after a server has refused its token.
    pub async fn renew(&self, caller: &Caller, refusal: TokenChanged) -> Result<Caller, Denied> {
        if let (Some(acl), Some(token)) = (&self.0, self.authorization(caller)) {
            acl.fetch(token.secret, refusal.revision).await?;
        }
        self.caller(caller.secret().clone()).await
    }

    /// Completes when the caller has other permissions than before, or its token has stopped working. It also
    /// completes when an audit begins or is cleared, so that the client sends a request that the audit sees.
    pub async fn changed(&self, caller: &Caller) {
        let Some(acl) = &self.0 else { return pending().await };
        let (mut states, mut own_tokens) = (acl.state.subscribe(), acl.token_replaced.subscribe());
        let first_mode = acl.state().mode();
        while first_mode == SecurityMode::Audit || acl.state().mode() != SecurityMode::Audit {
            // Boxed, because thousands of blocking queries may wait here.
            let current = match Box::pin(self.caller(caller.secret().clone())).await {
                Ok(current) if current.permissions() == caller.permissions() => current,
                _ => return,
            };
            let outdated = async {
                match current.token() {
                    Some(token) => Box::pin(acl.until_outdated(token)).await,
                    None => pending().await,
                }
            };
            let forgotten = async {
                match caller.auditor() {
                    Some(auditor) => Box::pin(auditor.forgotten()).await,
                    None => pending().await,
                }
            };
            // The senders live as long as `self`.
            tokio::select! {
                biased;
                () = outdated => {}
                () = forgotten => return,
                _ = states.changed() => {}
                _ = own_tokens.changed() => {}
            }
        }
    }
}

impl Inner {
    /// Completes when a token should be resolved again.
    async fn until_outdated(&self, token: &ResolvedToken) {
        let Some(authorization) = token.origin.authorization else { return pending().await };
        let mut changes = self.replica.watch(Topic::Tokens(authorization.secret.group()));
        if token.is_resolved() && self.is_outdated(token) {
            return;
        }
        let polls = !token.is_resolved()
            || !self.replica.load().has_acl_revisions()
            || self.settings.down_policy == DownPolicy::Deny;
        tokio::select! {
            biased;
            () = changes.changed() => {}
            () = sleep(token.remaining(now())) => {}
            () = sleep_until(next_tick(POLL_INTERVAL)), if polls => {}
        }
    }

    /// Resolves outdated cache entries again, one at a time. An outdated entry is never used, so an idle token
    /// would otherwise be missing from the cache when the servers fail.
    pub(super) async fn refresh_outdated(&self) -> ! {
        let mut revisions = self.replica.watch(Topic::Table(AclRevisions::NAME));
        loop {
            revisions.changed().await;
            while !self.sweep().await {
                sleep(POLL_INTERVAL).await;
            }
            sleep(SWEEP_INTERVAL).await;
        }
    }

    /// Returns false if no server responded.
    async fn sweep(&self) -> bool {
        // A server needs no other machine to resolve a token.
        if self.has_token_table() {
            return true;
        }
        let outdated = self.known.lock().outdated(&self.replica.load());
        for secret in outdated {
            if matches!(self.resolve_hash(secret).await, Err(Denied::NoServer)) {
                return false;
            }
        }
        true
    }
}
