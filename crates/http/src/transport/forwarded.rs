//! Serves a request that another datacenter has forwarded, with the same permissions and limits as any other.

use corediscover_host::runtime::{Boxed, boxed};
use hyper::HeaderMap;

use super::in_process::InProcessApi;
use crate::dispatch::refusal;
use crate::message::error::HttpError;
use crate::message::request::{BlockingLimits, Origin, Query, Request};
use crate::message::response::{ApiResponse, not_found};
use crate::route::{Forward, Route};
use crate::router::routes;
use corediscover_agent_core::acl::{Peer, or_anonymous};
use corediscover_agent_core::federation::messages::{ApiReply, ApiRequest};
use corediscover_agent_core::handle::ReadMode;

impl InProcessApi {
    /// Handles a request from another datacenter. A route that is closed to other datacenters is not found.
    pub fn serve_forwarded(&self, forwarded: ApiRequest) -> Boxed<'_, ApiReply> {
        boxed(async move {
            let route =
                routes().find(|route| route.method == forwarded.method && route.path == forwarded.route);
            let Some(route) = route.filter(|route| route.forward != Forward::Never) else {
                return not_found().into_reply();
            };
            let mut reply = self
                .respond(&route, forwarded)
                .await
                .unwrap_or_else(|error| refusal(&route, &error))
                .into_reply();
            let agent = &self.api.agent;
            if matches!(route.forward, Forward::ToOwner(_))
                && reply.status == 200
                && agent.consensus.barrier(ReadMode::Default).await.is_ok()
            {
                reply.acl_index = agent.replica.load().acl_index();
            }
            reply
        })
    }

    async fn respond(&self, route: &Route, forwarded: ApiRequest) -> Result<ApiResponse, HttpError> {
        let ApiRequest { parameter, query, cache_control, body, token, wait, node, hops, .. } = forwarded;
        let query = Query::parse(&query).ok_or_else(|| HttpError::invalid("Invalid query parameters"))?;
        let caller = self.api.admitted_by_cluster(route, &parameter, &query, || or_anonymous(token)).await?;
        let limit = self.api.body_limit(route, &query, &caller);
        let body = match body {
            Some(body) if body.len() <= limit.limit => body,
            Some(body) => return Err(limit.exceeded(Some(body.len() as u64))),
            None if limit.is_unpermitted => return Err(limit.exceeded(None)),
            None => return Ok(ApiResponse::empty()),
        };
        let wait = wait.min(self.api.settings.limits.waits.longest);
        let request = Request {
            rest: parameter,
            query,
            body,
            // A request without an address would count as one from this machine's Unix socket.
            client: Some(std::net::Ipv4Addr::UNSPECIFIED.into()),
            cache_control,
            caller: self.api.audited(caller, route, &Peer::OtherDatacenter, &HeaderMap::new()),
            waits: BlockingLimits { usual: wait, longest: wait },
            origin: Some(Origin { node, hops }),
            ..Request::default()
        };
        Ok(self.api.respond(route, &request).await)
    }
}
