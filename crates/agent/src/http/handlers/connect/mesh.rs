//! The responses to requests for the parts of a service mesh that do not exist: intentions and discovery chains.

use corediscover_model::catalog::Catalog;
use hyper::StatusCode;

use super::Api;
use super::error::HttpError;
use super::request::Request;
use super::response::ApiResponse;
use crate::handle::Topic;

const NO_INTENTIONS: &str = "Intentions are not supported. /v1/agent/connect/authorize follows \
    default_intention_policy, or else the default ACL policy; to admit only some clients, check the SPIFFE id of \
    their certificates in the service";

pub(super) fn discovery_chain(_: &Api, _: &Request) -> Result<ApiResponse, HttpError> {
    let text = "Discovery chains are not supported, because there are no sidecar proxies or gateways; \
        /v1/health/connect/NAME lists the Connect-native instances of a service";
    Err(HttpError::Internal(text.to_owned()))
}

pub(super) fn is_for_intentions(path: &str) -> bool {
    path.starts_with("/v1/connect/intentions")
}

/// The response to a request for intentions that has no route.
pub(super) fn no_intentions(status: StatusCode) -> ApiResponse {
    ApiResponse::text(status, NO_INTENTIONS)
}

/// Lists intentions. The list is always empty.
pub(super) async fn intentions(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let read = api.read(request, Topic::Services, Catalog::services_index).await?;
    Ok(read.answer("[]"))
}
