//! Forwards a request to another datacenter. That datacenter authorizes it and builds the whole response.

use bytes::Bytes;
use corediscover_agent_core::acl::Caller;
use corediscover_agent_core::federation::Failure;
use corediscover_agent_core::federation::messages::ApiRequest;
use corediscover_base::secret::Secret;
use corediscover_catalog::encoding::go;
use corediscover_catalog::federation::translate_json;
use corediscover_host::runtime::compute;
use futures_util::future::BoxFuture;
use serde_json::Value;

use super::refusal;
use crate::api::Api;
use crate::handlers::agent::explain;
use crate::handlers::read::BYTES_MANY;
use crate::message::error::HttpError;
use crate::message::request::{Query, Request};
use crate::message::response::ApiResponse;
use crate::route::{Forward, Route};

impl Api {
    /// The other datacenter that a request is for, if that datacenter has joined.
    pub(crate) fn remote_datacenter(&self, route: &Route, parameter: &str, query: &Query) -> Option<String> {
        let name = match query.datacenter() {
            "" if route.forward == Forward::ByDnsName => explain::datacenter_of(self, parameter)?,
            "" => return None,
            name => name.to_owned(),
        };
        (route.is_forwarded() && self.agent.federation.table().others.contains_key(&name)).then_some(name)
    }

    /// Has the other datacenter check the token, before a large body is read and sent there.
    pub(crate) async fn admitted_remotely(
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

    pub(crate) fn forward<'a>(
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
                Err(HttpError::Federation(Failure::Unreachable)) if route.forward == Forward::ByDnsName => {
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
        if !route.is_forwarded() && self.agent.federation.table().others.contains_key(datacenter) {
            return Err(HttpError::Invalid(format!(
                "This request cannot be forwarded; send it to an agent in {datacenter}"
            )));
        }
        let mut reply = self.send(datacenter, self.outgoing(route.method, route.path, request)?).await?;
        let is_long = reply.body.len() >= BYTES_MANY;
        if self.agent.federation.translates() && route.forward == Forward::Translated {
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
}

/// `None` for an error message, and for a prepared query that has failed over to this datacenter.
fn translated(body: &[u8], own: &str) -> Option<Bytes> {
    let mut value = serde_json::from_slice::<Value>(body).ok().filter(|value| value["Datacenter"] != own)?;
    translate_json(&mut value);
    go::compact(&value).ok().map(Bytes::from)
}
