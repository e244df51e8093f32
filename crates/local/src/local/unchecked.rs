//! Authorizes the registrations that a new member accepted before it knew the cluster's policy.
//!
//! A secured cluster checks a token when something is registered, and not again when it is synced. Registrations
//! that had no such check must therefore be removed before the first sync.

use std::sync::Arc;

use corediscover_agent_core::acl::{Acl, Denied};
use corediscover_agent_core::handle::{Local as _, LocalError, Replica};
use corediscover_base::secret::Secret;
use corediscover_catalog::acl::{Access, Resource, SecurityMode};

use super::state::Source;
use super::{LocalState, Shared};

/// Removes the services and checks that are not in the catalog and that their tokens do not allow.
pub(super) async fn remove_denied(shared: &Arc<Shared>, acl: &Acl, replica: &Replica) -> anyhow::Result<()> {
    if !acl.has_unchecked_registrations() {
        return Ok(());
    }
    acl.await_cluster_policy().await?;
    if acl.security_mode() == SecurityMode::Off {
        // Under default deny, the sync blocks these registrations until the cluster is secured.
        if !acl.denies_by_default() {
            acl.mark_registrations_checked();
        }
        return Ok(());
    }
    let (local, catalog) = (LocalState { shared: shared.clone() }, replica.snapshot());
    let row = catalog.node(&shared.node.node);
    for (id, service) in local.services() {
        let token = shared.state.lock().token_of_service(&id);
        let is_synced = row
            .and_then(|row| row.services.get(id.as_str()))
            .is_some_and(|synced| synced.name == service.name);
        if !is_synced && is_denied(acl, token.clone(), Resource::Service(&service.name)).await? {
            let remove = move |shared: &Shared| {
                // The service may have been registered with another token while this one was resolved.
                if shared.state.lock().token_of_service(&id) != token {
                    return Ok(());
                }
                log_removal("service", &id, shared.deregister_service(&id))
            };
            local.run_to_completion(remove).await?;
        }
    }
    for (id, check) in local.checks() {
        let token = shared.state.lock().own_token_of_check(&id);
        let Some(token) = token.filter(|_| row.is_none_or(|row| row.checks.get(&id).is_none())) else {
            continue;
        };
        let owner = if check.is_node_level() {
            Resource::Node(&shared.node.node)
        } else {
            Resource::Service(&check.service_name)
        };
        if is_denied(acl, token.clone(), owner).await? {
            let remove = move |shared: &Shared| {
                if shared.state.lock().own_token_of_check(&id) != Some(token) {
                    return Ok(());
                }
                log_removal("check", &id, shared.deregister_check(&id))
            };
            local.run_to_completion(remove).await?;
        }
    }
    acl.mark_registrations_checked();
    Ok(())
}

async fn is_denied(
    acl: &Acl,
    (token, source): (Secret, Source),
    owner: Resource<'_>,
) -> Result<bool, Denied> {
    if source == Source::Configuration {
        return Ok(false);
    }
    match acl.caller(token).await {
        Ok(caller) => Ok(!caller.allows(owner, Access::Write)),
        Err(Denied::NotFound) => Ok(true),
        Err(undecided) => Err(undecided),
    }
}

fn log_removal(kind: &str, id: &str, removed: Result<(), LocalError>) -> Result<(), LocalError> {
    removed.inspect(|()| {
        tracing::warn!(
            "removed the {kind} {id:?}, which was registered without permission before this agent knew that the \
             cluster is secured; register it again with a token"
        );
    })
}
