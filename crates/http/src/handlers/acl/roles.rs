//! `/v1/acl/role`: creates, reads, updates and deletes ACL roles.

use corediscover_catalog::api::acl::{RoleRow, check_id, check_role, decode_role};
use corediscover_catalog::state::TableCommand;
use corediscover_catalog::state::tables::acl::{AclQuery, AclRoleCommand, AclRow, Role};

use super::{decoded, missing, new_id, read, remove, same_id, write};
use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

const NOT_DECODED: &str = "Role decoding failed";

/// Lists roles. `?policy=ID` selects the roles linked to that policy.
pub(crate) async fn roles(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let policy = request.query.text("policy");
    let (rows, meta) = read(api, request, AclQuery::Roles).await?;
    let fits = |role: &&Role| policy.is_empty() || role.grants.policies.iter().any(|link| link.id == policy);
    let fitting = rows.iter().filter_map(found).filter(fits);
    Ok(ApiResponse::value(&fitting.map(RoleRow::from).collect::<Vec<_>>())?.meta(meta))
}

pub(crate) async fn role(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let id = request.name("Missing role ID")?;
    check_id(id).map_err(|error| HttpError::Internal(format!("failed acl role lookup: {error}")))?;
    one(api, request, AclQuery::Role { id: id.to_owned() }).await
}

pub(crate) async fn role_by_name(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let name = request.name("Missing role Name")?.to_owned();
    one(api, request, AclQuery::RoleNamed { name }).await
}

async fn one(api: &Api, request: &Request, query: AclQuery) -> Result<ApiResponse, HttpError> {
    let (rows, meta) = read(api, request, query).await?;
    match rows.iter().find_map(found) {
        Some(role) => Ok(ApiResponse::value(&RoleRow::from(role))?.meta(meta)),
        None => Ok(missing("role", meta)),
    }
}

fn found(row: &AclRow) -> Option<&Role> {
    if let AclRow::Role(role) = row { Some(role) } else { None }
}

pub(crate) async fn create_role(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let role = decoded(request, NOT_DECODED, decode_role)?;
    if !role.id.is_empty() {
        return Err(HttpError::invalid("Role ID in URL and payload do not match"));
    }
    set(api, Role { id: new_id(), ..role }, AclRoleCommand::Create).await
}

pub(crate) async fn update_role(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let role = decoded(request, NOT_DECODED, decode_role)?;
    let role = Role { id: same_id(request, &role.id, "Role")?, ..role };
    set(api, role, AclRoleCommand::Update).await
}

async fn set(
    api: &Api,
    role: Role,
    command: impl FnOnce(Box<Role>) -> AclRoleCommand,
) -> Result<ApiResponse, HttpError> {
    check_role(&role).map_err(HttpError::Internal)?;
    let written = write(api, TableCommand::AclRoles(command(Box::new(role)))).await?;
    ApiResponse::value(&found(&written).map(RoleRow::from))
}

pub(crate) async fn delete_role(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let id = request.name("Missing role ID")?.to_owned();
    remove(api, TableCommand::AclRoles(AclRoleCommand::Delete { id })).await
}
