//! Decides whether an ACL write in a secondary datacenter goes to the primary.

use corediscover_model::api::acl::decode_token;
use corediscover_model::catalog::key_of;
use corediscover_model::catalog::tables::acl::RowId;

use crate::http::error::HttpError;
use crate::http::request::Request;
use crate::http::{Api, Route};

/// Ends the request with [`HttpError::OtherDatacenter`] if the primary owns the row. Local tokens, auth methods, and
/// the rows that this datacenter had before it became a secondary are written here.
pub(in crate::http) async fn require_owner(
    api: &Api,
    route: &Route,
    request: &Request,
) -> Result<(), HttpError> {
    let federation = &api.agent.federation;
    let Some(primary) = federation.table().primary else { return Ok(()) };
    request.write_options(&api.agent.identity)?;
    let id = key_of(&request.rest);
    let is_here = match route.path {
        "/v1/acl/bootstrap" | "/v1/acl/policy" | "/v1/acl/role" => false,
        // The handler reports an invalid body.
        "/v1/acl/token" => super::decoded(request, "", decode_token).map_or(true, |given| given.token.local),
        "/v1/acl/token/*" | "/v1/acl/token/*/clone" => federation.owns(RowId::Token(id)).await?,
        "/v1/acl/policy/*" => federation.owns(RowId::Policy(id)).await?,
        "/v1/acl/role/*" => federation.owns(RowId::Role(id)).await?,
        "/v1/acl/logout" => match request.caller.identity().filter(|_| !request.caller.secret().is_empty()) {
            Some(identity) => federation.owns(RowId::Token(key_of(&identity.accessor_id))).await?,
            None => true,
        },
        _ => true,
    };
    if is_here { Ok(()) } else { Err(HttpError::OtherDatacenter(primary.to_string())) }
}
