//! Makes sure that no request completes under permissions that were changed before it began.
//!
//! A request is admitted with a cached token. Servers check that token with everything that the handler sends
//! them (`api::checked_consensus`). For the rest, the replica has every change to the token after a read barrier.
//! If the permissions turn out to be different, the response is discarded and the handler runs again. It also
//! runs again if the target of its write has another owner than when it was authorized (`Caller::guard`).

use std::pin::pin;
use std::sync::atomic::Ordering;

use crate::api::Api;
use crate::api::checked_consensus::run_as;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;
use crate::route::{Permission, Recheck, Route};
use crate::router::dispatch;
use corediscover_agent_core::acl::Caller;

/// How often a handler runs again before the request fails.
const REPEATS_MAX: usize = 32;

/// Whether the permissions select the rows of the response, so that its index must rise when they change.
fn is_filtered(route: &Route, request: &Request) -> bool {
    match route.recheck {
        Recheck::FilteredRead => true,
        Recheck::KvRead => request.lists_keys(),
        Recheck::Read | Recheck::InLog | Recheck::BarrierFirst => false,
    }
}

/// The index of a blocking query; 0 for other requests.
fn awaited_index(request: &Request) -> u64 {
    request.query.text("index").parse().unwrap_or(0)
}

impl Api {
    /// Calls the handler of a route, and again whenever the caller's permissions have changed meanwhile.
    pub(super) async fn dispatch_checked(
        &self,
        route: &Route,
        request: &Request,
    ) -> Result<ApiResponse, HttpError> {
        match self.attempt(route, request, request.caller.changed_at()).await {
            Some(response) => response,
            None => Box::pin(self.repeat(route, request)).await,
        }
    }

    async fn repeat(&self, route: &Route, request: &Request) -> Result<ApiResponse, HttpError> {
        for _ in 0..REPEATS_MAX {
            let caller = self.admitted(route, &request.rest, || request.caller.secret().clone()).await?;
            let mut changed_at = caller.changed_at();
            // The permissions can also change while the token does not, as when the agent gets another default token.
            if request.may_wait() && changed_at <= awaited_index(request) {
                changed_at = self.agent.replica.load().index();
            }
            let again = request.at_once(caller);
            if let Some(response) = self.attempt(route, &again, changed_at).await {
                request.hides.store(again.has_hidden(), Ordering::Relaxed);
                *request.filter_work.lock() = again.filter_work.into_inner();
                return response;
            }
        }
        Err(HttpError::Internal(format!(
            "the permissions of the token, or the owner of the target, changed {REPEATS_MAX} times during the \
             request; send the request again"
        )))
    }

    /// Runs the handler once. Returns `None` if the request had no effect and must be authorized again.
    /// `changed_at` is the index at which the caller's permissions last changed.
    async fn attempt(
        &self,
        route: &Route,
        request: &Request,
        changed_at: u64,
    ) -> Option<Result<ApiResponse, HttpError>> {
        let (acl, caller) = (&self.agent.acl, &request.caller);
        let is_final = route.recheck == Recheck::BarrierFirst;
        if is_final {
            acl.catch_up(caller).await;
        }
        // Receiving the body may have taken long enough for the token to expire.
        if route.method != "GET" && acl.is_outdated(caller) && self.has_changed(caller).await {
            return None;
        }
        let changed_at = if is_filtered(route, request) { changed_at } else { 0 };
        // An index beyond the replica's would make the next blocking query miss the changes up to it.
        let lowest_index = changed_at.min(self.agent.replica.load().index());
        let waits = request.may_wait() && route.method == "GET" && route.permission != Permission::Anyone;
        let handler = pin!(dispatch(route, self, request));
        let (response, run) = if waits {
            tokio::select! {
                biased;
                done = run_as(caller, handler) => done,
                () = self.until_changed(request, changed_at) => return None,
            }
        } else {
            run_as(caller, handler).await
        };
        match run.refusal {
            Some(Err(denied)) => return Some(Err(denied.into())),
            _ if run.has_written || is_final => return Some(response),
            Some(Ok(())) => return None,
            None => {}
        }
        if !run.has_contacted_leader
            && !["stale", "max_stale", "cached"].iter().any(|name| request.query.has(name))
        {
            acl.catch_up(caller).await;
        }
        if (waits || acl.is_outdated(caller)) && self.has_changed(caller).await {
            return None;
        }
        Some(response.map(|response| response.index_at_least(lowest_index)))
    }

    /// Completes when a blocking query must return because of its caller's permissions.
    async fn until_changed(&self, request: &Request, changed_at: u64) {
        if (1..changed_at).contains(&awaited_index(request)) {
            // The client's last result was filtered with the earlier permissions.
            Box::pin(self.agent.replica.wait_applied(changed_at)).await;
        } else {
            self.agent.acl.changed(&request.caller).await;
        }
    }

    async fn has_changed(&self, caller: &Caller) -> bool {
        let current = Box::pin(self.agent.acl.caller(caller.secret().clone())).await;
        !current.is_ok_and(|current| current.permissions() == caller.permissions())
    }
}
