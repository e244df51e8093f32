//! Runs an admitted request: calls its handler, or forwards it to another datacenter.

mod forward;
mod primary;
mod recheck;

use std::time::Duration;

use corediscover_host::runtime::{compute, compute_each_poll};
use hyper::StatusCode;

use crate::api::Api;
use crate::handlers::read;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::{ApiResponse, ReadMeta};
use crate::route::{Forward, Route};
use crate::router;
use corediscover_agent_core::handle::Freshness;

impl Api {
    /// Handles a request whose route is resolved and whose body has been read.
    pub(crate) async fn respond(&self, route: &Route, request: &Request) -> ApiResponse {
        if let Some(auditor) = request.caller.auditor() {
            Box::pin(self.audit(auditor, route, request)).await;
        }
        let dispatched = if request.has_costly_filter() || self.has_costly_acls(route, request) {
            Box::pin(compute_each_poll(self.dispatch(route, request))).await
        } else {
            self.dispatch(route, request).await
        };
        let mut response = match request.check_filter_work().and(dispatched) {
            Ok(response) => response,
            Err(HttpError::OtherDatacenter(name)) => return self.forward(&name, route, request).await,
            Err(error) => refusal(route, &error),
        };
        if request.has_hidden() {
            response = response.filtered(true);
        } else if route.reports_completeness() && request.is_complete_without_token() {
            response = response.complete();
        }
        if response.is_json() && (request.query.has("pretty") || self.agent.identity.pretty) {
            compute(response.body_bytes() >= read::BYTES_MANY, || response.indent()).await;
        }
        response
    }

    async fn dispatch(&self, route: &Route, request: &Request) -> Result<ApiResponse, HttpError> {
        if let Forward::ToOwner(owner) = route.forward {
            Box::pin(primary::require_owner(self, owner, request)).await?;
        }
        let waits = request.may_wait();
        if !waits && !request.caller.is_restricted() {
            return router::dispatch(route, self, request).await;
        }
        tokio::select! {
            response = self.dispatch_checked(route, request) => response,
            () = self.stop.cancelled(), if waits => Err(HttpError::Stopping),
        }
    }
}

/// Builds the response to a failed request. As in Consul, a read that fails or is denied on a server has the
/// index headers of an empty result, whereas a request that the agent itself rejects has no index headers.
pub(crate) fn refusal(route: &Route, error: &HttpError) -> ApiResponse {
    if let HttpError::Denied(reason) = error {
        tracing::debug!(method = %route.method, route = route.path, "request denied: {reason}");
    }
    let response = error.to_response();
    let was_forbidden = matches!(error, HttpError::Denied(_)) && !route.takes_value();
    if !route.is_indexed() || !(was_forbidden || error.status() == StatusCode::INTERNAL_SERVER_ERROR) {
        return response;
    }
    let freshness = Freshness { known_leader: false, last_contact: Duration::ZERO };
    response.meta(ReadMeta { index: 1, freshness, consistency: None })
}
