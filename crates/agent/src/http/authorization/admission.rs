//! Per-route permissions, and authentication of requests.

use corediscover_model::acl::{Access, Resource, Secret, SecurityMode};
use corediscover_model::catalog::tables::acl::AclTokens;
use hyper::HeaderMap;
use hyper::header::AUTHORIZATION;

use super::error::HttpError;
use super::request::Query;
use super::{Api, Route};
use crate::acl::{Caller, Denied};

/// Consul's token header.
const TOKEN: &str = "x-consul-token";
/// The `Authorization` scheme for tokens (RFC 6750). Case-insensitive.
const BEARER: &str = "Bearer";
/// The ACL bootstrap route. It also works while enforcement is deferred until the cluster has tokens.
const BOOTSTRAP: &str = "/v1/acl/bootstrap";
/// Path prefixes that require ACLs to be enabled.
const OF_ACLS: [&str; 3] = ["/v1/acl/", "/v1/agent/token/", "/v1/internal/acl/"];

/// The permission that a route needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Permission {
    /// No permission is needed, because no rule protects anything in the request or response. The token is
    /// not resolved.
    Anyone,
    /// Any caller may use the route. The response is built from the part of the catalog that the caller may
    /// read.
    Visible,
    /// The handler checks the permission for each item in the request and the response.
    PerItem,
    /// `acl = "read"`
    AclRead,
    /// `acl = "write"`
    AclWrite,
    /// `agent = "read"` for this node
    AgentRead,
    /// `agent = "write"` for this node
    AgentWrite,
    /// `event = "write"` for the event in the path
    EventWrite,
    /// `key = "write"` for the key in the path
    KeyWrite,
    /// `keyring = "read"`
    KeyringRead,
    /// `keyring = "write"`
    KeyringWrite,
    /// `node = "write"` for this node
    NodeWrite,
    /// `operator = "read"`
    OperatorRead,
    /// `operator = "write"`
    OperatorWrite,
}

impl Permission {
    /// Rejects a caller who lacks this permission. `node` is this agent's node, and `parameter` is the path
    /// parameter.
    pub(super) fn check(self, caller: &Caller, node: &str, parameter: &str) -> Result<(), Denied> {
        let (resource, access) = match self {
            Self::Anyone | Self::Visible | Self::PerItem => return Ok(()),
            Self::AclRead => (Resource::Acl, Access::Read),
            Self::AclWrite => (Resource::Acl, Access::Write),
            Self::AgentRead => (Resource::Agent(node), Access::Read),
            Self::AgentWrite => (Resource::Agent(node), Access::Write),
            Self::EventWrite => (Resource::Event(parameter), Access::Write),
            Self::KeyWrite => (Resource::Key(parameter), Access::Write),
            Self::KeyringRead => (Resource::Keyring, Access::Read),
            Self::KeyringWrite => (Resource::Keyring, Access::Write),
            Self::NodeWrite => (Resource::Node(node), Access::Write),
            Self::OperatorRead => (Resource::Operator, Access::Read),
            Self::OperatorWrite => (Resource::Operator, Access::Write),
        };
        caller.check(resource, access)
    }
}

/// Whether a caller may send a large body to a route. For `PerItem` routes, the body must be parsed before
/// permissions can be checked, so a large body is accepted only from a caller whose token could allow at
/// least one item.
pub(super) fn may_send_large_body(route: &Route, caller: &Caller) -> bool {
    // A transaction may consist of reads.
    let needed = if route.takes_value() { Access::Read } else { Access::Write };
    route.permission != Permission::PerItem
        || caller.permissions().is_none_or(|permissions| permissions.allows_any(needed, |_| true))
}

/// The token of a request; empty if there is none. As in Consul, `?token=` takes precedence over the headers.
pub(super) fn token_of(query: &Query, headers: &HeaderMap) -> Secret {
    let field = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let bearer = field(AUTHORIZATION.as_str()).split_once(' ');
    let bearer =
        bearer.filter(|(scheme, _)| scheme.eq_ignore_ascii_case(BEARER)).map_or("", |(_, token)| token);
    let given = [query.text("token"), field(TOKEN), bearer.trim()];
    given.into_iter().find(|text| !text.is_empty()).unwrap_or_default().into()
}

impl Api {
    /// Resolves the token that `token` returns, and checks that the caller may use the route.
    pub(super) async fn admitted(
        &self,
        route: &Route,
        parameter: &str,
        token: impl FnOnce() -> Secret,
    ) -> Result<Caller, HttpError> {
        let acl = &self.agent.acl;
        if !acl.is_enabled() {
            if OF_ACLS.iter().any(|beginning| route.path.starts_with(beginning)) {
                return Err(HttpError::AclDisabled);
            }
            // Keep the token: registrations store it, and need it once this agent enforces the cluster's
            // policy.
            return Ok(Caller::anybody(token()));
        }
        if route.path == BOOTSTRAP {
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
    use crate::http::request::Query;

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
