//! `/v1/acl/login` and `/v1/acl/logout`: exchange a JWT for a token, and delete that token.

use corediscover_agent_core::handle::{NoLeader, Order, OrderError, OrderReply, ProposeError, ReadMode};
use corediscover_catalog::acl::jwt::LoginError;
use corediscover_catalog::api::acl::{LoginRequest, TokenRow};
use corediscover_catalog::login::{Bindings, Jwt};
use corediscover_catalog::state::tables::acl::{
    AclAuthMethodCommand, AclError, AclQuery, AclRow, AclTokenCommand, Token,
};
use corediscover_catalog::state::{CatalogError, TableCommand};
use hyper::StatusCode;

use super::auth_methods::{current_rows, has_table};
use super::tokens::found;
use super::{decoded, new_id, now, remove, write};
use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

/// How often a JWT is verified if its auth method, or a role or policy that it binds, changes during the login.
const ATTEMPTS_MAX: usize = 3;

pub(crate) async fn login(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let login = decoded(request, "Failed to decode request body", LoginRequest::decode)?;
    let description = login.description().map_err(HttpError::Invalid)?;
    for _ in 0..ATTEMPTS_MAX {
        let Bindings { revision, roles, grants } = verify(api, &login).await?;
        let token = Box::new(Token {
            accessor_id: Jwt::parse(login.bearer_token.expose())?
                .accessor_id(&login.auth_method, rand::random()),
            secret_id: new_id().into(),
            description: description.clone(),
            auth_method: login.auth_method.clone(),
            created_at: now(),
            roles,
            grants,
            ..Token::default()
        });
        match write(api, TableCommand::AclAuthMethods(AclAuthMethodCommand::Login { token, revision })).await
        {
            Err(HttpError::Propose(ProposeError::Rejected(CatalogError::Acl(
                AclError::LoginOutdated | AclError::NoLink { .. },
            )))) => {}
            Err(HttpError::Propose(error)) if error.is_over_limit() => {
                return Ok(ApiResponse::text(StatusCode::TOO_MANY_REQUESTS, error.to_string()));
            }
            written => return ApiResponse::value(&found(&written?).map(|token| TokenRow::new(token, true))),
        }
    }
    Err(HttpError::Internal(AclError::LoginOutdated.to_string()))
}

async fn verify(api: &Api, login: &LoginRequest) -> Result<Bindings, HttpError> {
    let method = login.auth_method.clone();
    if !has_table(api, ReadMode::Default).await? {
        return Err(LoginError::NoMethod(method).into());
    }
    let (bearer, datacenter) = (login.bearer_token.clone(), api.agent.identity.datacenter.clone());
    match api.agent.consensus.order(Order::VerifyLogin { method, bearer, datacenter }).await {
        Ok(OrderReply::Verified(result)) => Ok(*result?),
        Ok(_) | Err(OrderError::NoLeader(_)) => Err(NoLeader.into()),
        Err(error) => Err(HttpError::Internal(error.to_string())),
    }
}

/// Deletes the request's own token. That needs no permission, but the token must come from a login.
pub(crate) async fn logout(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let secret = request.caller.secret();
    if secret.is_empty() {
        return Ok(ApiResponse::text(StatusCode::UNAUTHORIZED, "Supplied token does not exist"));
    }
    match current_rows(api, AclQuery::TokenWithSecret { secret: secret.hash(), now: now() }).await?.pop() {
        Some(AclRow::Token(Token { accessor_id, auth_method, .. })) if !auth_method.is_empty() => {
            remove(api, TableCommand::AclTokens(AclTokenCommand::Delete { accessor_id })).await
        }
        _ => Err(HttpError::Forbidden("Permission denied: token wasn't created via login")),
    }
}
