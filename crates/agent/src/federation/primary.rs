//! Serves the ACLs of the primary datacenter to its secondaries.

use std::time::Duration;

use corediscover_agent_core::acl::Denied;
use corediscover_agent_core::federation::Failure;
use corediscover_agent_core::federation::messages::{Outcome, Reply};
use corediscover_agent_core::handle::{AgentHandle, ReadMode, Topic};
use corediscover_base::secret::Secret;
use corediscover_catalog::acl::{Access, ResolveToken, Resource};
use corediscover_catalog::state::Listed as _;
use corediscover_catalog::state::tables::acl::{AclDelta, AclReplication, AclRevisions, AclTokens};
use corediscover_host::runtime::compute;
use tokio::time::Instant;

async fn require_primary(agent: &AgentHandle) -> Result<(), Failure> {
    let own = &agent.identity.datacenter;
    if let Some(primary) = agent.federation.table().primary {
        return Err(Failure::Other(format!(
            "{own} is not a primary, because its primary_datacenter is {primary}"
        )));
    }
    if !agent.acl.is_in_force() {
        return Err(Failure::Other(format!("ACLs are disabled in {own}")));
    }
    // A lagging server would bring back revoked tokens.
    agent.consensus.barrier(ReadMode::Default).await.map(drop).map_err(Failure::other)
}

/// Returns all replicated rows, or only their changes, once the ACL index differs from `known`.
pub(super) async fn export(
    agent: &AgentHandle,
    token: Secret,
    known: u64,
    wait: Duration,
    wants_delta: bool,
) -> Outcome {
    let mut changes = agent.replica.watch(Topic::Table(AclRevisions::NAME));
    let deadline = Instant::now() + wait;
    loop {
        require_primary(agent).await?;
        // The snapshot precedes the check, so that a revoked token receives no later row.
        let catalog = agent.replica.snapshot();
        let caller = agent.acl.remote_caller(token.clone()).await;
        caller.and_then(|caller| caller.check(Resource::Acl, Access::Write)).map_err(
            |denied| match denied {
                Denied::NotFound | Denied::Lacks(_) => Failure::Denied(denied.to_string()),
                _ => Failure::other(denied),
            },
        )?;
        if catalog.acl_index() != known {
            if wants_delta {
                let delta = Box::new(compute(true, || AclDelta::since(&catalog, known)).await);
                return Ok(Reply::AclDelta { index: catalog.acl_index(), delta });
            }
            return Ok(Reply::Acls {
                index: catalog.acl_index(),
                rows: compute(true, || AclReplication::export(&catalog)).await,
            });
        }
        drop(catalog);
        if tokio::time::timeout_at(deadline, changes.changed()).await.is_err() {
            return Ok(Reply::Unchanged);
        }
    }
}

/// Resolves a global token.
pub(super) async fn resolve(agent: &AgentHandle, request: ResolveToken) -> Outcome {
    require_primary(agent).await?;
    let catalog = agent.replica.load();
    let is_global =
        catalog.table::<AclTokens>().with_secret(&request.secret).is_some_and(|token| !token.local);
    Ok(Reply::Identity(catalog.who_is(&request).filter(|_| is_global).map(Box::new)))
}
