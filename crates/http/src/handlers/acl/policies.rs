//! `/v1/acl/policy`: creates, reads, updates and deletes ACL policies.

use corediscover_catalog::acl::rules;
use corediscover_catalog::api::acl::{PolicyRow, PolicyStub, check_id, check_policy, decode_policy};
use corediscover_catalog::state::TableCommand;
use corediscover_catalog::state::tables::acl::{AclPolicyCommand, AclQuery, AclRow, Policy};

use super::{decoded, missing, new_id, read, remove, same_id, write};
use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

const NOT_DECODED: &str = "Policy decoding failed";

pub(crate) async fn policies(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let (rows, meta) = read(api, request, AclQuery::Policies).await?;
    Ok(ApiResponse::value(&rows.iter().filter_map(found).map(PolicyStub::from).collect::<Vec<_>>())?
        .meta(meta))
}

pub(crate) async fn policy(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let id = request.name("Missing policy ID")?;
    check_id(id).map_err(|error| HttpError::Internal(format!("failed acl policy lookup: {error}")))?;
    one(api, request, AclQuery::Policy { id: id.to_owned() }).await
}

pub(crate) async fn policy_by_name(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let name = request.name("Missing policy Name")?.to_owned();
    one(api, request, AclQuery::PolicyNamed { name }).await
}

async fn one(api: &Api, request: &Request, query: AclQuery) -> Result<ApiResponse, HttpError> {
    let (rows, meta) = read(api, request, query).await?;
    match rows.iter().find_map(found) {
        Some(policy) => Ok(ApiResponse::value(&PolicyRow::from(policy))?.meta(meta)),
        None => Ok(missing("policy", meta)),
    }
}

fn found(row: &AclRow) -> Option<&Policy> {
    if let AclRow::Policy(policy) = row { Some(policy) } else { None }
}

pub(crate) async fn create_policy(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let policy = decoded(request, NOT_DECODED, decode_policy)?;
    if !policy.id.is_empty() {
        return Err(HttpError::invalid("Cannot specify the ID when creating a new policy"));
    }
    let policy = Policy { id: new_id(), ..policy };
    set(api, policy, AclPolicyCommand::Create).await
}

pub(crate) async fn update_policy(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let policy = decoded(request, NOT_DECODED, decode_policy)?;
    let policy = Policy { id: same_id(request, &policy.id, "Policy")?, ..policy };
    set(api, policy, AclPolicyCommand::Update).await
}

async fn set(
    api: &Api,
    policy: Policy,
    command: impl FnOnce(Box<Policy>) -> AclPolicyCommand,
) -> Result<ApiResponse, HttpError> {
    let policy = Policy { rules: rules::for_storage(policy.rules), ..policy };
    check_policy(&policy).map_err(HttpError::Internal)?;
    let written = write(api, TableCommand::AclPolicies(command(Box::new(policy)))).await?;
    ApiResponse::value(&found(&written).map(PolicyRow::from))
}

pub(crate) async fn delete_policy(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let id = request.name("Missing policy ID")?.to_owned();
    remove(api, TableCommand::AclPolicies(AclPolicyCommand::Delete { id })).await
}
