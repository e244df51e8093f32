//! Authorizes requests to a new member that has not reached a server yet, and so does not know the cluster's
//! ACL policy.

use corediscover_model::acl::Secret;

use super::error::HttpError;
use super::permission::Permission;
use super::request::Query;
use super::{Api, Route};
use crate::acl::{Caller, Denied};

/// Routes that check permissions in the handler and read only the replica.
const OF_THE_REPLICA: [&str; 3] = ["/v1/agent/explain", "/v1/agent/history", "/v1/operator/reboot-lock"];
/// Routes below `/v1/agent/` that affect the cluster and whose token no server checks afterwards.
const CHANGE_THE_CLUSTER: [&str; 4] =
    ["connect/ca/leaf/", "force-leave/", "maintenance", "service/maintenance/"];

/// Whether a route concerns only this agent. Such routes follow the agent's own configuration, so that an operator can examine a new
/// member and make it join.
fn is_local(route: &Route) -> bool {
    match route.path.strip_prefix("/v1/agent/") {
        Some(rest) => !reads_replica(route) && !CHANGE_THE_CLUSTER.iter().any(|path| rest.starts_with(path)),
        None => route.permission == Permission::Anyone && !route.path.starts_with("/v1/acl/"),
    }
}

fn reads_replica(route: &Route) -> bool {
    route.method == "GET" && OF_THE_REPLICA.iter().any(|path| route.path.starts_with(path))
}

impl Api {
    /// Like [`Api::admitted`], but a request that involves the cluster first waits for the cluster's ACL
    /// policy.
    pub(super) async fn admitted_by_cluster(
        &self,
        route: &Route,
        parameter: &str,
        query: &Query,
        token: impl FnOnce() -> Secret,
    ) -> Result<Caller, HttpError> {
        let acl = &self.agent.acl;
        if acl.cluster_policy().is_none() && !is_local(route) {
            // `status` and `doctor` send stale reads to find out why an agent has not joined. The replica is empty, so waiting
            // would only delay them.
            if query.has("stale") && !query.has("index") && self.agent.replica.load().cluster().is_none() {
                if route.permission == Permission::Visible {
                    return Ok(Caller::default());
                }
                if reads_replica(route) {
                    return Err(Denied::PolicyUnknown.into());
                }
            }
            acl.await_cluster_policy().await?;
        }
        self.admitted(route, parameter, token).await
    }
}
