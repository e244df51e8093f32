//! `/v1/acl/auth-method`: creates, reads, updates and deletes auth methods.

use std::time::Duration;

use corediscover_agent_core::handle::{Order, OrderError, ReadMode, ServerRead};
use corediscover_catalog::api::acl::{AuthMethodRequest, AuthMethodRow};
use corediscover_catalog::state::tables::acl::{
    AclAuthMethodCommand, AclAuthMethods, AclQuery, AclRow, AuthMethod,
};
use corediscover_catalog::state::{Command, ServerQuery, Table as _, TableCommand};
use tokio::time::{Instant, sleep_until};

use super::{decoded, missing, read, remove, write};
use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::{ApiResponse, ReadMeta};

const NO_NAME: &str = "Missing auth method name";
/// How often a blocking query checks whether the cluster has begun to use auth methods.
const PROTOCOL_POLL_INTERVAL: Duration = Duration::from_secs(1);

fn has_protocol(api: &Api) -> bool {
    api.agent.replica.load().protocol() >= AclAuthMethods::PROTOCOL
}

/// Whether the cluster can have auth methods. If not, a server may be too old to decode requests about them.
pub(super) async fn has_table(api: &Api, mode: ReadMode) -> Result<bool, HttpError> {
    if !has_protocol(api) {
        api.agent.consensus.barrier(mode).await?;
    }
    Ok(has_protocol(api))
}

/// Reads auth methods or binding rules with the options of the request.
pub(super) async fn read_rows(
    api: &Api,
    request: &Request,
    query: AclQuery,
) -> Result<(Vec<AclRow>, ReadMeta), HttpError> {
    let options = request.read_options(&api.agent.identity)?;
    if has_table(api, options.mode).await? {
        return read(api, request, query).await;
    }
    let deadline = Instant::now() + options.wait;
    while options.index > 0 && !has_protocol(api) && Instant::now() < deadline {
        sleep_until(deadline.min(Instant::now() + PROTOCOL_POLL_INTERVAL)).await;
    }
    Ok((Vec::new(), ReadMeta { index: 1, freshness: api.agent.consensus.freshness(), consistency: None }))
}

/// Reads the current rows in order to validate a write.
pub(super) async fn current_rows(api: &Api, query: AclQuery) -> Result<Vec<AclRow>, HttpError> {
    if !has_table(api, ReadMode::Default).await? {
        return Ok(Vec::new());
    }
    let read = ServerRead::new(ServerQuery::Acl(query), ReadMode::Default);
    Ok(api.agent.consensus.read(read).await?.0.rows.into_acl())
}

pub(super) async fn find_method(api: &Api, name: &str) -> Result<Option<AuthMethod>, HttpError> {
    Ok(current_rows(api, AclQuery::AuthMethod { name: name.to_owned() }).await?.pop().and_then(found))
}

/// Executes a delete command, without raising the protocol version for a row that cannot exist.
pub(super) async fn delete_row(
    api: &Api,
    request: &Request,
    command: AclAuthMethodCommand,
) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    if !has_table(api, ReadMode::Default).await? {
        return Ok(ApiResponse::boolean(true));
    }
    remove(api, TableCommand::AclAuthMethods(command)).await
}

fn found(row: AclRow) -> Option<AuthMethod> {
    if let AclRow::AuthMethod(method) = row { Some(method) } else { None }
}

pub(crate) async fn auth_methods(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let (rows, meta) = read_rows(api, request, AclQuery::AuthMethods).await?;
    let rows: Vec<_> = rows.into_iter().filter_map(found).map(AuthMethodRow::stub).collect();
    Ok(ApiResponse::value(&rows)?.meta(meta))
}

pub(crate) async fn auth_method(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let name = request.name(NO_NAME)?.to_owned();
    let (mut rows, meta) = read_rows(api, request, AclQuery::AuthMethod { name }).await?;
    match rows.pop().and_then(found) {
        Some(method) => Ok(ApiResponse::value(&AuthMethodRow::from(method))?.meta(meta)),
        None => Ok(missing("auth method", meta)),
    }
}

/// As in Consul, the paths with and without a name both create or replace the auth method.
pub(crate) async fn set_auth_method(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let mut given = decoded(request, "AuthMethod decoding failed", AuthMethodRequest::decode)?;
    if given.method.name.is_empty() {
        given.method.name.clone_from(&request.rest);
    } else if !request.rest.is_empty() && given.method.name != request.rest {
        return Err(HttpError::invalid("AuthMethod Name in URL and payload do not match"));
    }
    let exists = find_method(api, &given.method.name).await?.is_some();
    let method = given.check(exists).map_err(HttpError::Internal)?;
    let consensus = &api.agent.consensus;
    if !has_protocol(api) {
        // This fails with the names of any servers that are too old to check the keys.
        consensus.propose(Command::Protocol { number: AclAuthMethods::PROTOCOL }).await?;
    }
    consensus.order(Order::CheckSigningKeys { config: method.config.clone() }).await.map_err(|error| {
        match error {
            OrderError::NoLeader(error) => HttpError::NoLeader(error),
            OrderError::Refused(reason) => HttpError::Internal(format!("Invalid Auth Method: {reason}")),
        }
    })?;
    let written =
        write(api, TableCommand::AclAuthMethods(AclAuthMethodCommand::Set(Box::new(method)))).await?;
    ApiResponse::value(&found(written).map(AuthMethodRow::from))
}

pub(crate) async fn delete_auth_method(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let name = request.name(NO_NAME)?.to_owned();
    delete_row(api, request, AclAuthMethodCommand::Delete { name }).await
}
