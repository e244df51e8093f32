//! `/v1/agent/service` and `/v1/agent/check`: registrations at this agent, TTL updates, maintenance mode.

use corediscover_model::acl::{Access, Resource, SecurityMode};
use corediscover_model::api::{agent as rows, decode_check, decode_service};
use corediscover_model::catalog::{Service, Status};
use corediscover_model::sync::CheckRegistration;
use corediscover_model::{limits, reserved};

use super::Api;
use super::error::HttpError;
use super::request::{Request, parse_truth};
use super::response::ApiResponse;
use super::vet::CatalogAuthorizer;
use crate::acl::Denied;
use crate::handle::Maintenance;

/// Permission checks for changes to this agent's local registrations.
struct LocalAuthorizer<'a> {
    api: &'a Api,
    request: &'a Request,
}

impl LocalAuthorizer<'_> {
    fn node(&self) -> Result<(), Denied> {
        self.request.caller.check(Resource::Node(&self.api.agent.identity.node_name), Access::Write)
    }

    fn service(&self, name: &str) -> Result<(), Denied> {
        self.request.caller.check(Resource::Service(name), Access::Write)
    }

    fn stored_service(&self, name: &str) -> Result<(), Denied> {
        self.request.caller.check_stored(Resource::Service(name), Access::Write)
    }

    /// Rejects a caller who may not write the service with this id, if it exists.
    fn present_service(&self, service_id: &str) -> Result<(), Denied> {
        if !self.request.caller.is_restricted() {
            return Ok(());
        }
        self.api.agent.local.service(service_id).map_or(Ok(()), |service| self.stored_service(&service.name))
    }

    /// Like [`LocalAuthorizer::present_service`], for the service or node that owns the check with this id.
    fn present_check(&self, check_id: &str) -> Result<(), Denied> {
        self.present_checks([check_id])
    }

    fn present_checks<'c>(&self, check_ids: impl IntoIterator<Item = &'c str>) -> Result<(), Denied> {
        if !self.request.caller.is_restricted() {
            return Ok(());
        }
        check_ids.into_iter().filter_map(|id| self.api.agent.local.check(id)).try_for_each(|check| {
            if check.is_node_level() { self.node() } else { self.stored_service(&check.service_name) }
        })
    }

    /// Rejects a registration that would take over a reserved id or another owner's check, or that exceeds a
    /// limit.
    fn admit(&self, service: Option<&Service>, checks: &[CheckRegistration]) -> Result<(), HttpError> {
        // The sync does not check tokens in this mode, and a client can delay its body for a long time.
        if !self.request.caller.is_restricted() && self.api.agent.acl.security_mode() == SecurityMode::On {
            return Err(HttpError::Forbidden(
                "Permission denied: this agent was secured during the request; send it again with a token",
            ));
        }
        let catalog = self.api.agent.replica.snapshot();
        let vet = CatalogAuthorizer { caller: &self.request.caller, catalog: &catalog };
        service.map_or(Ok(()), |service| vet.reserved_service(service))?;
        self.present_checks(checks.iter().map(|check| check.check_id.as_str()))?;
        for check in checks {
            vet.reserved_check(&self.api.agent.identity.node_name, &check.check_id, &check.service_id)?;
            if reserved::is_built_in_check(&check.check_id) {
                return Err(HttpError::Invalid(format!(
                    "Invalid check: the ID {:?} is reserved for a check that the cluster itself maintains: choose another ID",
                    check.check_id
                )));
            }
            limits::check_definition(check)?;
        }
        Ok(())
    }
}

pub(super) async fn service(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.refuse_enterprise()?;
    let mut registration = {
        let body = request.json()?;
        limits::service_definition(&api.agent.replica.load(), &api.agent.identity.node_name, &body)?;
        decode_service(&body)?
    };
    registration.replace_existing_checks = match request.query.first("replace-existing-checks") {
        None => false,
        Some(text) => text.is_empty() || parse_truth(text).unwrap_or(false),
    };
    let own = LocalAuthorizer { api, request };
    own.service(&registration.service.name)?;
    own.present_service(&registration.service.id)?;
    own.admit(Some(&registration.service), &registration.checks)?;
    if registration.token.is_empty() {
        registration.token.clone_from(request.caller.secret());
    }
    api.agent.local.register_service(registration).await?;
    Ok(ApiResponse::empty())
}

pub(super) async fn remove_service(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let service_id = request.name("Missing service ID")?;
    LocalAuthorizer { api, request }.present_service(service_id)?;
    api.agent.local.deregister_service(service_id).await?;
    Ok(ApiResponse::empty())
}

pub(super) async fn check(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.refuse_enterprise()?;
    let mut registration = decode_check(&request.json()?)?;
    let own = LocalAuthorizer { api, request };
    if registration.service_id.is_empty() {
        own.node()?;
    } else {
        own.present_service(&registration.service_id)?;
    }
    own.admit(None, std::slice::from_ref(&registration))?;
    if registration.token.is_empty() {
        registration.token.clone_from(request.caller.secret());
    }
    api.agent.local.register_check(registration).await?;
    Ok(ApiResponse::empty())
}

pub(super) async fn remove_check(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let check_id = request.name("Missing check ID")?;
    LocalAuthorizer { api, request }.present_check(check_id)?;
    api.agent.local.deregister_check(check_id).await?;
    Ok(ApiResponse::empty())
}

pub(super) async fn pass(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    note(api, request, Status::Passing).await
}

pub(super) async fn warn(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    note(api, request, Status::Warning).await
}

pub(super) async fn fail(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    note(api, request, Status::Critical).await
}

async fn note(api: &Api, request: &Request, status: Status) -> Result<ApiResponse, HttpError> {
    let check_id = request.name("Missing check ID")?;
    LocalAuthorizer { api, request }.present_check(check_id)?;
    api.agent.local.update_ttl(check_id, status, request.query.text("note")).await?;
    Ok(ApiResponse::empty())
}

pub(super) async fn update(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let (status, output) = rows::decode_check_update(&request.json()?)?;
    let check_id = request.name("Missing check ID")?;
    LocalAuthorizer { api, request }.present_check(check_id)?;
    api.agent.local.update_ttl(check_id, status, &output).await?;
    Ok(ApiResponse::empty())
}

pub(super) async fn service_maintenance(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let service_id = request.name("Missing service ID")?.to_owned();
    LocalAuthorizer { api, request }.present_service(&service_id)?;
    maintain(api, request, Some(service_id)).await
}

pub(super) async fn node_maintenance(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    maintain(api, request, None).await
}

async fn maintain(
    api: &Api,
    request: &Request,
    service_id: Option<String>,
) -> Result<ApiResponse, HttpError> {
    let text = request.query.first("enable").ok_or_else(|| HttpError::invalid("Missing value for enable"))?;
    let enable =
        parse_truth(text).ok_or_else(|| HttpError::invalid(format!("Invalid value for enable: {text:?}")))?;
    let reason = request.query.text("reason").to_owned();
    api.agent.local.maintain(Maintenance { service_id, enable, reason }).await?;
    Ok(ApiResponse::empty())
}
