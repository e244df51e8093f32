//! `/v1/agent/audit`: the requests that security mode `on` would deny.

use corediscover_model::acl::{Access, Resource};

use crate::http::api::Api;
use crate::http::message::error::HttpError;
use crate::http::message::request::Request;
use crate::http::message::response::ApiResponse;

pub(crate) fn list(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.caller.check(Resource::Agent(&api.agent.identity.node_name), Access::Read)?;
    ApiResponse::value(&api.agent.acl.audit_report())
}

pub(crate) fn clear(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.caller.check(Resource::Agent(&api.agent.identity.node_name), Access::Write)?;
    api.agent.acl.clear_audit();
    Ok(ApiResponse::empty())
}
