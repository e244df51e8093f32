//! `/v1/acl/token`: creates, reads, updates, clones and deletes ACL tokens.

use corediscover_agent_core::acl::Denied;
use corediscover_agent_core::handle::{ReadMode, ServerRead};
use corediscover_base::names::is_uuid;
use corediscover_base::secret::Secret;
use corediscover_catalog::acl::{Access, Resource, templates};
use corediscover_catalog::api::acl::{TokenRow, changed_token, check_id, decode_token, new_token};
use corediscover_catalog::state::tables::acl::{AclQuery, AclRow, AclTokenCommand, Token};
use corediscover_catalog::state::{ServerQuery, TableCommand};
use hyper::StatusCode;

use super::{decoded, new_id, now, read, remove, same_id, write};
use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::{ApiResponse, ReadMeta};

const NOT_DECODED: &str = "Token decoding failed";
const SEVERAL_FILTERS: &str = "can only filter by one of policy, role, serviceName, or methodName at a time";
const NO_ID: &str = "Missing token ID";

/// Lists tokens, optionally filtered by one of `?policy=`, `?role=`, `?servicename=` and `?authmethod=`.
pub(crate) async fn tokens(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let given = |name: &str| Some(request.query.text(name)).filter(|text| !text.is_empty());
    let (policy, role, service) = (given("policy"), given("role"), given("servicename"));
    if [policy, role, service, given("authmethod")].iter().flatten().count() > 1 {
        return Err(HttpError::Internal(SEVERAL_FILTERS.to_owned()));
    }
    let (rows, meta) = read(api, request, AclQuery::Tokens { now: now() }).await?;
    let fits = |token: &&Token| {
        let grants = &token.grants;
        let is_for = |name: &str| {
            grants.service_identities.iter().any(|one| one.service_name == name)
                || grants
                    .templated_policies
                    .iter()
                    .any(|one| one.template == templates::SERVICE.name && one.name == name)
        };
        policy.is_none_or(|id| grants.policies.iter().any(|link| link.id == id))
            && role.is_none_or(|id| token.roles.iter().any(|link| link.id == id))
            && service.is_none_or(is_for)
            && given("authmethod").is_none_or(|name| token.auth_method.eq_ignore_ascii_case(name))
    };
    let may_see = sees_secrets(request);
    let shown = rows.iter().filter_map(found).filter(fits).map(|token| TokenRow::new(token, may_see));
    Ok(ApiResponse::value(&shown.collect::<Vec<_>>())?.meta(meta))
}

pub(crate) async fn token(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let (rows, meta) = with_id(api, request).await?;
    match rows.iter().find_map(found) {
        Some(token) => Ok(ApiResponse::value(&TokenRow::new(token, sees_secrets(request)))?.meta(meta)),
        None => Ok(unknown(meta)),
    }
}

/// The row of the token whose accessor id is in the path, if there is one.
pub(super) async fn with_id(api: &Api, request: &Request) -> Result<(Vec<AclRow>, ReadMeta), HttpError> {
    let accessor_id = request.name(NO_ID)?.to_owned();
    check_id(&accessor_id)
        .map_err(|error| HttpError::Internal(format!("failed acl token lookup: {error}")))?;
    read(api, request, AclQuery::Token { accessor_id, now: now() }).await
}

/// Returns the request's own token. A request without a token gets "not found", not the anonymous token.
pub(crate) async fn own_token(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let secret = request.caller.secret();
    let query = AclQuery::TokenWithSecret { secret: secret.hash(), now: now() };
    let (rows, meta) = read(api, request, query).await?;
    match rows.iter().find_map(found).filter(|_| !secret.is_empty()) {
        Some(token) => Ok(ApiResponse::value(&TokenRow::new(token, true))?.meta(meta)),
        // The request was admitted, so the token is a global one without a copy here.
        None => match api.agent.federation.table().primary.filter(|_| !secret.is_empty()) {
            Some(primary) => Err(HttpError::OtherDatacenter(primary.to_string())),
            None => Ok(unknown(meta)),
        },
    }
}

/// The response for an unknown token. Clients rely on 403 here, although Consul returns 404 for policies and
/// roles.
pub(super) fn unknown(meta: ReadMeta) -> ApiResponse {
    ApiResponse::text(StatusCode::FORBIDDEN, Denied::NotFound.to_string()).meta(meta)
}

pub(super) fn found(row: &AclRow) -> Option<&Token> {
    if let AclRow::Token(token) = row { Some(token) } else { None }
}

/// Secrets are visible to callers with `acl:write`.
fn sees_secrets(request: &Request) -> bool {
    request.caller.allows(Resource::Acl, Access::Write)
}

pub(crate) async fn create_token(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let given = decoded(request, NOT_DECODED, decode_token)?;
    let mut token = new_token(given, now()).map_err(HttpError::Internal)?;
    if token.accessor_id.is_empty() {
        token.accessor_id = new_id();
    }
    if token.secret_id.is_empty() {
        token.secret_id = new_id().into();
    }
    set(api, AclTokenCommand::Create(Box::new(token))).await
}

pub(crate) async fn update_token(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let mut given = decoded(request, NOT_DECODED, decode_token)?;
    given.token.accessor_id = same_id(request, &given.token.accessor_id, "Token Accessor")?;
    let token = changed_token(given, now()).map_err(HttpError::Internal)?;
    set(api, AclTokenCommand::Update(Box::new(token))).await
}

pub(crate) async fn clone_token(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let given = decoded(request, NOT_DECODED, decode_token)?;
    let token = Token {
        accessor_id: new_id(),
        secret_id: new_id().into(),
        description: given.token.description,
        created_at: now(),
        ..Token::default()
    };
    set(api, AclTokenCommand::Clone { of: request.name(NO_ID)?.to_owned(), token: Box::new(token) }).await
}

async fn set(api: &Api, command: AclTokenCommand) -> Result<ApiResponse, HttpError> {
    let written = write(api, TableCommand::AclTokens(command)).await?;
    ApiResponse::value(&found(&written).map(|token| TokenRow::new(token, true)))
}

pub(crate) async fn delete_token(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let accessor_id = request.name(NO_ID)?.to_owned();
    if !is_uuid(&accessor_id) {
        return Err(HttpError::Internal("Accessor ID is missing or an invalid UUID".to_owned()));
    }
    let own = request.caller.secret();
    if !own.is_empty() && has_secret(api, &accessor_id, own).await? {
        let text = "Deletion of the request's authorization token is not permitted";
        return Err(HttpError::Internal(text.to_owned()));
    }
    if let Some(configured) = api.agent.acl.initial_management()
        && has_secret(api, &accessor_id, configured).await?
    {
        return Err(HttpError::Invalid(format!(
            "The token was not deleted: its secret is set as `acl.tokens.initial_management` on {}, so it would be \
             created again. Remove that setting from every agent, restart them, and then delete the token",
            api.agent.identity.node_name
        )));
    }
    remove(api, TableCommand::AclTokens(AclTokenCommand::Delete { accessor_id })).await
}

/// Whether the token with this accessor id has this secret.
async fn has_secret(api: &Api, accessor_id: &str, secret: &Secret) -> Result<bool, HttpError> {
    let query = ServerQuery::Acl(AclQuery::TokenWithSecret { secret: secret.hash(), now: now() });
    let rows = api.agent.consensus.read(ServerRead::new(query, ReadMode::Default)).await?.0.rows.into_acl();
    Ok(rows.iter().filter_map(found).any(|token| token.accessor_id.eq_ignore_ascii_case(accessor_id)))
}
