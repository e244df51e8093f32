//! `/v1/operator/volume-backups`: the backups of applications' volumes.

use corediscover_catalog::state::{Command, Reply, ServerQuery, ServerRows, Table as _, TableCommand};
use corediscover_catalog::volume_backups::{AccessQuery, SetName, VolumeBackups, VolumeCommand};
use corediscover_host::clock;

use super::server_read::{requested, unexpected};
use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

pub(crate) async fn report(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    match requested(api, request, VolumeBackups::PROTOCOL, ServerQuery::VolumeBackups(clock::now())).await? {
        (ServerRows::VolumeBackups(report), meta) => Ok(ApiResponse::value(&report)?.meta(meta)),
        _ => Err(unexpected()),
    }
}

pub(crate) async fn access(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let query = match request.query.first("set") {
        Some(name) => AccessQuery::Set(SetName::try_from(name.to_owned()).map_err(HttpError::Invalid)?),
        None => AccessQuery::Node(api.agent.identity.node_name.clone()),
    };
    match requested(api, request, VolumeBackups::PROTOCOL, ServerQuery::VolumeAccess(query)).await? {
        (ServerRows::VolumeAccess(access), meta) => Ok(ApiResponse::value(&access)?.meta(meta)),
        _ => Err(unexpected()),
    }
}

pub(crate) async fn change(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    // The decoder's message could quote a password.
    let command: Box<VolumeCommand> = serde_json::from_slice(&request.body).map_err(|error| {
        let (line, column) = (error.line(), error.column());
        HttpError::Invalid(format!(
            "Request decode failed: unknown field or invalid value at line {line} column {column}"
        ))
    })?;
    command.check().map_err(HttpError::Invalid)?;
    let reply = api.agent.consensus.propose(Command::Table(TableCommand::VolumeBackups(*command))).await?;
    Ok(ApiResponse::boolean(reply == Reply::Bool(true)))
}
