//! Takes one HTTP request to its response: finds the route, admits the caller, reads the body and dispatches.

use std::net::IpAddr;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use bytes::Bytes;
use hyper::body::{Body as _, Incoming};
use hyper::header::CACHE_CONTROL;
use hyper::http::request::Parts;
use hyper::{Method, Response, StatusCode};
use parking_lot::Mutex;

use super::body::SMALL_BODY_BYTES_MAX;
use super::request_log::LoggedRequest;
use crate::api::Api;
use crate::api::remote::too_large;
use crate::authorization::admission::token_of;
use crate::authorization::browser;
use crate::dispatch::refusal;
use crate::handlers::connect::mesh::{is_for_intentions, no_intentions};
use crate::message::error::HttpError;
use crate::message::request::{Query, Request};
use crate::message::response::{ApiResponse, Body, deny_by_default, not_found};
use crate::route::Route;
use crate::router::{Target, find, timer};
use crate::ui;
use corediscover_agent_core::acl::{Caller, Denied, Peer};
use corediscover_agent_core::federation::messages::BODY_BYTES_MAX;

/// The header of the FleetLock protocol.
const FLEET_LOCK: &str = "fleet-lock-protocol";
/// The header that announces `translate_wan_addrs`.
const TRANSLATE_ADDRESSES: &str = "x-consul-translate-addresses";
/// The header in which proxies list the client addresses, starting with the original client.
const FORWARDED_FOR: &str = "x-forwarded-for";
/// The response body for a path with invalid escapes.
const BAD_PATH: &str = "400 Bad Request";

impl Api {
    /// Responds to a request. `loopback_port` is the listener's port if it serves plain HTTP on a loopback address.
    pub(super) async fn handle(
        &self,
        request: hyper::Request<Incoming>,
        client: Option<IpAddr>,
        peer: &Peer,
        loopback_port: Option<u16>,
    ) -> Response<Body> {
        let (mut head, body) = request.into_parts();
        let logged = LoggedRequest::begin(&head);
        let allowed =
            self.settings.access.check(&head.method, head.uri.path(), client).and_then(|()| {
                Ok(browser::check(&head.method, &head.headers, loopback_port, &self.settings)?)
            });
        let response = match allowed {
            Ok(()) => self.direct(&mut head, body, client, peer).await,
            Err(error) => self.skip(&head, body).await.err().unwrap_or(error).to_response(),
        };
        let mut response = response.into_response();
        if self.agent.acl.denies_by_default() {
            deny_by_default(response.headers_mut());
        }
        if self.agent.federation.translates() {
            response
                .headers_mut()
                .insert(TRANSLATE_ADDRESSES, hyper::header::HeaderValue::from_static("true"));
        }
        self.settings.headers.add_to(response.headers_mut());
        if let Some(logged) = logged {
            logged.finish(response.status(), client);
        }
        response
    }

    /// Routes a request.
    async fn direct(
        &self,
        head: &mut Parts,
        body: Incoming,
        client: Option<IpAddr>,
        peer: &Peer,
    ) -> ApiResponse {
        let begin = Instant::now();
        let method = head.method.as_str();
        let response = match find(method, head.uri.path()) {
            Target::Route(route, rest) => {
                let rest = rest.into_owned();
                let response = self.admit(route, head, rest, body, client, peer).await;
                timer(route).record(begin.elapsed());
                return response;
            }
            Target::Options(allow) => ApiResponse::empty().allow(&allow),
            Target::MethodNotAllowed(allow) if is_for_intentions(head.uri.path()) => {
                no_intentions(StatusCode::METHOD_NOT_ALLOWED).allow(&allow)
            }
            Target::NotFound if is_for_intentions(head.uri.path()) => {
                no_intentions(StatusCode::NOT_FOUND).of_no_route()
            }
            Target::MethodNotAllowed(allow) => ApiResponse::method_not_allowed(method, &allow),
            Target::Moved(mut path) => {
                if let Some(query) = head.uri.query() {
                    path = format!("{path}?{query}");
                }
                ApiResponse::moved_to(&path).of_no_route()
            }
            Target::Root => ui::root(self.settings.ui, client).of_no_route(),
            Target::Ui(rest) => ui::file(self.settings.ui, client, method, rest).of_no_route(),
            Target::BadPath => ApiResponse::text(StatusCode::BAD_REQUEST, BAD_PATH).of_no_route(),
            Target::NotFound => not_found().of_no_route(),
        };
        self.skip(head, body).await.map_or_else(|error| error.to_response(), |()| response)
    }

    async fn admit(
        &self,
        route: &Route,
        head: &mut Parts,
        rest: String,
        body: Incoming,
        client: Option<IpAddr>,
        peer: &Peer,
    ) -> ApiResponse {
        let Some(query) = Query::parse(head.uri.query().unwrap_or("")) else {
            let error = HttpError::invalid("Invalid query parameters");
            return refusal(route, &self.skip(head, body).await.err().unwrap_or(error));
        };
        let token = || token_of(&query, &head.headers);
        let remote = self.remote_datacenter(route, &rest, &query);
        let policy = self.agent.acl.mode_and_policy();
        let admitted = match &remote {
            Some(_) if body.size_hint().lower() > BODY_BYTES_MAX as u64 => Err(too_large()),
            Some(name)
                if body.size_hint().upper().is_none_or(|bytes| bytes > SMALL_BODY_BYTES_MAX as u64) =>
            {
                Box::pin(self.admitted_remotely(name, route, &rest, token())).await
            }
            // The other datacenter checks the token, which need not exist here.
            Some(_) => Ok(Caller::anybody(token())),
            None => self.admitted_by_cluster(route, &rest, &query, token).await,
        };
        let mut caller = match admitted {
            Ok(caller) => self.audited(caller, route, peer, &head.headers),
            Err(error) => {
                if route.takes_snapshot() && matches!(error, HttpError::Denied(Denied::Lacks(_))) {
                    Box::pin(self.audit_refused_snapshot(token(), route, peer, &head.headers)).await;
                }
                return refusal(route, &self.skip(head, body).await.err().unwrap_or(error));
            }
        };
        let body = if head.method != Method::GET && !body.is_end_stream() {
            match self.body(route, &query, &caller, head, body).await {
                Ok(body) => body,
                Err(error) => return refusal(route, &error),
            }
        } else {
            Bytes::new()
        };
        // A client can delay its body until the cluster is secured, and must not keep its earlier permissions.
        if remote.is_none() && self.agent.acl.mode_and_policy() != policy {
            match Box::pin(self.admitted(route, &rest, token)).await {
                Ok(current) => caller = self.audited(current, route, peer, &head.headers),
                Err(error) => return refusal(route, &error),
            }
        }
        let is_fleet_lock = head.headers.get(FLEET_LOCK).is_some_and(|value| value == "true");
        let cache_control = head.headers.get(CACHE_CONTROL).and_then(|value| value.to_str().ok());
        let cache_control = cache_control.unwrap_or_default().to_owned();
        let forwarded_for = head.headers.get(FORWARDED_FOR).and_then(|value| value.to_str().ok());
        let forwarded_for = forwarded_for.and_then(|all| all.split(',').next()?.trim().parse().ok());
        let hides = AtomicBool::new(false);
        let waits = self.settings.limits.waits;
        let request = Request {
            rest,
            query,
            body,
            client,
            peer: route.needs_peer().then(|| Box::new(*peer)),
            forwarded_for,
            is_fleet_lock,
            cache_control,
            caller,
            hides,
            filter_work: Mutex::default(),
            origin: None,
            waits,
        };
        // Drop the URI and headers, which would keep the 8 KiB read buffer alive while a blocking query waits.
        (head.uri, head.headers) = Default::default();
        match remote {
            Some(name) => self.forward(&name, route, &request).await,
            None => self.respond(route, &request).await,
        }
    }
}
