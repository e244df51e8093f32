//! In security mode `audit`, records the requests that mode `on` would deny.

use corediscover_agent_core::acl::{Auditor, Caller, Peer, RequestSource};
use corediscover_base::secret::Secret;
use corediscover_catalog::acl::{Access, Resource};
use hyper::HeaderMap;
use hyper::header::{HeaderValue, USER_AGENT};

use super::audited_rows;
use crate::api::Api;
use crate::message::request::Request;
use crate::route::Route;

impl Api {
    /// In security mode `audit`, gives the caller an auditor.
    pub(crate) fn audited(&self, caller: Caller, route: &Route, peer: &Peer, headers: &HeaderMap) -> Caller {
        self.agent.acl.audited(caller, || RequestSource {
            method: route.method,
            route: route.path,
            peer: *peer,
            user_agent: headers.get(USER_AGENT).map_or_default(HeaderValue::as_bytes),
        })
    }

    /// Audits the route's own permission and the rows of a listing. This precedes the handler, because a blocking
    /// query may wait for longer than the audit lasts. The handler's checks are audited as they happen.
    pub(crate) async fn audit(&self, auditor: &Auditor, route: &Route, request: &Request) {
        // The request was admitted with this permission, so the check only informs the auditor.
        drop(route.permission.check(&request.caller, &self.agent.identity.node_name, &request.rest));
        audited_rows::audit(self, auditor, route.audit, request).await;
        auditor.note_unknown_token();
    }

    /// A snapshot contains every token, so even an audit refuses it without `acl:write`. It is listed nevertheless,
    /// because the backup job needs a token.
    pub(crate) async fn audit_refused_snapshot(
        &self,
        token: Secret,
        route: &Route,
        peer: &Peer,
        headers: &HeaderMap,
    ) {
        let Ok(caller) = self.agent.acl.caller(token).await else { return };
        if let Some(auditor) = self.audited(caller, route, peer, headers).auditor() {
            auditor.record(Resource::Acl, Access::Write);
        }
    }
}
