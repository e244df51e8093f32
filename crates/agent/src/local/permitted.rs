//! Which services and checks ACLs let the agent write to the catalog. Each counts with its own token, as in Consul.
//!
//! The row of the node and removals need no token: a member of the cluster may always maintain its own rows.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use corediscover_model::acl::{Access, Resource, Secret};
use corediscover_model::catalog::{Check, Command};
use parking_lot::Mutex;

use super::Shared;
use super::state::Source;
use crate::acl::{Acl, Denied, TokenKind};

/// Decides about the commands of the synchronisation.
pub(super) struct Permits {
    shared: Arc<Shared>,
    acl: Acl,
    /// What the log has already told, so that a blocked service is named once and not every minute.
    told: Mutex<BTreeSet<String>>,
    /// A command was left out because no server could tell what its token allows.
    is_undecided: AtomicBool,
}

impl Permits {
    pub(super) fn new(shared: Arc<Shared>, acl: Acl) -> Self {
        Self { shared, acl, told: Mutex::default(), is_undecided: AtomicBool::new(false) }
    }

    /// Fails if a command has to be tried again because no server could tell what its token allows.
    pub(super) fn check_decided(&self) -> Result<(), Denied> {
        if self.is_undecided.load(Ordering::Relaxed) { Err(Denied::NoServer) } else { Ok(()) }
    }

    /// The commands without what tokens do not allow.
    pub(super) async fn permitted(&self, commands: Vec<Command>) -> Vec<Command> {
        self.is_undecided.store(false, Ordering::Relaxed);
        if self.acl.await_cluster_policy().await.is_err() {
            self.is_undecided.store(true, Ordering::Relaxed);
            return Vec::new();
        }
        if !self.acl.is_in_force() {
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
            // Its checks come with it.
            let token = self.shared.state.lock().token_of_service(&service.id);
            let allowed = self.may(token, Resource::Service(&service.name)).await;
            if !self.tell(&format!("service {:?}", service.id), allowed) {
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
        self.tell(&format!("check {:?}", check.check_id), allowed)
    }

    async fn may(&self, (token, source): (Secret, Source), resource: Resource<'_>) -> Result<(), Denied> {
        let caller = if !token.is_empty() {
            self.acl.caller(token).await?
        } else if source == Source::Configuration {
            self.acl.own(TokenKind::ConfigFileServiceRegistration).await?
        } else {
            self.acl.own(TokenKind::Default).await?
        };
        caller.check(resource, Access::Write)
    }

    /// Tells the log when something is blocked. Returns whether it is allowed.
    fn tell(&self, what: &str, allowed: Result<(), Denied>) -> bool {
        let mut told = self.told.lock();
        match allowed {
            Ok(()) => {
                told.remove(what);
                true
            }
            Err(Denied::NoServer) => {
                self.is_undecided.store(true, Ordering::Relaxed);
                false
            }
            Err(denied) => {
                if told.insert(what.to_owned()) {
                    tracing::warn!(
                        "{what} is not written to the catalog, because its token does not allow it: {denied}"
                    );
                }
                false
            }
        }
    }
}
