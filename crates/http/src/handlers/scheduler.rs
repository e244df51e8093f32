//! `/v1/scheduler` for operators, and `/v1/agent/scheduler` for the executor on this machine.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use corediscover_agent_core::handle::{Blocking, Order, OrderReply, ProposeError, ReadMode};
use corediscover_catalog::acl::{Access, Resource};
use corediscover_catalog::limits::{bound_report, prepare_changes};
use corediscover_catalog::schedule::change::{Change, check_room};
use corediscover_catalog::schedule::messages::Heartbeat;
use corediscover_catalog::schedule::overview::{NAMES_MAX, ScheduleQuery, ScheduleRows};
use corediscover_catalog::schedule::requirements::HOSTNAME_KEY;
use corediscover_catalog::schedule::{Schedule, ScheduleCommand};
use corediscover_catalog::state::{CatalogError, Command, ServerQuery, ServerRows, Table as _, TableCommand};
use corediscover_host::runtime::compute;
use hyper::StatusCode;

use super::server_read::{self, supports, unexpected};
use crate::api::Api;
use crate::authorization::local_caller;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::{ApiResponse, ReadMeta};

/// Every change of the table wakes all executors. This delay limits the leader's load to 100 of them a second.
const INDEX_DELAY_PER_MEMBER: Duration = Duration::from_millis(10);

pub(crate) async fn state(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    respond(api, request, ScheduleQuery::Overview).await
}

/// Returns the signed files of the units in `?name=`.
pub(crate) async fn units(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    respond(api, request, ScheduleQuery::Units(names(request)?)).await
}

pub(crate) async fn previous(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    respond(api, request, ScheduleQuery::Previous(names(request)?)).await
}

pub(crate) async fn salts(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    respond(api, request, ScheduleQuery::Salts(names(request)?)).await
}

/// The read is always consistent, so that a machine gets nothing after the unit has been taken from it.
pub(crate) async fn attachments(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let [unit] = request.query.all("name").collect::<Vec<_>>()[..] else {
        return Err(HttpError::invalid("Select one unit with ?name="));
    };
    local_caller::require_executor(api, request)?;
    let query =
        ScheduleQuery::Attachments { node: api.agent.identity.node_name.clone(), unit: unit.to_owned() };
    match read(api, query, ReadMode::Consistent, None).await?.0 {
        ScheduleRows::Attachments(attachments) => ApiResponse::value(&attachments),
        _ => Err(unexpected()),
    }
}

pub(crate) async fn images(api: &Api, _request: &Request) -> Result<ApiResponse, HttpError> {
    match read(api, ScheduleQuery::Images, ReadMode::Default, None).await?.0 {
        ScheduleRows::Images(images) => ApiResponse::value(&images),
        _ => Err(unexpected()),
    }
}

pub(crate) async fn index(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let options = request.read_options(&api.agent.identity)?;
    let blocking = (options.index > 0).then_some(Blocking { index: options.index, wait: options.wait });
    if blocking.is_some() {
        let members = u32::try_from(api.agent.members.members().len()).unwrap_or(u32::MAX);
        tokio::time::sleep(INDEX_DELAY_PER_MEMBER.saturating_mul(members).min(options.wait)).await;
    }
    let (_, meta) = read(api, ScheduleQuery::Count, options.mode, blocking).await?;
    Ok(ApiResponse::value(&meta.index)?.meta(meta))
}

fn names(request: &Request) -> Result<BTreeSet<String>, HttpError> {
    let names: BTreeSet<String> = request.query.all("name").map(str::to_owned).collect();
    if !(1..=NAMES_MAX).contains(&names.len()) {
        return Err(HttpError::Invalid(format!("Select 1 to {NAMES_MAX} units by repeating ?name=")));
    }
    Ok(names)
}

pub(crate) async fn change(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let mut changes = decode_changes(&request.body)?;
    compute(true, || prepare_changes(&mut changes)).await.map_err(HttpError::Invalid)?;
    if let (ScheduleRows::Count(count), _) = read(api, ScheduleQuery::Count, ReadMode::Default, None).await? {
        check_room(count, &changes).map_err(HttpError::Invalid)?;
    }
    propose(api, ScheduleCommand::Change(changes)).await
}

/// Forwards a heartbeat under this agent's name, so that a caller cannot speak for another machine.
pub(crate) async fn heartbeat(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let identity = &api.agent.identity;
    let mut heartbeat: Box<Heartbeat> = serde_json::from_slice(&request.body).map_err(decode_failed)?;
    let report = &mut heartbeat.report;
    if report.machine_id.is_empty() {
        return Err(HttpError::invalid("Missing Report.MachineID"));
    }
    report.address =
        identity.listeners.get("serf_lan").map(|bound| SocketAddr::new(identity.advertise, bound.port()));
    report.metadata =
        identity.node_meta.clone().into_iter().chain(std::mem::take(&mut report.metadata)).collect();
    report.metadata.entry(HOSTNAME_KEY.to_owned()).or_insert_with(|| identity.node_name.clone());
    bound_report(report)?;
    if !supports(api, Schedule::PROTOCOL) {
        // An empty change raises the protocol version, or names the servers that prevent it.
        propose(api, ScheduleCommand::Change(Vec::new())).await?;
    }
    match api.agent.consensus.order(Order::Heartbeat { node: identity.node_name.clone(), heartbeat }).await? {
        OrderReply::Plan(plan) => ApiResponse::value(&plan),
        _ => Err(unexpected()),
    }
}

/// Removes this machine, whose units the caller has stopped.
pub(crate) async fn leave(api: &Api, _request: &Request) -> Result<ApiResponse, HttpError> {
    propose(api, ScheduleCommand::Leave { node: api.agent.identity.node_name.clone() }).await
}

fn decode_failed(reason: impl std::fmt::Display) -> HttpError {
    HttpError::Invalid(format!("Request decode failed: {reason}"))
}

/// The decoder's errors quote unexpected values, so a request with attachments gets only the position.
fn decode_changes(body: &[u8]) -> Result<Vec<Change>, HttpError> {
    serde_json::from_slice(body).map_err(|error| {
        if error.is_data() && String::from_utf8_lossy(body).contains(r#""Attach""#) {
            let (line, column) = (error.line(), error.column());
            return decode_failed(format!("unknown field or invalid value at line {line} column {column}"));
        }
        decode_failed(error)
    })
}

async fn propose(api: &Api, command: ScheduleCommand) -> Result<ApiResponse, HttpError> {
    match api.agent.consensus.propose(Command::Table(TableCommand::Schedule(command))).await {
        Ok(_) => Ok(ApiResponse::boolean(true)),
        Err(ProposeError::Rejected(CatalogError::Schedule(error))) => {
            Ok(ApiResponse::text(StatusCode::CONFLICT, error.to_string()))
        }
        Err(error) => Err(error.into()),
    }
}

async fn respond(api: &Api, request: &Request, query: ScheduleQuery) -> Result<ApiResponse, HttpError> {
    let options = request.read_options(&api.agent.identity)?;
    let blocking = (options.index > 0).then_some(Blocking { index: options.index, wait: options.wait });
    let (rows, meta) = read(api, query, options.mode, blocking).await?;
    let response = match rows {
        ScheduleRows::Overview(mut overview) => {
            // Logs can contain secrets, so they need the same permission as the unit files.
            if !request.caller.allows(Resource::Operator, Access::Write) {
                overview.remove_logs();
            }
            compute(true, || ApiResponse::value(&overview)).await
        }
        ScheduleRows::Units(units) => ApiResponse::value(&units),
        ScheduleRows::Salts(salts) => ApiResponse::value(&salts),
        ScheduleRows::Count(count) => ApiResponse::value(&count),
        _ => Err(unexpected()),
    };
    Ok(response?.meta(meta))
}

async fn read(
    api: &Api,
    query: ScheduleQuery,
    mode: ReadMode,
    blocking: Option<Blocking>,
) -> Result<(ScheduleRows, ReadMeta), HttpError> {
    match server_read::read(api, query.protocol(), ServerQuery::Schedule(query), mode, blocking).await? {
        (ServerRows::Schedule(rows), meta) => Ok((rows, meta)),
        _ => Err(unexpected()),
    }
}
