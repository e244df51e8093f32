//! Resolves the tokens of alias checks, so that an alias does not quote a check that its token may not read.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::acl::{Acl, Caller, Denied};
use corediscover_base::secret::Secret;
use corediscover_catalog::acl::{Access, Permissions, Resource};
use corediscover_catalog::state::Check;
use corediscover_host::tasks::Spawner;
use corediscover_host::timers::ticks;

use super::Shared;
use super::permitted::caller_of;
use super::state::{Source, State};

/// Interval at which the tokens are resolved again.
const INTERVAL: Duration = Duration::from_millis(1024);

/// The tokens of the aliases of local services. They are resolved ahead of time, because these aliases are
/// evaluated under a lock and cannot wait for a server.
#[derive(Default)]
pub(super) struct AliasTokens {
    acl: Acl,
    /// The valid tokens by check id; `None` while ACLs are not enforced.
    resolved: Option<BTreeMap<String, ResolvedToken>>,
}

#[derive(PartialEq)]
struct ResolvedToken {
    token: (Secret, Source),
    permissions: Permissions,
}

impl fmt::Debug for AliasTokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AliasTokens").finish_non_exhaustive()
    }
}

impl State {
    /// Whether the alias check with this id may show the name and output of `check`.
    pub(super) fn may_quote(&self, alias_id: &str, check: &Check) -> bool {
        let Some(resolved) = &self.alias_tokens.resolved else { return true };
        let owner = if check.is_node_level() {
            Resource::Node(&check.node)
        } else {
            Resource::Service(&check.service_name)
        };
        resolved.get(alias_id).is_some_and(|resolved| {
            // The alias may have been registered again with another token.
            self.token_of_check(alias_id).as_ref() == Some(&resolved.token)
                && resolved.permissions.allows(owner, Access::Read)
        })
    }
}

/// Starts the task that keeps [`AliasTokens`] up to date.
pub(super) fn start(shared: Arc<Shared>, acl: Acl, spawner: &Spawner) {
    shared.state.lock().alias_tokens.acl = acl.clone();
    shared.set_alias_tokens(acl.is_in_force().then(BTreeMap::new));
    let stop = spawner.stop_token();
    spawner.start("alias tokens", async move {
        stop.run_until_cancelled(refresh(&shared, &acl)).await;
        Ok(())
    });
}

async fn refresh(shared: &Shared, acl: &Acl) {
    let mut timer = ticks(INTERVAL);
    loop {
        let resolved = if acl.is_in_force() { Some(resolve(shared, acl).await) } else { None };
        shared.set_alias_tokens(resolved);
        timer.tick().await;
    }
}

async fn resolve(shared: &Shared, acl: &Acl) -> BTreeMap<String, ResolvedToken> {
    let tokens: Vec<_> = {
        let state = shared.state.lock();
        state.aliases.keys().filter_map(|id| Some((id.clone(), state.token_of_check(id)?))).collect()
    };
    let mut resolved = BTreeMap::new();
    for (check_id, token) in tokens {
        let caller = caller_of(acl, token.clone()).await.ok();
        if let Some(permissions) = caller.as_ref().and_then(Caller::permissions).cloned() {
            resolved.insert(check_id, ResolvedToken { token, permissions });
        }
    }
    resolved
}

impl Shared {
    fn set_alias_tokens(&self, resolved: Option<BTreeMap<String, ResolvedToken>>) {
        let mut state = self.state.lock();
        if state.alias_tokens.resolved != resolved {
            state.alias_tokens.resolved = resolved;
            state.aliases_due = true;
            // Output that has become hidden must leave the catalog without the usual delay.
            state.follow_aliases(Duration::ZERO, self.now());
            self.changed.notify_one();
        }
    }

    /// Resolves the token of a check.
    pub(super) async fn caller_of_check(&self, check_id: &str) -> Result<Caller, Denied> {
        let (acl, token) = {
            let state = self.state.lock();
            (state.alias_tokens.acl.clone(), state.token_of_check(check_id))
        };
        acl.await_cluster_policy().await?;
        caller_of(&acl, token.ok_or(Denied::NotFound)?).await
    }
}
