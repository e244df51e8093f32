//! Sends a request to the API of another datacenter.

use std::time::Duration;

use bytes::Bytes;
use corediscover_agent_core::federation::Failure;
use corediscover_agent_core::federation::messages::{ApiReply, ApiRequest, BODY_BYTES_MAX, Call, Reply};
use corediscover_catalog::state::tables::prepared_queries::NEAR_AGENT;
use hyper::StatusCode;

use super::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;

/// An ACL write may go to a secondary datacenter, and from there to its primary.
const HOPS_MAX: u8 = 2;

pub(crate) fn too_large() -> HttpError {
    HttpError::ResultTooLarge(format!(
        "A request to another datacenter is limited to {BODY_BYTES_MAX} bytes; send it to an agent in that datacenter"
    ))
}

impl Api {
    pub(crate) fn outgoing(
        &self,
        method: &str,
        route: &str,
        request: &Request,
    ) -> Result<ApiRequest, HttpError> {
        let hops = request.origin.as_ref().map_or(0, |origin| origin.hops);
        if hops >= HOPS_MAX {
            return Err(HttpError::Internal(
                "the request was forwarded in a loop; set the same primary_datacenter in all datacenters"
                    .to_owned(),
            ));
        }
        if request.body.len() > BODY_BYTES_MAX {
            return Err(too_large());
        }
        // This agent has no coordinate in the other datacenter.
        let near = if request.query.text("near") == NEAR_AGENT { "near" } else { "" };
        Ok(ApiRequest {
            method: method.to_owned(),
            route: route.to_owned(),
            parameter: request.rest.clone(),
            query: request.query.without(&["dc", "datacenter", "token", "wait", "pretty", near]).encoded(),
            cache_control: request.cache_control.clone(),
            body: Some(request.body.clone()),
            token: self.agent.acl.token_to_forward(request.caller.secret().clone()),
            wait: request.wait().map(|wait| if request.may_wait() { wait } else { Duration::ZERO })?,
            node: request.node(&self.agent.identity).to_owned(),
            hops: hops + 1,
        })
    }

    pub(crate) async fn send(&self, datacenter: &str, request: ApiRequest) -> Result<ApiReply, Failure> {
        match self.agent.federation.call(datacenter, Call::Api(Box::new(request))).await? {
            Reply::Api(reply) => Ok(reply),
            _ => Err(Failure::unexpected()),
        }
    }

    pub(crate) async fn send_expecting_success(
        &self,
        datacenter: &str,
        request: ApiRequest,
    ) -> Result<Bytes, HttpError> {
        let reply = self.send(datacenter, request).await?;
        match StatusCode::from_u16(reply.status).unwrap_or(StatusCode::BAD_GATEWAY) {
            StatusCode::OK => Ok(reply.body),
            status => Err(HttpError::Remote(status, String::from_utf8_lossy(&reply.body).into_owned())),
        }
    }
}
