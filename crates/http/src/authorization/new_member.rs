//! Authorizes requests to a new member that has not reached a server yet, and so does not know the cluster's
//! ACL policy.

use corediscover_agent_core::acl::{Caller, Denied};
use corediscover_base::secret::Secret;

use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Query;
use crate::route::{NewMember, Route};

impl Api {
    /// Like [`Api::admitted`], but a request that involves the cluster first waits for the cluster's ACL
    /// policy.
    pub(crate) async fn admitted_by_cluster(
        &self,
        route: &Route,
        parameter: &str,
        query: &Query,
        token: impl FnOnce() -> Secret,
    ) -> Result<Caller, HttpError> {
        let acl = &self.agent.acl;
        if acl.cluster_policy().is_none() && route.new_member != NewMember::Serves {
            // `status` and `doctor` send stale reads to find out why an agent has not joined. The replica is empty, so waiting
            // would only delay them.
            if query.has("stale") && !query.has("index") && self.agent.replica.load().cluster().is_none() {
                match route.new_member {
                    NewMember::EmptyIfStale => return Ok(Caller::default()),
                    NewMember::FailsIfStale => return Err(Denied::PolicyUnknown.into()),
                    NewMember::Serves | NewMember::Waits => {}
                }
            }
            acl.await_cluster_policy().await?;
        }
        self.admitted(route, parameter, token).await
    }
}
