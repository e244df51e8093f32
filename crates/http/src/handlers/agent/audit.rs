//! `/v1/agent/audit`: the requests that security mode `on` would deny.

use corediscover_catalog::acl::{Access, Resource};

use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

pub(crate) fn list(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.caller.check(Resource::Agent(&api.agent.identity.node_name), Access::Read)?;
    ApiResponse::value(&api.agent.acl.audit_report())
}

pub(crate) fn clear(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.caller.check(Resource::Agent(&api.agent.identity.node_name), Access::Write)?;
    api.agent.acl.clear_audit();
    Ok(ApiResponse::empty())
}
