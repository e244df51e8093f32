//! `/v1/operator/alerts`: the webhook, and the problems that have been reported to it.

use corediscover_agent_core::handle::ReadMode;
use corediscover_alerts::model::url;
use corediscover_catalog::acl::Permissions;
use corediscover_catalog::alerts::{AlertCommand, Alerts, Report, SettingsChange, TestStarted};
use corediscover_catalog::state::{Command, Reply, ServerQuery, ServerRows, Table as _, TableCommand};
use corediscover_host::tls::Authorities;
use corediscover_host::{clock, hint};

use super::server_read::{requested, supports, unexpected};
use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

const CA_BYTES_MAX: usize = 64 << 10;

pub(crate) async fn report(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let (ServerRows::Alerts(mut report), meta) =
        requested(api, request, Alerts::PROTOCOL, ServerQuery::Alerts(clock::now())).await?
    else {
        return Err(unexpected());
    };
    // A problem's text can name any node or service, and quote the output of its checks.
    if !request.caller.permissions().is_none_or(Permissions::discovers_everything) {
        *report = Report { problems: Vec::new(), disks: [].into(), filtered: true, ..*report };
    }
    Ok(ApiResponse::value(&report)?.meta(meta))
}

pub(crate) async fn configure(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    // The decoder's message could quote a URL.
    let mut change: Box<SettingsChange> = serde_json::from_slice(&request.body).map_err(|error| {
        let (line, column) = (error.line(), error.column());
        HttpError::Invalid(format!(
            "Request decode failed: unknown field or invalid value at line {line} column {column}"
        ))
    })?;
    check(&change).map_err(HttpError::Invalid)?;
    change.format = change.format.or_else(|| url::format_of(change.webhook.as_ref()?));
    // A request that cannot succeed must not raise the protocol version, which prevents a downgrade.
    let may_succeed = change.webhook.is_some() || supports(api, Alerts::PROTOCOL);
    let id = uuid::Uuid::new_v4().to_string();
    if !may_succeed || !propose(api, AlertCommand::StartTest { id: id.clone(), change }).await? {
        return Err(HttpError::Invalid(hint::answer(&hint::fault(
            "this cluster has no webhook, or its alerts are paused after a restore",
            "see `corediscover alerts status`; `corediscover alerts set --webhook-file FILE` sets a webhook",
        ))));
    }
    ApiResponse::value(&TestStarted { id })
}

pub(crate) async fn turn_off(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    // An outdated replica must not lead to the response that alerts are already off.
    api.agent.consensus.barrier(ReadMode::Default).await?;
    Ok(ApiResponse::boolean(supports(api, Alerts::PROTOCOL) && propose(api, AlertCommand::TurnOff).await?))
}

fn check(change: &SettingsChange) -> Result<(), String> {
    change.check()?;
    for (name, secret) in [("webhook", &change.webhook), ("heartbeat", &change.heartbeat)] {
        if let Some(Err(reason)) = secret.as_ref().map(url::parse) {
            return Err(format!("the {name} is invalid: {reason}"));
        }
    }
    match change.ca.as_deref() {
        Some(ca) if ca.len() > CA_BYTES_MAX => Err(format!("the CA is larger than {CA_BYTES_MAX} bytes")),
        Some(ca) => {
            Authorities::from_pem(ca).map(drop).map_err(|error| format!("the CA is invalid: {error:#}"))
        }
        None => Ok(()),
    }
}

/// Returns whether the command has changed the table.
async fn propose(api: &Api, command: AlertCommand) -> Result<bool, HttpError> {
    Ok(api.agent.consensus.propose(Command::Table(TableCommand::Alerts(command))).await? == Reply::Bool(true))
}
