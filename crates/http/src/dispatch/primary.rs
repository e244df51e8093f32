//! Decides whether an ACL write in a secondary datacenter goes to the primary.

use corediscover_catalog::api::acl::decode_token;
use corediscover_catalog::state::key_of;
use corediscover_catalog::state::tables::acl::RowId;

use crate::api::Api;
use crate::handlers::acl::decoded;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::route::Owner;

/// Ends the request with [`HttpError::OtherDatacenter`] if the primary owns the row. Local tokens, auth methods, and
/// the rows that this datacenter had before it became a secondary are written here.
pub(super) async fn require_owner(api: &Api, owner: Owner, request: &Request) -> Result<(), HttpError> {
    let federation = &api.agent.federation;
    let Some(primary) = federation.table().primary else { return Ok(()) };
    request.write_options(&api.agent.identity)?;
    let id = key_of(&request.rest);
    let is_here = match owner {
        Owner::Primary => false,
        // The handler reports an invalid body.
        Owner::NewToken => decoded(request, "", decode_token).map_or(true, |given| given.token.local),
        Owner::Token => federation.owns(RowId::Token(id)).await?,
        Owner::Policy => federation.owns(RowId::Policy(id)).await?,
        Owner::Role => federation.owns(RowId::Role(id)).await?,
        Owner::OwnToken => match request.caller.identity().filter(|_| !request.caller.secret().is_empty()) {
            Some(identity) => federation.owns(RowId::Token(key_of(&identity.accessor_id))).await?,
            None => true,
        },
        Owner::Local => true,
    };
    if is_here { Ok(()) } else { Err(HttpError::OtherDatacenter(primary.to_string())) }
}
