//! `/v1/status`: the addresses of the leader and the servers. Returns 200 even without a leader.

use corediscover_catalog::encoding::json;

use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

pub(crate) async fn leader(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let status = api.agent.consensus.status().await;
    let mut out = Vec::new();
    json::text(&mut out, status.leader_address.as_deref().unwrap_or(""));
    Ok(ApiResponse::json(out))
}

pub(crate) async fn peers(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let status = api.agent.consensus.status().await;
    let mut out = Vec::new();
    json::texts(&mut out, status.peers.iter().map(|peer| &peer.address));
    Ok(ApiResponse::json(out))
}
