//! Changes that API clients make to this agent's services and checks, and the permission that each one needs.

use std::sync::Arc;

use corediscover_catalog::acl::{Access, Resource};
use corediscover_catalog::state::{Check, Service, Status};
use corediscover_catalog::sync::{CheckRegistration, ServiceRegistration};

use super::{LocalError, Maintenance};
use crate::acl::{Caller, Denied};

/// A change for [`super::Local::apply`].
#[derive(Debug, Clone)]
pub enum LocalChange {
    RegisterService(Box<ServiceRegistration>),
    /// Removes the service with this id.
    DeregisterService(String),
    RegisterCheck(Box<CheckRegistration>),
    /// Removes the check with this id.
    DeregisterCheck(String),
    UpdateTtl {
        check_id: String,
        status: Status,
        output: String,
    },
    Maintain(Maintenance),
}

/// Why a change was not applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LocalChangeError {
    #[error(transparent)]
    Denied(#[from] Denied),
    #[error(transparent)]
    Failed(#[from] LocalError),
}

impl LocalChange {
    /// Checks that `caller` may write every service and check that the change affects. `service` and `check` look up
    /// the registrations of the agent on `node` by id.
    ///
    /// A change to a service or check that does not exist fails, because no rule can allow it.
    pub fn authorize(
        &self,
        caller: &Caller,
        node: &str,
        service: impl Fn(&str) -> Option<Arc<Service>>,
        check: impl Fn(&str) -> Option<Arc<Check>>,
    ) -> Result<(), LocalChangeError> {
        if !caller.is_restricted() {
            return Ok(());
        }
        let write_node = || caller.check(Resource::Node(node), Access::Write);
        let write_stored = |name: &str| caller.check_stored(Resource::Service(name), Access::Write);
        let write_service = |service: Arc<Service>| write_stored(&service.name);
        let write_check = |check: Arc<Check>| {
            if check.is_node_level() { write_node() } else { write_stored(&check.service_name) }
        };
        match self {
            Self::RegisterService(wanted) => {
                caller.check(Resource::Service(&wanted.service.name), Access::Write)?;
                service(&wanted.service.id).map_or(Ok(()), write_service)?;
                wanted
                    .checks
                    .iter()
                    .filter_map(|wanted| check(&wanted.check_id))
                    .try_for_each(write_check)?;
            }
            Self::RegisterCheck(wanted) => {
                let id = &wanted.service_id;
                if id.is_empty() {
                    write_node()?;
                } else {
                    write_service(service(id).ok_or_else(|| LocalError::UnknownServiceOfCheck(id.clone()))?)?;
                }
                check(&wanted.check_id).map_or(Ok(()), write_check)?;
            }
            Self::DeregisterService(id) | Self::Maintain(Maintenance { service_id: Some(id), .. }) => {
                write_service(service(id).ok_or_else(|| LocalError::UnknownService(id.clone()))?)?;
            }
            Self::DeregisterCheck(id) | Self::UpdateTtl { check_id: id, .. } => {
                write_check(check(id).ok_or_else(|| LocalError::UnknownCheck(id.clone()))?)?;
            }
            Self::Maintain(Maintenance { service_id: None, .. }) => write_node()?,
        }
        Ok(())
    }
}
