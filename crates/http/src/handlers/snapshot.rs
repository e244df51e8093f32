//! `/v1/snapshot`: saves the whole catalog to a file and restores it.

use std::io::Read as _;
use std::time::SystemTime;

use corediscover_agent_core::handle::ServerRead;
use corediscover_catalog::state::tables::restoring::RestorePart;
use corediscover_catalog::state::{Command, Reply, ServerQuery, ServerRows, TableCommand};
use corediscover_host::runtime;
use corediscover_snapshot::snapshot_file::{self, Meta, PackedSnapshot, SnapshotFileError};

use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::{ApiResponse, ReadMeta};

/// Snapshot bytes per Raft log entry, small enough not to delay other writes.
const PART_BYTES: u64 = 256 << 10;

pub(crate) async fn save(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let options = request.read_options(&api.agent.identity)?;
    let consensus = &api.agent.consensus;
    let read = ServerRead::new(ServerQuery::Snapshot, options.mode);
    let (response, freshness) = consensus.read(read).await.map_err(|error| {
        if consensus.freshness().known_leader {
            HttpError::Internal(
                "cannot fetch the snapshot from a server. A client agent cannot relay a snapshot larger \
                 than 1 GiB: point --http-addr at a server"
                    .to_owned(),
            )
        } else {
            error.into()
        }
    })?;
    let ServerRows::Snapshot(state) = response.rows else {
        return Err(HttpError::Internal("the server did not respond with a snapshot".to_owned()));
    };
    let (index, term) = (response.index, consensus.status().await.term);
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let file =
        off_thread(move || snapshot_file::write(&Meta::new(&state, index, term, now.as_millis()), &state));
    let meta = ReadMeta { index, freshness, consistency: None };
    Ok(ApiResponse::archive(file.await?).meta(meta))
}

/// Validates the whole file before the first write. The last write replaces the catalog atomically.
pub(crate) async fn restore(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    if request.query.has("stale") {
        return Err(HttpError::Internal("stale not allowed for restore".to_owned()));
    }
    let body = request.body.clone();
    let read = runtime::spawn_blocking(move || PackedSnapshot::verify(body)).await;
    let file = read.map_err(internal)?.map_err(|error| match error {
        SnapshotFileError::TooLarge { .. } => HttpError::ResultTooLarge(error.to_string()),
        _ => internal(error),
    })?;
    if api.agent.acl.is_in_force() && file.consul.as_ref().is_some_and(|report| !report.has_tokens) {
        return Err(HttpError::invalid(
            "Consul's snapshot has no usable ACL tokens, so restoring it would remove all of this cluster's, and let \
             anyone bootstrap new ones; use `corediscover migrate`, or restore it into a cluster without ACLs",
        ));
    }
    let consensus = &api.agent.consensus;
    let number = file.protocol;
    if number > api.agent.replica.load().protocol() {
        consensus.propose(Command::Protocol { number }).await?;
    }
    let id = rand::random();
    let mut state = file.state().map_err(internal)?;
    let parts = usize::try_from(state.limit().div_ceil(PART_BYTES)).map_err(internal)?;
    for number in 0..parts {
        let mut bytes = Vec::new();
        state.by_ref().take(PART_BYTES).read_to_end(&mut bytes).map_err(internal)?;
        let part = RestorePart { id, number, last: number + 1 == parts, bytes: bytes.into() };
        let reply = consensus.propose(Command::Table(TableCommand::Restoring(part))).await?;
        if reply != Reply::Bool(true) {
            let text = "the snapshot was not restored, because another restore started in the meantime";
            return Err(HttpError::Internal(text.to_owned()));
        }
    }
    tracing::warn!(id = file.meta.id, "restored the catalog from a snapshot");
    if let Some(report) = &file.consul {
        let count = report.left_out.len();
        tracing::warn!(
            "{count} items of Consul's snapshot were left out; `corediscover snapshot inspect` lists them"
        );
    }
    Ok(ApiResponse::empty())
}

/// Runs slow work on a blocking thread, so that a large catalog does not delay other requests.
async fn off_thread<T: Send + 'static, E: std::fmt::Display + Send + 'static>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, HttpError> {
    runtime::spawn_blocking(work).await.map_err(internal)?.map_err(internal)
}

fn internal(error: impl std::fmt::Display) -> HttpError {
    HttpError::Internal(error.to_string())
}
