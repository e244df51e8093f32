//! `/v1/operator/acme` for operators, and `/v1/agent/acme` for the proxy on this machine.

use corediscover_agent_core::handle::ReadMode;
use corediscover_base::count::relative;
use corediscover_catalog::acme::{
    Acme, AcmeCommand, HostName, ProxyRegistration, Report, Settings, SettingsChange, State,
};
use corediscover_catalog::state::{Command, Reply, ServerQuery, ServerRows, Table as _, TableCommand};
use corediscover_host::tls::Authorities;
use corediscover_host::{clock, hint};
use corediscover_proxy::model::check_flags;

use super::server_read::{read, requested, unexpected};
use crate::api::Api;
use crate::authorization::local_caller;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

pub(crate) async fn report(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    match requested(api, request, Acme::PROTOCOL, ServerQuery::AcmeReport(clock::now())).await? {
        (ServerRows::AcmeReport(report), meta) => Ok(ApiResponse::value(&report)?.meta(meta)),
        _ => Err(unexpected()),
    }
}

pub(crate) async fn configure(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let mut change: Box<SettingsChange> = serde_json::from_slice(&request.body).map_err(decode_failed)?;
    let settings = prepare(api, &mut change).await?;
    change.check_contact(&settings).map_err(HttpError::Invalid)?;
    if !settings.is_on() && change.is_empty() {
        return Ok(ApiResponse::boolean(false));
    }
    propose(api, AcmeCommand::Configure(change)).await
}

pub(crate) async fn renew(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let name: HostName = request.name("Missing host name")?.parse().map_err(HttpError::Invalid)?;
    let report = current(api).await?;
    let Some(view) = report.certificates.get(&name).filter(|view| view.state != State::Unused) else {
        return Err(HttpError::Invalid(format!(
            "no route in the ACME domains has the host name {name}; `corediscover acme status` lists the names"
        )));
    };
    if view.rate_limited {
        let time = relative(view.next_order_at - report.time);
        return Err(HttpError::Conflict(format!(
            "another order for {name} would exceed the CA's rate limits; the cluster tries again {time}"
        )));
    }
    propose(api, AcmeCommand::Renew(name)).await
}

/// With `?saved`, returns the agent's copy of the last response, which needs no server.
pub(crate) async fn bundle(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    local_caller::require_proxy(request)?;
    if request.query.has("saved") {
        let saved = api.saved_bundle.read().await;
        return ApiResponse::value(&saved.map_err(|error| HttpError::Internal(hint::causes(&error)))?);
    }
    let query = ServerQuery::AcmeBundle(api.agent.identity.node_name.clone());
    let (ServerRows::AcmeBundle(bundle), meta) = requested(api, request, Acme::PROTOCOL, query).await? else {
        return Err(unexpected());
    };
    let response = ApiResponse::value(&bundle)?.meta(meta);
    // A stale read could replace the copy with an older or empty one.
    if !request.query.has("stale")
        && let Err(error) = api.saved_bundle.write(*bundle).await
    {
        tracing::warn!("cannot save the proxy's certificates for a restart without a quorum: {error:#}");
    }
    Ok(response)
}

pub(crate) async fn register(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    local_caller::require_proxy(request)?;
    let mut registration: Box<ProxyRegistration> =
        serde_json::from_slice(&request.body).map_err(decode_failed)?;
    if !registration.settings.remove.is_empty() {
        return Err(HttpError::invalid("A proxy cannot remove domains"));
    }
    check_flags(&registration.flags).map_err(HttpError::Invalid)?;
    if !prepare(api, &mut registration.settings).await?.is_on() {
        // A cluster without ACME must not raise its protocol version.
        return Ok(ApiResponse::boolean(false));
    }
    propose(api, AcmeCommand::RegisterProxy { node: api.agent.identity.node_name.clone(), registration })
        .await
}

fn decode_failed(error: serde_json::Error) -> HttpError {
    HttpError::Invalid(format!("Request decode failed: {error}"))
}

/// Validates a change, and returns the settings after it.
async fn prepare(api: &Api, change: &mut SettingsChange) -> Result<Settings, HttpError> {
    let settings = current(api).await?.settings;
    change.prepare(&settings).map_err(HttpError::Invalid)?;
    if let Some(Err(error)) = change.ca.as_deref().map(Authorities::from_pem) {
        return Err(HttpError::Invalid(format!("cannot use the CA file: {}", hint::causes(&error))));
    }
    Ok(settings.with(change))
}

async fn current(api: &Api) -> Result<Box<Report>, HttpError> {
    match read(api, Acme::PROTOCOL, ServerQuery::AcmeReport(clock::now()), ReadMode::Default, None).await?.0 {
        ServerRows::AcmeReport(report) => Ok(report),
        _ => Err(unexpected()),
    }
}

async fn propose(api: &Api, command: AcmeCommand) -> Result<ApiResponse, HttpError> {
    let reply = api.agent.consensus.propose(Command::Table(TableCommand::Acme(command))).await?;
    Ok(ApiResponse::boolean(reply == Reply::Bool(true)))
}
