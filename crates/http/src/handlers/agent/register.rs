//! `/v1/agent/service` and `/v1/agent/check`: registrations at this agent, TTL updates, maintenance mode.

use corediscover_agent_core::handle::{LocalChange, Maintenance};
use corediscover_catalog::acl::{Access, Resource, SecurityMode};
use corediscover_catalog::api::{agent as rows, decode_check, decode_service};
use corediscover_catalog::state::{Service, Status};
use corediscover_catalog::sync::CheckRegistration;
use corediscover_catalog::{limits, reserved};

use crate::api::Api;
use crate::authorization::catalog_writes::CatalogAuthorizer;
use crate::message::error::HttpError;
use crate::message::request::{Request, parse_bool};
use crate::message::response::ApiResponse;

/// Authorizes, validates and applies a change.
async fn apply(api: &Api, request: &Request, change: LocalChange) -> Result<ApiResponse, HttpError> {
    let (local, node) = (&api.agent.local, &api.agent.identity.node_name);
    // This check only keeps denied requests from waiting for the disk. `Local::apply` repeats it under a lock.
    change.authorize(&request.caller, node, |id| local.service(id), |id| local.check(id))?;
    match &change {
        LocalChange::RegisterService(wanted) => admit(api, request, Some(&wanted.service), &wanted.checks)?,
        LocalChange::RegisterCheck(wanted) => admit(api, request, None, std::slice::from_ref(wanted))?,
        _ => {}
    }
    local.apply(change, &request.caller.without_auditor(), node).await?;
    Ok(ApiResponse::empty())
}

/// Rejects a registration that would take over a reserved id, or that exceeds a limit.
fn admit(
    api: &Api,
    request: &Request,
    service: Option<&Service>,
    checks: &[CheckRegistration],
) -> Result<(), HttpError> {
    // The sync does not check tokens in this mode.
    if !request.caller.is_restricted() && api.agent.acl.security_mode() == SecurityMode::On {
        return Err(HttpError::Forbidden(
            "Permission denied: this agent was secured during the request; send it again with a token",
        ));
    }
    let catalog = api.agent.replica.snapshot();
    let vet = CatalogAuthorizer { caller: &request.caller, catalog: &catalog };
    service.map_or(Ok(()), |service| vet.reserved_service(service))?;
    service.map_or(Ok(()), |service| check_removable("service", &service.id))?;
    for check in checks {
        check_removable("check", &check.check_id)?;
        vet.reserved_check(&api.agent.identity.node_name, &check.check_id, &check.service_id)?;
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

/// Rejects an ID that HTTP clients remove from a URL's path, because they could never deregister it.
fn check_removable(kind: &str, id: &str) -> Result<(), HttpError> {
    if matches!(id, "." | "..") {
        return Err(HttpError::Invalid(format!(
            "Invalid {kind}: the ID {id:?} cannot be used in the URL that deregisters it: choose another ID"
        )));
    }
    Ok(())
}

pub(crate) async fn service(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.refuse_enterprise()?;
    let mut registration = {
        let body = request.json()?;
        limits::service_definition(&api.agent.replica.load(), &api.agent.identity.node_name, &body)?;
        decode_service(&body)?
    };
    registration.replace_existing_checks = match request.query.first("replace-existing-checks") {
        None => false,
        Some(text) => text.is_empty() || parse_bool(text).unwrap_or(false),
    };
    if registration.token.is_empty() {
        registration.token.clone_from(request.caller.secret());
    }
    apply(api, request, LocalChange::RegisterService(Box::new(registration))).await
}

pub(crate) async fn remove_service(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let service_id = request.name("Missing service ID")?;
    apply(api, request, LocalChange::DeregisterService(service_id.to_owned())).await
}

pub(crate) async fn check(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.refuse_enterprise()?;
    let mut registration = decode_check(&request.json()?)?;
    if registration.token.is_empty() {
        registration.token.clone_from(request.caller.secret());
    }
    apply(api, request, LocalChange::RegisterCheck(Box::new(registration))).await
}

pub(crate) async fn remove_check(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let check_id = request.name("Missing check ID")?;
    apply(api, request, LocalChange::DeregisterCheck(check_id.to_owned())).await
}

pub(crate) async fn pass(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    note(api, request, Status::Passing).await
}

pub(crate) async fn warn(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    note(api, request, Status::Warning).await
}

pub(crate) async fn fail(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    note(api, request, Status::Critical).await
}

async fn note(api: &Api, request: &Request, status: Status) -> Result<ApiResponse, HttpError> {
    let check_id = request.name("Missing check ID")?;
    let output = request.query.text("note").to_owned();
    apply(api, request, LocalChange::UpdateTtl { check_id: check_id.to_owned(), status, output }).await
}

pub(crate) async fn update(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let (status, output) = rows::decode_check_update(&request.json()?)?;
    let check_id = request.name("Missing check ID")?;
    apply(api, request, LocalChange::UpdateTtl { check_id: check_id.to_owned(), status, output }).await
}

pub(crate) async fn service_maintenance(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let service_id = request.name("Missing service ID")?.to_owned();
    // A caller without permission gets 403, even if its parameters are wrong too.
    if let Some(service) = api.agent.local.service(&service_id) {
        request.caller.without_auditor().check_stored(Resource::Service(&service.name), Access::Write)?;
    }
    maintain(api, request, Some(service_id)).await
}

pub(crate) async fn node_maintenance(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    maintain(api, request, None).await
}

async fn maintain(
    api: &Api,
    request: &Request,
    service_id: Option<String>,
) -> Result<ApiResponse, HttpError> {
    let text = request.query.first("enable").ok_or_else(|| HttpError::invalid("Missing value for enable"))?;
    let enable =
        parse_bool(text).ok_or_else(|| HttpError::invalid(format!("Invalid value for enable: {text:?}")))?;
    let reason = request.query.text("reason").to_owned();
    apply(api, request, LocalChange::Maintain(Maintenance { service_id, enable, reason })).await
}
