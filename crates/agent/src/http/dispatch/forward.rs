//! Forwards a request to another datacenter. That datacenter authorizes it and builds the whole response.

use std::time::Duration;

use bytes::Bytes;
use corediscover_host::runtime::compute;
use corediscover_model::acl::Secret;
use corediscover_model::api::go;
use corediscover_model::catalog::tables::prepared_queries::NEAR_AGENT;
use corediscover_model::federation::translate_json;
use futures_util::future::BoxFuture;
use hyper::StatusCode;
use serde_json::Value;

use super::error::HttpError;
use super::read::BYTES_MANY;
use super::request::{Query, Request};
use super::response::ApiResponse;
use super::{Api, Route, explain, refusal};
use crate::acl::Caller;
use crate::federation::Failure;
use crate::federation::messages::{ApiReply, ApiRequest, BODY_BYTES_MAX, Call, Reply};

/// The prefixes of the routes that concern a whole datacenter. Other routes are never served to another datacenter.
const FORWARDED: [&str; 25] = [
    "/v1/acl/",
    "/v1/agent/connect/ca/",
    "/v1/agent/explain/",
    "/v1/agent/history",
    "/v1/catalog/",
    "/v1/config",
    "/v1/connect/",
    "/v1/coordinate/",
    "/v1/discovery-chain/",
    "/v1/event/fire/",
    "/v1/health/",
    "/v1/internal/",
    "/v1/kv/",
    "/v1/operator/autopilot/",
    "/v1/operator/import",
    "/v1/operator/raft/",
    "/v1/operator/reboot-lock",
    "/v1/operator/servers",
    "/v1/operator/usage",
    "/v1/query",
    "/v1/scheduler/",
    "/v1/session/",
    "/v1/snapshot",
    "/v1/status/",
    "/v1/txn",
];
/// The routes that another datacenter may only read.
const READ_ONLY: [&str; 2] = ["/v1/operator/federation", "/v1/operator/security"];
/// The routes whose addresses `translate_wan_addrs` replaces.
const TRANSLATED: [&str; 8] = [
    "/v1/catalog/connect/*",
    "/v1/catalog/node/*",
    "/v1/catalog/node-services/*",
    "/v1/catalog/nodes",
    "/v1/catalog/service/*",
    "/v1/health/connect/*",
    "/v1/health/service/*",
    "/v1/query/*/execute",
];
/// An ACL write may go to a secondary datacenter, and from there to its primary.
const HOPS_MAX: u8 = 2;

pub(super) fn is_forwarded(route: &Route) -> bool {
    FORWARDED.iter().any(|prefix| route.path.starts_with(prefix)) && !route.path.ends_with("/datacenters")
        || route.method == "GET" && READ_ONLY.contains(&route.path)
}

pub(super) fn too_large() -> HttpError {
    HttpError::ResultTooLarge(format!(
        "A request to another datacenter is limited to {BODY_BYTES_MAX} bytes; send it to an agent in that datacenter"
    ))
}

impl Api {
    /// The other datacenter that a request is for, if that datacenter has joined.
    pub(super) fn remote_datacenter(&self, route: &Route, parameter: &str, query: &Query) -> Option<String> {
        let name = match query.datacenter() {
            "" if route.path == explain::PATH => explain::datacenter_of(self, parameter)?,
            "" => return None,
            name => name.to_owned(),
        };
        (is_forwarded(route) && self.agent.federation.table().others.contains_key(&name)).then_some(name)
    }

    /// Has the other datacenter check the token, before a large body is read and sent there.
    pub(super) async fn admitted_remotely(
        &self,
        datacenter: &str,
        route: &Route,
        parameter: &str,
        token: Secret,
    ) -> Result<Caller, HttpError> {
        let request =
            Request { rest: parameter.to_owned(), caller: Caller::anybody(token), ..Request::default() };
        let check = ApiRequest { body: None, ..self.outgoing(route.method, route.path, &request)? };
        self.send_expecting_success(datacenter, check).await.map(|_| request.caller)
    }

    pub(super) fn forward<'a>(
        &'a self,
        datacenter: &'a str,
        route: &'a Route,
        request: &'a Request,
    ) -> BoxFuture<'a, ApiResponse> {
        Box::pin(async move {
            let forwarded = tokio::select! {
                forwarded = self.try_forward(datacenter, route, request) => forwarded,
                () = self.stop.cancelled(), if request.may_wait() => Err(HttpError::Stopping),
            };
            match forwarded {
                Err(HttpError::Federation(Failure::Unreachable)) if route.path == explain::PATH => {
                    explain::unreachable(datacenter, request)
                }
                forwarded => forwarded,
            }
            .unwrap_or_else(|error| refusal(route, &error))
        })
    }

    async fn try_forward(
        &self,
        datacenter: &str,
        route: &Route,
        request: &Request,
    ) -> Result<ApiResponse, HttpError> {
        if !is_forwarded(route) && self.agent.federation.table().others.contains_key(datacenter) {
            return Err(HttpError::Invalid(format!(
                "This request cannot be forwarded; send it to an agent in {datacenter}"
            )));
        }
        let mut reply = self.send(datacenter, self.outgoing(route.method, route.path, request)?).await?;
        let is_long = reply.body.len() >= BYTES_MANY;
        if self.agent.federation.translates() && TRANSLATED.contains(&route.path) {
            let translated =
                compute(is_long, || translated(&reply.body, &self.agent.identity.datacenter)).await;
            reply.body = translated.unwrap_or(reply.body);
        }
        let is_indented = reply.body.ends_with(b"\n");
        let mut response = ApiResponse::relayed(reply);
        if response.is_json() && !is_indented && (request.query.has("pretty") || self.agent.identity.pretty) {
            compute(is_long, || response.indent()).await;
        }
        Ok(response)
    }

    pub(super) fn outgoing(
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
            wait: Some(request.wait()?).filter(|_| request.may_wait()).unwrap_or(Duration::ZERO),
            node: request.node(&self.agent.identity).to_owned(),
            hops: hops + 1,
        })
    }

    async fn send(&self, datacenter: &str, request: ApiRequest) -> Result<ApiReply, Failure> {
        match self.agent.federation.call(datacenter, Call::Api(Box::new(request))).await? {
            Reply::Api(reply) => Ok(reply),
            _ => Err(Failure::unexpected()),
        }
    }

    pub(super) async fn send_expecting_success(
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

/// `None` for an error message, and for a prepared query that has failed over to this datacenter.
fn translated(body: &[u8], own: &str) -> Option<Bytes> {
    let mut value = serde_json::from_slice::<Value>(body).ok().filter(|value| value["Datacenter"] != own)?;
    translate_json(&mut value);
    go::compact(&value).ok().map(Bytes::from)
}
