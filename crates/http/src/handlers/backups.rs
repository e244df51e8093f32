//! `/v1/operator/snapshots`: the schedule of snapshots, and the files that it has produced.

use std::time::Duration;

use anyhow::Context as _;
use corediscover_agent_core::handle::ReadMode;
use corediscover_backup::bucket::{self, Bucket};
use corediscover_catalog::backups::{BackupCommand, Backups, SettingsChange, Upload};
use corediscover_catalog::state::{Command, ServerQuery, ServerRows, Table as _, TableCommand};
use corediscover_host::runtime::{boxed, compute};
use corediscover_host::{clock, hint, web};

use super::server_read::{read, requested, unexpected};
use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

/// The time for testing new upload settings. It is shorter than the timeout of the client's request.
const TEST_TIMEOUT: Duration = Duration::from_secs(10);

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
        boxed(check_replacement(api, upload)).await?;
    }
    let command = BackupCommand::Configure { change, now: clock::now() };
    api.agent.consensus.propose(Command::Table(TableCommand::Backups(command))).await?;
    Ok(ApiResponse::boolean(true))
}

/// Refuses settings that do not work if they would replace others. That includes settings whose last upload has failed,
/// because their storage may only be down for a while.
async fn check_replacement(api: &Api, upload: &Upload) -> Result<(), HttpError> {
    let query = ServerQuery::Backups(clock::now());
    let (ServerRows::Backups(current), _) =
        read(api, Backups::PROTOCOL, query, ReadMode::Default, None).await?
    else {
        return Err(unexpected());
    };
    if current.settings.upload.is_none() {
        return Ok(());
    }
    let test = async {
        let cluster = api.agent.replica.load().cluster().context("the cluster has no id yet")?.to_string();
        let bucket = Bucket::open(upload, &cluster).await?;
        tokio::time::timeout(TEST_TIMEOUT, bucket.test_access(upload.keep_all, clock::now()))
            .await
            .with_context(|| format!("the storage did not respond within {TEST_TIMEOUT:?}"))?
    };
    test.await.map_err(|error| {
        HttpError::Invalid(hint::answer(&hint::fault(
            format!(
                "nothing was changed, because the new upload settings do not work: {}",
                web::message(&error)
            ),
            "correct the settings. If only the servers can reach the storage, run the command on a server",
        )))
    })
}
