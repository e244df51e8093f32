//! Reads tables that only servers hold, and that a cluster with older servers does not have yet.

use corediscover_agent_core::handle::{Blocking, ReadMode, ServerRead};
use corediscover_catalog::state::{Catalog, ServerQuery, ServerRows};

use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ReadMeta;

pub(super) fn supports(api: &Api, protocol: u32) -> bool {
    api.agent.replica.load().protocol() >= protocol
}

pub(super) fn unexpected() -> HttpError {
    HttpError::Internal("the server sent the response to another kind of request".to_owned())
}

/// Like [`read`], with the request's consistency mode and index.
pub(super) async fn requested(
    api: &Api,
    request: &Request,
    protocol: u32,
    query: ServerQuery,
) -> Result<(ServerRows, ReadMeta), HttpError> {
    let options = request.read_options(&api.agent.identity)?;
    let blocking = (options.index > 0).then_some(Blocking { index: options.index, wait: options.wait });
    read(api, protocol, query, options.mode, blocking).await
}

/// Runs a query that needs this protocol version.
pub(super) async fn read(
    api: &Api,
    protocol: u32,
    query: ServerQuery,
    mode: ReadMode,
    blocking: Option<Blocking>,
) -> Result<(ServerRows, ReadMeta), HttpError> {
    // Older servers cannot decode the query, and a cluster with such servers has no rows for it.
    if !supports(api, protocol) {
        let freshness = api.agent.consensus.barrier(mode).await?;
        if let Some(blocking) = blocking {
            let raised = async {
                while !supports(api, protocol) {
                    let next = api.agent.replica.load().index() + 1;
                    api.agent.replica.wait_applied(next).await;
                }
            };
            tokio::time::timeout(blocking.wait, raised).await.unwrap_or_default();
        }
        if !supports(api, protocol) {
            return Ok((
                Catalog::default().server_query(&query).rows,
                ReadMeta { index: 1, freshness, consistency: None },
            ));
        }
    }
    let (response, freshness) = api.agent.consensus.read(ServerRead { query, mode, blocking }).await?;
    Ok((response.rows, ReadMeta { index: response.index, freshness, consistency: None }))
}
