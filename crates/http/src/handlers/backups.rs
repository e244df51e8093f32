//! `/v1/operator/snapshots`: the schedule of snapshots, and the files that it has produced.

use corediscover_backup::bucket;
use corediscover_catalog::backups::{BackupCommand, Backups, SettingsChange};
use corediscover_catalog::state::{Command, ServerQuery, ServerRows, Table as _, TableCommand};
use corediscover_host::runtime::compute;
use corediscover_host::{clock, hint};

use super::server_read::{requested, unexpected};
use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

pub(crate) async fn report(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    match requested(api, request, Backups::PROTOCOL, ServerQuery::Backups(clock::now())).await? {
        (ServerRows::Backups(report), meta) => Ok(ApiResponse::value(&report)?.meta(meta)),
        _ => Err(unexpected()),
    }
}

pub(crate) async fn configure(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    // The decoder's message could quote the secret key.
    let change: Box<SettingsChange> = serde_json::from_slice(&request.body).map_err(|error| {
        let (line, column) = (error.line(), error.column());
        HttpError::Invalid(format!(
            "Request decode failed: unknown field or invalid value at line {line} column {column}"
        ))
    })?;
    change.check().map_err(HttpError::Invalid)?;
    if let Some(upload) = &change.upload {
        compute(true, || bucket::check(upload))
            .await
            .map_err(|error| HttpError::Invalid(hint::causes(&error)))?;
    }
    let command = BackupCommand::Configure { change, now: clock::now() };
    api.agent.consensus.propose(Command::Table(TableCommand::Backups(command))).await?;
    Ok(ApiResponse::boolean(true))
}
