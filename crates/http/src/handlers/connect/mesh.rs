//! The responses to requests for the parts of a service mesh that do not exist: intentions and discovery chains.

use corediscover_agent_core::handle::Topic;
use corediscover_catalog::state::Catalog;
use hyper::StatusCode;

use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

const NO_INTENTIONS: &str = "Intentions are not supported. /v1/agent/connect/authorize follows \
    default_intention_policy, or else the default ACL policy; to admit only some clients, check the SPIFFE id of \
    their certificates in the service";

pub(crate) fn discovery_chain(_: &Api, _: &Request) -> Result<ApiResponse, HttpError> {
    let text = "Discovery chains are not supported, because there are no sidecar proxies or gateways; \
        /v1/health/connect/NAME lists the Connect-native instances of a service";
    Err(HttpError::Internal(text.to_owned()))
}

pub(crate) fn is_for_intentions(path: &str) -> bool {
    path.starts_with("/v1/connect/intentions")
}

/// The response to a request for intentions that has no route.
pub(crate) fn no_intentions(status: StatusCode) -> ApiResponse {
    ApiResponse::text(status, NO_INTENTIONS)
}

/// Lists intentions. The list is always empty.
pub(crate) async fn intentions(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let read = api.read(request, Topic::Services, Catalog::services_index).await?;
    Ok(read.response("[]"))
}
