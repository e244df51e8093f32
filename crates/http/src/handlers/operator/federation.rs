//! `/v1/operator/federation`, and the `?wan` forms of the agent's routes.

use std::net::SocketAddr;
use std::time::Duration;

use corediscover_agent_core::federation::Failure;
use corediscover_catalog::acl::{Access, Level, Resource, SECURITY_PATH, SecurityStatus};
use corediscover_catalog::federation::Problem;
use corediscover_gossip::{Member, MemberStatus};
use futures_util::future::join_all;
use tokio::time::timeout;

use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

/// How long the report waits for another datacenter's ACL policy.
const SECURITY_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) async fn show(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let mut report = api.agent.federation.view().await?;
    if api.agent.acl.is_in_force() {
        report.problems.extend(Box::pin(api.agent.federation.replication_problem()).await);
    }
    let checks: Vec<_> =
        report.datacenters.iter().skip(1).map(|view| acl_mismatch(api, &view.name)).collect();
    let mismatches = join_all(checks).await;
    report.problems.extend(mismatches.into_iter().flatten());
    ApiResponse::value(&report)
}

/// Reports that only one of two datacenters has ACLs. An unreachable datacenter is reported elsewhere.
async fn acl_mismatch(api: &Api, other: &str) -> Option<Problem> {
    let request = api.outgoing("GET", SECURITY_PATH, &Request::default()).ok()?;
    let body = timeout(SECURITY_TIMEOUT, api.send_expecting_success(other, request)).await.ok()?.ok()?;
    let own = api.agent.identity.datacenter.as_str();
    let (open, protected) = match (
        api.agent.acl.is_in_force(),
        serde_json::from_slice::<SecurityStatus>(&body).ok()?.default_policy != Level::Off,
    ) {
        (true, false) => (other, own),
        (false, true) => (own, other),
        _ => return None,
    };
    Some(Problem {
        is_error: false,
        message: format!("{protected} has ACLs, but {open} has none"),
        cause: format!(
            "anybody can change {open} through any agent, and its local users can read the shared key"
        ),
        fix: format!("enable ACLs in {open}, for example with `corediscover fleet secure`"),
    })
}

pub(crate) async fn enable(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    api.agent.federation.set_enabled(true).await?;
    Ok(ApiResponse::empty())
}

pub(crate) async fn disable(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    api.agent.federation.set_enabled(false).await?;
    Ok(ApiResponse::empty())
}

pub(crate) async fn join(api: &Api, request: &Request, address: &str) -> Result<ApiResponse, HttpError> {
    let federation = &api.agent.federation;
    // Permission for one agent must not open a port on all servers.
    if !federation.table().mode.is_open() {
        request.caller.check(Resource::Operator, Access::Write)?;
    }
    let message =
        |cause: &dyn std::fmt::Display| format!("1 error occurred:\n\t* Failed to join {address}: {cause}");
    match federation.join(address).await {
        Ok(()) => Ok(ApiResponse::empty()),
        Err(Failure::Refused(cause, fix)) => Err(Failure::Refused(message(&cause), fix).into()),
        Err(failure) => Err(HttpError::Internal(message(&failure))),
    }
}

/// The servers of all datacenters, named `NODE.DATACENTER`.
pub(crate) async fn members(api: &Api) -> Result<Vec<Member>, HttpError> {
    let mut members = Vec::new();
    for datacenter in api.agent.federation.view().await?.datacenters {
        members.extend(datacenter.servers.into_iter().filter_map(|server| {
            let address: SocketAddr = server.address.parse().ok()?;
            Some(Member {
                name: format!("{}.{}", server.node, datacenter.name),
                address: address.ip(),
                port: address.port(),
                tags: server.tags.into(),
                status: if server.alive { MemberStatus::Alive } else { MemberStatus::Failed },
                incarnation: 0,
            })
        }));
    }
    Ok(members)
}
