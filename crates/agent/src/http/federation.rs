//! `/v1/operator/federation`, and the `?wan` forms of the agent's routes.

use std::net::SocketAddr;

use corediscover_model::acl::{Access, Resource};
use corediscover_model::membership::{Member, MemberStatus};

use super::Api;
use super::error::HttpError;
use super::request::Request;
use super::response::ApiResponse;
use crate::federation::Failure;

pub(super) async fn show(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let mut report = api.agent.federation.view().await?;
    if api.agent.acl.is_in_force() {
        report.problems.extend(Box::pin(api.agent.federation.replication_problem()).await);
    }
    ApiResponse::value(&report)
}

pub(super) async fn enable(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    api.agent.federation.set_enabled(true).await?;
    Ok(ApiResponse::empty())
}

pub(super) async fn disable(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    api.agent.federation.set_enabled(false).await?;
    Ok(ApiResponse::empty())
}

pub(super) async fn join(api: &Api, request: &Request, address: &str) -> Result<ApiResponse, HttpError> {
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
pub(super) async fn members(api: &Api) -> Result<Vec<Member>, HttpError> {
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
