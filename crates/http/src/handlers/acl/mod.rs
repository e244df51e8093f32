//! `/v1/acl`: tokens, policies and roles. Only servers store them, so clients query a server.
//!
//! The route table defines the permission that each handler requires.

mod auth_methods;
mod authorize;
mod binding_rules;
mod bootstrap;
mod explain;
mod login;
mod policies;
mod roles;
mod rules;
mod templates;
mod tokens;

use corediscover_agent_core::acl::Denied;
use corediscover_agent_core::handle::{Blocking, ProposeError, ServerRead};
use corediscover_base::names::uuid_text;
use corediscover_catalog::encoding::fields::DecodeError;
use corediscover_catalog::encoding::syntax;
use corediscover_catalog::state::tables::acl::{AclError, AclQuery, AclRow};
use corediscover_catalog::state::{CatalogError, Command, Reply, ServerQuery, TableCommand};
use corediscover_host::platform::{HostPlatform, Platform as _};
use hyper::StatusCode;
use serde_json::Value;

pub(crate) use self::auth_methods::{auth_method, auth_methods, delete_auth_method, set_auth_method};
pub(crate) use self::authorize::authorize;
pub(crate) use self::binding_rules::{
    binding_rule, binding_rules, create_binding_rule, delete_binding_rule, update_binding_rule,
};
pub(crate) use self::bootstrap::{bootstrap, replication};
pub(crate) use self::explain::{explain_own, explain_token};
pub(crate) use self::login::{login, logout};
pub(crate) use self::policies::{
    create_policy, delete_policy, policies, policy, policy_by_name, update_policy,
};
pub(crate) use self::roles::{create_role, delete_role, role, role_by_name, roles, update_role};
pub(crate) use self::rules::{translate_rules, translate_token};
pub(crate) use self::templates::{preview_template, template, templates};
pub(crate) use self::tokens::{
    clone_token, create_token, delete_token, own_token, token, tokens, update_token,
};
use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::{ApiResponse, ReadMeta};

/// Reads rows with the options of the request.
async fn read(api: &Api, request: &Request, query: AclQuery) -> Result<(Vec<AclRow>, ReadMeta), HttpError> {
    let options = request.read_options(&api.agent.identity)?;
    let blocking = (options.index > 0).then_some(Blocking { index: options.index, wait: options.wait });
    let read = ServerRead { query: ServerQuery::Acl(query), mode: options.mode, blocking };
    let (response, freshness) = api.agent.consensus.read(read).await?;
    let meta = ReadMeta { index: response.index, freshness, consistency: None };
    Ok((response.rows.into_acl(), meta))
}

/// Writes a row and returns the stored result.
async fn write(api: &Api, command: TableCommand) -> Result<AclRow, HttpError> {
    match api.agent.consensus.propose(Command::Table(command)).await {
        Ok(Reply::Acl(row)) => Ok(*row),
        Err(ProposeError::Rejected(CatalogError::Acl(AclError::NotFound))) => Err(Denied::NotFound.into()),
        Err(error) => Err(error.into()),
        Ok(_) => {
            Err(HttpError::Internal("the server's response does not contain the written object".to_owned()))
        }
    }
}

/// Removes a row. As in Consul, the response does not reveal whether it existed.
async fn remove(api: &Api, command: TableCommand) -> Result<ApiResponse, HttpError> {
    api.agent.consensus.propose(Command::Table(command)).await?;
    Ok(ApiResponse::boolean(true))
}

/// Decodes the body. `what` is the prefix of the error message.
pub(crate) fn decoded<T>(
    request: &Request,
    what: &str,
    decode: impl FnOnce(&Value) -> Result<T, DecodeError>,
) -> Result<T, HttpError> {
    let body = syntax::parse_first(&request.body);
    body.and_then(|body| decode(&body)).map_err(|error| HttpError::Invalid(format!("{what}: {error}")))
}

/// Returns the id in the path. Fails if the body contains a different id.
fn same_id(request: &Request, in_body: &str, what: &str) -> Result<String, HttpError> {
    if in_body.is_empty() || *in_body == request.rest {
        return Ok(request.rest.clone());
    }
    Err(HttpError::Invalid(format!("{what} ID in URL and payload do not match")))
}

fn missing(kind: &str, meta: ReadMeta) -> ApiResponse {
    let text = format!("Requested {kind} does not exist: ACL not found");
    ApiResponse::text(StatusCode::NOT_FOUND, text).meta(meta)
}

fn new_id() -> String {
    uuid_text(rand::random())
}

/// Nanoseconds since the Unix epoch.
fn now() -> u64 {
    HostPlatform.wall_nanoseconds()
}
