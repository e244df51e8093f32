//! In-process API reads for other parts of the agent. They need no socket, so they work regardless of the
//! listeners, and they return the same responses that clients get.

use bytes::Bytes;
use corediscover_agent_core::acl::{Caller, Peer};
use corediscover_agent_core::handle::AgentHandle;
use corediscover_base::secret::Secret;
use corediscover_catalog::watch::Question;
use corediscover_host::runtime::{Boxed, boxed};
use http_body_util::{BodyExt as _, Collected};
use hyper::HeaderMap;
use tokio_util::sync::CancellationToken;

use crate::api::Api;
use crate::dispatch::refusal;
use crate::message::request::{Query, Request};
use crate::message::response::not_found;
use crate::router::routes;
use crate::settings::Settings;

/// The API without its listeners.
pub struct InProcessApi {
    pub(super) api: Api,
}

/// The response to an in-process request.
#[derive(Debug, Clone)]
pub struct InsideReply {
    /// The HTTP status.
    pub status: u16,
    /// `X-Consul-Index`.
    pub index: Option<u64>,
    pub body: Bytes,
}

impl InProcessApi {
    /// Creates an in-process API for this agent. Blocking queries end when `stop` is cancelled.
    pub fn new(agent: AgentHandle, stop: CancellationToken) -> Self {
        Self::with(agent, Settings::default(), stop)
    }

    /// Like [`InProcessApi::new`], with the given settings.
    pub fn with(agent: AgentHandle, settings: Settings, stop: CancellationToken) -> Self {
        Self { api: Api::new(agent, settings, stop) }
    }

    /// The token that a configured watch uses.
    pub fn watch_token(&self, configured: Secret) -> Secret {
        if configured.is_empty() { self.api.agent.acl.watch_token() } else { configured }
    }

    /// Handles a `GET` request for the local or the named datacenter. An empty token selects the agent's
    /// default token.
    pub fn get<'a>(
        &'a self,
        question: &'a Question<'a>,
        datacenter: Option<&'a str>,
        token: &'a Secret,
    ) -> Boxed<'a, InsideReply> {
        boxed(async move {
            let own = question.query.iter().map(|(name, value)| ((*name).to_owned(), value.clone()));
            let datacenter = datacenter.map(|name| ("dc".to_owned(), name.to_owned()));
            let query = own.chain(datacenter).collect::<Query>();
            let route = routes().find(|route| (route.method, route.path) == ("GET", question.route));
            let remote = route.and_then(|route| self.api.remote_datacenter(&route, question.name, &query));
            let response = match (&route, remote) {
                (Some(route), Some(name)) => {
                    let (rest, caller) = (question.name.to_owned(), Caller::anybody(token.clone()));
                    self.api
                        .forward(&name, route, &Request { rest, query, caller, ..Request::default() })
                        .await
                }
                (Some(route), None) => {
                    match self.api.admitted_by_cluster(route, question.name, &query, || token.clone()).await {
                        Ok(caller) => {
                            let caller = self.api.audited(caller, route, &Peer::Agent, &HeaderMap::new());
                            let rest = question.name.to_owned();
                            self.api
                                .respond(route, &Request { rest, query, caller, ..Request::default() })
                                .await
                        }
                        Err(error) => refusal(route, &error),
                    }
                }
                (None, _) => not_found(),
            };
            let (head, body) = response.into_response().into_parts();
            let index =
                head.headers.get("x-consul-index").and_then(|index| index.to_str().ok()?.parse().ok());
            let body = body.collect().await.map_or_default(Collected::to_bytes);
            InsideReply { status: head.status.as_u16(), index, body }
        })
    }
}
