//! `/v1/acl/explain`: shows why a token has or lacks a permission.
//!
//! The agent reads the token, its roles and its policies from a server and evaluates them itself, because the
//! verdict also depends on the default policy and the security mode that this agent enforces.

use std::collections::BTreeSet;

use corediscover_agent_core::handle::{ReadMode, ServerRead};
use corediscover_catalog::acl::{ANONYMOUS, Access, DefaultPolicy, Resource, SecurityMode};
use corediscover_catalog::acl_explain::{TokenRules, decide};
use corediscover_catalog::api::acl::{Explanation, parse_permission};
use corediscover_catalog::state::ServerQuery;
use corediscover_catalog::state::tables::acl::{AclQuery, AclRow};

use super::now;
use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

/// The message does not repeat the id, which may be a secret that was passed by mistake.
const NO_TOKEN: &str = "No token has this accessor ID. It may have expired or been deleted.";
const NOT_ENFORCED: &str = "This agent does not enforce ACLs until they are bootstrapped.";
const HIDDEN: &str = "Only a token with acl:read may see the rules behind this result.";
const NOT_STORED: &str = "This agent resolved the token without a server, so its rules cannot be shown.";
const AUDITED: &str = "The security mode is audit. In the mode on, this request will be denied.";
const GUARDED_KEYRING: &str =
    "In the security mode on, the keyring also needs acl:write and a token that does not expire.";
const NO_LIST_POLICY: &str =
    "Listing keys does not need list access, because acl.enable_key_list_policy is off.";

/// Explains a permission of the token whose accessor id is in the path.
pub(crate) async fn explain_token(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let id = request.name("Missing token ID")?;
    let permission = permission(request)?;
    let mode = request.read_options(&api.agent.identity)?.mode;
    if !request.caller.is_restricted() {
        return ApiResponse::value(&Explanation::verdict(true, NOT_ENFORCED));
    }
    let rules = read_rules(api, id, mode).await?.ok_or_else(|| HttpError::NotFound(NO_TOKEN.to_owned()))?;
    ApiResponse::value(&explain(api, rules, id == ANONYMOUS, permission))
}

/// Explains a permission of the request's own token. Without `acl:read`, the response has only the verdict,
/// because even the existence of a rule would reveal a name.
pub(crate) async fn explain_own(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let (resource, access) = permission(request)?;
    let mode = request.read_options(&api.agent.identity)?.mode;
    let Some(identity) = request.caller.identity() else {
        return ApiResponse::value(&Explanation::verdict(true, NOT_ENFORCED));
    };
    let allowed = identity.permissions.allows(resource, access);
    if !identity.permissions.allows(Resource::Acl, Access::Read) {
        return ApiResponse::value(&Explanation::verdict(allowed, HIDDEN));
    }
    let rules = read_rules(api, &identity.accessor_id, mode).await?;
    let explanation = rules
        .map(|rules| explain(api, rules, request.caller.secret().is_empty(), (resource, access)))
        .filter(|explanation| explanation.allowed == allowed);
    ApiResponse::value(&explanation.unwrap_or_else(|| Explanation::verdict(allowed, NOT_STORED)))
}

fn permission(request: &Request) -> Result<(Resource<'_>, Access), HttpError> {
    let query = &request.query;
    parse_permission(query.text("resource"), query.text("name"), query.text("access"))
        .map_err(HttpError::Invalid)
}

/// `is_tokenless` is whether the rules apply to requests without a token.
fn explain(
    api: &Api,
    mut rules: TokenRules,
    is_tokenless: bool,
    (resource, access): (Resource<'_>, Access),
) -> Explanation {
    let acl = &api.agent.acl;
    let mode = acl.security_mode();
    let default = if acl.denies_by_default() { DefaultPolicy::Deny } else { DefaultPolicy::Allow };
    if is_tokenless && mode == SecurityMode::On {
        rules.add_discovery();
    }
    let mut explanation = Explanation::new(&rules, default, resource, access);
    if access == Access::List && !acl.has_key_list_policy() {
        explanation.notes.push(NO_LIST_POLICY.to_owned());
    }
    if resource == Resource::Keyring && mode == SecurityMode::On {
        explanation.notes.push(GUARDED_KEYRING.to_owned());
    }
    if mode == SecurityMode::Audit && explanation.allowed {
        if is_tokenless {
            rules.add_discovery();
        }
        if !decide(&rules, DefaultPolicy::Deny, resource, access).is_allowed {
            explanation.notes.push(AUDITED.to_owned());
        }
    }
    explanation
}

/// Reads only the rows that the token links to, so that the cost does not grow with the tables.
async fn read_rules(api: &Api, id: &str, mode: ReadMode) -> Result<Option<TokenRules>, HttpError> {
    let query = AclQuery::Token { accessor_id: id.to_owned(), now: now() };
    let Some(AclRow::Token(token)) = read_row(api, query, mode).await? else { return Ok(None) };
    let (mut roles, mut policies) = (Vec::new(), Vec::new());
    let mut policy_ids: BTreeSet<_> = token.grants.policies.iter().map(|link| link.id.clone()).collect();
    for link in &token.roles {
        if let Some(AclRow::Role(role)) = read_row(api, AclQuery::Role { id: link.id.clone() }, mode).await? {
            policy_ids.extend(role.grants.policies.iter().map(|link| link.id.clone()));
            roles.push(role);
        }
    }
    for id in policy_ids {
        if let Some(AclRow::Policy(policy)) = read_row(api, AclQuery::Policy { id }, mode).await? {
            policies.push(policy);
        }
    }
    Ok(Some(TokenRules::new(&token, &roles, &policies, &api.agent.identity.datacenter)))
}

async fn read_row(api: &Api, query: AclQuery, mode: ReadMode) -> Result<Option<AclRow>, HttpError> {
    let (response, _) = api.agent.consensus.read(ServerRead::new(ServerQuery::Acl(query), mode)).await?;
    Ok(response.rows.into_acl().pop())
}
