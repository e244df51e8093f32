//! Applies ACLs to the anti-entropy sync. As in Consul, each service and check is authorized with its own
//! token.
//!
//! The node's row and removals need no token, because a cluster member may always maintain its own rows.
//!
//! In a secured cluster, the check at registration is the only one. Services would otherwise keep their last status
//! forever if they were registered before the cluster was secured, or with a machine token that has been replaced.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use corediscover_agent_core::acl::{Acl, Caller, Denied, TokenKind};
use corediscover_base::secret::Secret;
use corediscover_catalog::acl::{Access, Resource, SecurityMode};
use corediscover_catalog::state::{Check, Command};
use parking_lot::Mutex;

use super::Shared;
use super::state::Source;

/// Filters the sync's commands by ACLs.
pub(super) struct SyncAuthorizer {
    shared: Arc<Shared>,
    pub(super) acl: Acl,
    /// The blocked services and checks that were already logged, so that each is logged once and not every
    /// minute.
    logged: Mutex<BTreeSet<String>>,
    /// Set if a command was dropped because no server was reachable to resolve its token.
    is_undecided: AtomicBool,
}

impl SyncAuthorizer {
    pub(super) fn new(shared: Arc<Shared>, acl: Acl) -> Self {
        Self { shared, acl, logged: Mutex::default(), is_undecided: AtomicBool::new(false) }
    }

    /// Fails if the sync must be retried because a token could not be resolved.
    pub(super) fn check_decided(&self) -> Result<(), Denied> {
        if self.is_undecided.load(Ordering::Relaxed) { Err(Denied::NoServer) } else { Ok(()) }
    }

    /// Removes the commands that their tokens do not allow.
    pub(super) async fn permitted(&self, commands: Vec<Command>) -> Vec<Command> {
        self.is_undecided.store(false, Ordering::Relaxed);
        if self.acl.await_cluster_policy().await.is_err() {
            self.is_undecided.store(true, Ordering::Relaxed);
            return Vec::new();
        }
        let is_authorized =
            self.acl.security_mode() != SecurityMode::Off && !self.acl.has_unchecked_registrations();
        if is_authorized || !self.acl.is_in_force() {
            return commands;
        }
        let mut permitted = Vec::new();
        for command in commands {
            let Command::Batch(batch) = command else {
                permitted.extend(self.permit(command).await);
                continue;
            };
            let mut kept = Vec::new();
            for command in batch {
                kept.extend(self.permit(command).await);
            }
            if !kept.is_empty() {
                permitted.push(Command::Batch(kept));
            }
        }
        permitted
    }

    async fn permit(&self, command: Command) -> Option<Command> {
        let Command::Register(mut registration) = command else { return Some(command) };
        if let Some(service) = &registration.service {
            // The service's permission also covers the checks in this registration.
            let token = self.shared.state.lock().token_of_service(&service.id);
            let allowed = self.may(token, Resource::Service(&service.name)).await;
            if !self.log_if_denied(&format!("service {:?}", service.id), allowed) {
                return None;
            }
        } else if !registration.checks.is_empty() {
            let mut kept = Vec::new();
            for check in std::mem::take(&mut registration.checks) {
                if self.permit_check(&check).await {
                    kept.push(check);
                }
            }
            if kept.is_empty() {
                return None;
            }
            registration.checks = kept;
        }
        Some(Command::Register(registration))
    }

    async fn permit_check(&self, check: &Check) -> bool {
        let token = self.shared.state.lock().token_of_check(&check.check_id);
        let Some(token) = token else { return true };
        let resource = if check.is_node_level() {
            Resource::Node(&self.shared.node.node)
        } else {
            Resource::Service(&check.service_name)
        };
        let allowed = self.may(token, resource).await;
        self.log_if_denied(&format!("check {:?}", check.check_id), allowed)
    }

    async fn may(&self, token: (Secret, Source), resource: Resource<'_>) -> Result<(), Denied> {
        caller_of(&self.acl, token).await?.check(resource, Access::Write)
    }

    /// Logs a denial once per item. Returns whether the item is allowed.
    fn log_if_denied(&self, what: &str, allowed: Result<(), Denied>) -> bool {
        let mut logged = self.logged.lock();
        match allowed {
            Ok(()) => {
                logged.remove(what);
                true
            }
            Err(Denied::NoServer) => {
                self.is_undecided.store(true, Ordering::Relaxed);
                false
            }
            Err(denied) => {
                if logged.insert(what.to_owned()) {
                    tracing::warn!(
                        "{what} is not written to the catalog, because its token does not allow it: {denied}"
                    );
                }
                false
            }
        }
    }
}

/// Resolves the token of a service or check. Without a token, the agent's token for that source applies.
pub(super) async fn caller_of(acl: &Acl, (token, source): (Secret, Source)) -> Result<Caller, Denied> {
    if token.is_empty() && source == Source::Configuration {
        acl.own(TokenKind::ConfigFileServiceRegistration).await
    } else {
        match acl.caller(token).await {
            // The registration outlives its token, so an alias check must keep following its target.
            Err(Denied::NotFound) if acl.security_mode() != SecurityMode::Off => {
                acl.own(TokenKind::Default).await
            }
            resolved => resolved,
        }
    }
}
