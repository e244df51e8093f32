//! The service mesh endpoints (`/v1/connect`, `/v1/discovery-chain`), which respond like Consul with the mesh
//! disabled.

use corediscover_model::api::json;
use corediscover_model::catalog::Catalog;

use super::Api;
use super::error::HttpError;
use super::request::Request;
use super::response::ApiResponse;
use crate::handle::Topic;

/// Clients, including Consul's UI, detect a disabled mesh by this message.
pub(super) const DISABLED: &str = "Connect must be enabled in order to use this endpoint";

pub(super) fn disabled(_: &Api, _: &Request) -> Result<ApiResponse, HttpError> {
    Err(HttpError::Internal(DISABLED.to_owned()))
}

/// Lists intentions. The list is always empty.
pub(super) async fn intentions(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let read = api.read(request, Topic::Services, Catalog::services_index).await?;
    Ok(read.json(|out, _| json::raw(out, "[]")))
}
