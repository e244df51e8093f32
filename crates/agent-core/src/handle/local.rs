//! Services and checks that are registered at this agent.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use corediscover_catalog::state::{Check, Service, Status};
use corediscover_catalog::sync::{CheckRegistration, ServiceRegistration};

use super::{LocalChange, LocalChangeError};
use crate::acl::Caller;

/// Why a request was rejected. The messages match Consul's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LocalError {
    /// HTTP status 404.
    #[error("Unknown service ID {0:?}. Ensure that the service ID is passed, not the service name.")]
    UnknownService(String),
    /// HTTP status 404.
    #[error("Unknown check ID {0:?}. Ensure that the check ID is passed, not the check name.")]
    UnknownCheck(String),
    /// HTTP status 404.
    #[error("ServiceID {0:?} does not exist")]
    UnknownServiceOfCheck(String),
    /// HTTP status 500; the check exists, but this agent runs it itself.
    #[error("CheckID {0:?} does not have associated TTL")]
    NotTtl(String),
    /// HTTP status 500; nothing was registered.
    #[error(
        "Scripts are disabled on this agent from remote calls; to enable, configure 'enable_script_checks' to true"
    )]
    ScriptsDisabled,
    /// HTTP status 500; the disk could not be written, and the registration was undone.
    #[error("failed persisting: {0}")]
    Persist(String),
}

/// A request to enable or disable maintenance mode.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Maintenance {
    /// The service's id, or `None` for the whole node.
    pub service_id: Option<String>,
    pub enable: bool,
    /// The reason to show; empty for Consul's default text.
    pub reason: String,
}

/// This agent's services and checks, for the HTTP API.
#[async_trait]
pub trait Local: Send + Sync {
    /// Registered services by id, without the built-in `consul`.
    fn services(&self) -> BTreeMap<String, Arc<Service>>;

    /// Registered checks by id, without the built-in `serfHealth`.
    fn checks(&self) -> BTreeMap<String, Arc<Check>>;

    /// The service with this id.
    fn service(&self, service_id: &str) -> Option<Arc<Service>> {
        self.services().remove(service_id)
    }

    /// The services with exactly this name, sorted by id.
    fn services_named(&self, name: &str) -> Vec<Arc<Service>> {
        self.services().into_values().filter(|service| service.name == name).collect()
    }

    /// The check with this id.
    fn check(&self, check_id: &str) -> Option<Arc<Check>> {
        self.checks().remove(check_id)
    }

    /// The checks of a service, or of the node if `service_id` is empty, sorted by id.
    fn checks_of(&self, service_id: &str) -> Vec<Arc<Check>> {
        self.checks().into_values().filter(|check| check.service_id == service_id).collect()
    }

    /// Whether a change of these services and checks still has to be written to the catalog.
    fn is_sync_pending(&self) -> bool {
        false
    }

    /// Applies a change if `caller` may make it on `node`, which is this agent's node. The methods below check no
    /// permissions, so requests must use this one.
    ///
    /// An implementation that is used concurrently must override this method, and hold one lock during both the check
    /// and the change.
    async fn apply(&self, change: LocalChange, caller: &Caller, node: &str) -> Result<(), LocalChangeError> {
        change.authorize(caller, node, |id| self.service(id), |id| self.check(id))?;
        Ok(match change {
            LocalChange::RegisterService(service) => self.register_service(*service).await,
            LocalChange::DeregisterService(id) => self.deregister_service(&id).await,
            LocalChange::RegisterCheck(check) => self.register_check(*check).await,
            LocalChange::DeregisterCheck(id) => self.deregister_check(&id).await,
            LocalChange::UpdateTtl { check_id, status, output } => {
                self.update_ttl(&check_id, status, &output).await
            }
            LocalChange::Maintain(maintenance) => self.maintain(maintenance).await,
        }?)
    }

    /// Registers or replaces a service with its checks. Returns once the registration is on disk; the catalog
    /// is updated shortly afterwards.
    async fn register_service(&self, registration: ServiceRegistration) -> Result<(), LocalError>;

    /// Removes a service and its checks.
    async fn deregister_service(&self, service_id: &str) -> Result<(), LocalError>;

    /// Registers or replaces a check.
    async fn register_check(&self, registration: CheckRegistration) -> Result<(), LocalError>;

    /// Removes a check.
    async fn deregister_check(&self, check_id: &str) -> Result<(), LocalError>;

    /// Sets the status of a TTL check and restarts its TTL.
    async fn update_ttl(&self, check_id: &str, status: Status, output: &str) -> Result<(), LocalError>;

    /// Enables or disables maintenance mode.
    async fn maintain(&self, maintenance: Maintenance) -> Result<(), LocalError>;
}
