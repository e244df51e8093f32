//! Resolves the token of a request, and checks the route's permission.

use corediscover_agent_core::acl::{Caller, Denied};
use corediscover_base::secret::Secret;
use corediscover_catalog::acl::{Access, SecurityMode};
use corediscover_catalog::state::tables::acl::AclTokens;
use hyper::HeaderMap;
use hyper::header::AUTHORIZATION;

use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Query;
use crate::route::{Acls, Permission, Route};

/// Consul's token header.
const TOKEN: &str = "x-consul-token";
/// The `Authorization` scheme for tokens (RFC 6750). Case-insensitive.
const BEARER: &str = "Bearer";

/// Whether a caller may send a large body to a route. For `PerItem` routes, the body must be parsed before
/// permissions can be checked, so a large body is accepted only from a caller whose token could allow at
/// least one item.
pub(crate) fn may_send_large_body(route: &Route, caller: &Caller) -> bool {
    // A transaction may consist of reads.
    let needed = if route.takes_value() { Access::Read } else { Access::Write };
    route.permission != Permission::PerItem
        || caller.permissions().is_none_or(|permissions| permissions.allows_any(needed, |_| true))
}

/// The token of a request; empty if there is none. As in Consul, `?token=` takes precedence over the headers.
pub(crate) fn token_of(query: &Query, headers: &HeaderMap) -> Secret {
    let field = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let bearer = field(AUTHORIZATION.as_str()).split_once(' ');
    let bearer =
        bearer.filter(|(scheme, _)| scheme.eq_ignore_ascii_case(BEARER)).map_or("", |(_, token)| token);
    let given = [query.text("token"), field(TOKEN), bearer.trim()];
    given.into_iter().find(|text| !text.is_empty()).unwrap_or_default().into()
}

impl Api {
    /// Resolves the token that `token` returns, and checks that the caller may use the route.
    pub(crate) async fn admitted(
        &self,
        route: &Route,
        parameter: &str,
        token: impl FnOnce() -> Secret,
    ) -> Result<Caller, HttpError> {
        let acl = &self.agent.acl;
        if !acl.is_in_force() {
            if route.acls != Acls::Optional {
                return Err(HttpError::AclDisabled);
            }
            // Keep the token: registrations store it, and need it once this agent enforces the cluster's
            // policy.
            return Ok(Caller::anybody(token()));
        }
        if route.acls == Acls::Bootstrap {
            if acl.security_mode() != SecurityMode::Off {
                return Err(HttpError::Forbidden(
                    "Permission denied: ACL bootstrap no longer allowed in a secured cluster. Create tokens as root \
                     on a member, with `corediscover acl token create`",
                ));
            }
            acl.begin().await?;
        }
        if route.permission == Permission::Anyone {
            return Ok(Caller::default());
        }
        let mut caller = acl.caller(token()).await.map_err(|denied| match denied {
            Denied::NotFound if self.agent.federation.has_primary_failed() => HttpError::Forbidden(
                "Permission denied: this datacenter has no copy of the token, and the primary datacenter is not \
                 available to resolve it. `corediscover operator federation` with a local token shows the cause",
            ),
            Denied::NotFound if self.awaits_acl_bootstrap() => Denied::NotBootstrapped.into(),
            denied => denied.into(),
        })?;
        let node = &self.agent.identity.node_name;
        if route.permission.check(&caller, node, parameter).is_err() {
            // The permission may have been granted a moment ago.
            acl.catch_up(&caller).await;
            caller = acl.caller(caller.secret().clone()).await?;
            route.permission.check(&caller, node, parameter)?;
        }
        Ok(caller)
    }

    /// Whether ACLs have not been bootstrapped yet. False on a client, whose token table is never written, and in a
    /// secondary datacenter, whose management tokens are created in the primary.
    fn awaits_acl_bootstrap(&self) -> bool {
        let catalog = self.agent.replica.load();
        self.agent.acl.security_mode() == SecurityMode::Off
            && catalog.table_index::<AclTokens>() > 1
            && catalog.table::<AclTokens>().bootstrapped() == 0
            && self.agent.federation.table().primary.is_none()
    }
}

#[cfg(test)]
mod tests {
    use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue};

    use super::{TOKEN, token_of};
    use crate::message::request::Query;

    #[test]
    fn token_in_the_url_takes_precedence_over_headers() {
        let mut headers = HeaderMap::new();
        let token = |query: &str, headers: &HeaderMap| {
            token_of(&Query::parse(query).unwrap(), headers).expose().to_owned()
        };
        assert_eq!(token("", &headers), "");
        headers.insert(AUTHORIZATION, HeaderValue::from_static("Basic dXNlcjpwdw=="));
        assert_eq!(token("", &headers), "", "basic auth is meant for a proxy in front of the agent");
        headers.insert(AUTHORIZATION, HeaderValue::from_static("bearer c"));
        assert_eq!(token("token=", &headers), "c");
        headers.insert(TOKEN, HeaderValue::from_static("b"));
        assert_eq!(token("a=b", &headers), "b");
        assert_eq!(token("token=a", &headers), "a");
    }
}
