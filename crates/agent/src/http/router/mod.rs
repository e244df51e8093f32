//! The route table and route lookup. Each endpoint has one line here and a handler in another file.

use std::borrow::Cow;
use std::sync::OnceLock;

use super::Api;
use super::error::HttpError;
use super::permission::Permission;
use super::request::{Request, decode};
use super::response::ApiResponse;
use crate::telemetry::{Timer, http_timer};

/// Determines a route's index headers and body size limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Responses have no index headers.
    Plain,
    /// Reads have index headers, even on server errors, as the Go client expects.
    Indexed,
    /// Like `Indexed`, with the body limited to the maximum KV value size.
    Value,
    /// Like `Plain`, with a transaction as the body.
    Values,
    /// Like `Plain`, with a snapshot as the body.
    Snapshot,
}

/// An endpoint: an HTTP method and a path pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Route {
    /// `GET`, `PUT`, `POST` or `DELETE`.
    pub method: &'static str,
    /// The path; `*` stands for the parameter, which may contain slashes.
    pub path: &'static str,
    /// The permission that is checked before the handler runs.
    pub permission: Permission,
    kind: Kind,
    /// The path between `/v1/` and the parameter.
    before: &'static str,
    /// The path after the parameter; `None` for a path without one.
    after: Option<&'static str>,
    /// The route's position in the table.
    number: usize,
}

impl Route {
    const fn new(method: &'static str, path: &'static str, kind: Kind, permission: Permission) -> Self {
        let (_, rest) = path.split_at(VERSION.len());
        let mut star = 0;
        while star < rest.len() && rest.as_bytes()[star] != b'*' {
            star += 1;
        }
        let (before, end) = rest.split_at(star);
        let after = if end.is_empty() { None } else { Some(end.split_at(1).1) };
        Self { method, path, permission, kind, before, after, number: 0 }
    }

    /// Matches a path without its `/v1/` prefix. Returns the parameter, which is empty if the route has none,
    /// or `None` if the path does not match.
    fn parameter<'a>(&self, rest: &'a str) -> Option<&'a str> {
        let parameter = rest.strip_prefix(self.before)?;
        match self.after {
            Some(after) => parameter.strip_suffix(after),
            None => parameter.is_empty().then_some(parameter),
        }
    }

    /// The route's request timer. As in Consul, it is named after the path up to the parameter, with
    /// underscores for slashes.
    pub(super) fn timer(&self) -> &'static Timer {
        TIMERS[self.number].get_or_init(|| {
            let path = format!("v1/{}", self.before).replace('/', "_");
            http_timer(self.method, &path)
        })
    }

    /// Whether server errors carry the index headers.
    pub(super) fn is_indexed(&self) -> bool {
        self.method == GET && matches!(self.kind, Kind::Indexed | Kind::Value)
    }

    /// Whether the body contains KV values.
    pub(super) fn takes_value(&self) -> bool {
        matches!(self.kind, Kind::Value | Kind::Values)
    }

    /// Whether the body is a transaction.
    pub(super) fn takes_transaction(&self) -> bool {
        self.kind == Kind::Values
    }

    /// Whether the body is a snapshot of the catalog.
    pub(super) fn takes_snapshot(&self) -> bool {
        self.kind == Kind::Snapshot
    }
}

/// The prefix of every path.
const VERSION: &str = "/v1/";

const GET: &str = "GET";
const PUT: &str = "PUT";
const POST: &str = "POST";
const DELETE: &str = "DELETE";

/// Sets each route's position in the table.
const fn numbered<const COUNT: usize>(mut routes: [Route; COUNT]) -> [Route; COUNT] {
    let mut number = 0;
    while number < COUNT {
        routes[number].number = number;
        number += 1;
    }
    routes
}

/// The timer of each route, created on first use.
static TIMERS: [OnceLock<&'static Timer>; ROUTES.len()] = [const { OnceLock::new() }; ROUTES.len()];

/// Generates the table and the `dispatch` function. Omit `.await` for handlers that are not `async`.
macro_rules! routes {
    ($($method:ident $path:literal $kind:ident $permission:ident $module:ident::$handler:ident$(.$await:tt)?;)*) => {
        const ROUTES: &[Route] =
            &numbered([$(Route::new($method, $path, Kind::$kind, Permission::$permission)),*]);

        /// Calls the handler of a route.
        pub(super) async fn dispatch(
            route: &Route,
            api: &Api,
            request: &Request,
        ) -> Result<ApiResponse, HttpError> {
            match (route.path, route.method) {
                $(($path, $method) => super::$module::$handler(api, request)$(.$await)?.into(),)*
                _ => Ok(super::not_found()),
            }
        }
    };
}

// The first matching line is used, so `/v1/a/*/b` must precede `/v1/a/*`. Frequently used routes come first.
// The permission in the fourth column is checked before the handler is called. `Visible` and `PerItem` leave
// the check to the handler; a test verifies that by calling every route without a token.
routes! {
    GET    "/v1/kv/*"                           Value   PerItem       kv::get.await;
    PUT    "/v1/kv/*"                           Value   KeyWrite      kv::put.await;
    DELETE "/v1/kv/*"                           Value   PerItem       kv::delete.await;
    GET    "/v1/health/service/*"               Indexed Visible       health::service.await;
    GET    "/v1/catalog/services"               Indexed Visible       catalog::services.await;
    GET    "/v1/catalog/service/*"              Indexed Visible       catalog::service.await;
    GET    "/v1/health/state/*"                 Indexed Visible       health::state.await;
    GET    "/v1/health/node/*"                  Indexed Visible       health::node.await;
    GET    "/v1/health/checks/*"                Indexed Visible       health::checks.await;
    GET    "/v1/health/connect/*"               Indexed Visible       connect::health.await;
    GET    "/v1/health/ingress/*"               Indexed Visible       catalog::gateway.await;
    GET    "/v1/catalog/nodes"                  Indexed Visible       catalog::nodes.await;
    GET    "/v1/catalog/node/*"                 Indexed Visible       catalog::node.await;
    GET    "/v1/catalog/node-services/*"        Indexed Visible       catalog::node_services.await;
    GET    "/v1/catalog/connect/*"              Indexed Visible       connect::catalog.await;
    GET    "/v1/catalog/gateway-services/*"     Indexed Visible       catalog::gateway.await;
    GET    "/v1/catalog/proxy-routes"           Indexed Visible       proxy_routes::list.await;
    GET    "/v1/catalog/datacenters"            Plain   Anyone        catalog::datacenters.await;
    PUT    "/v1/catalog/register"               Plain   PerItem       catalog::register.await;
    PUT    "/v1/catalog/deregister"             Plain   PerItem       catalog::deregister.await;
    GET    "/v1/coordinate/nodes"               Indexed Visible       coordinate::nodes.await;
    GET    "/v1/coordinate/node/*"              Indexed Visible       coordinate::node.await;
    GET    "/v1/coordinate/datacenters"         Plain   Visible       coordinate::datacenters.await;
    PUT    "/v1/coordinate/update"              Plain   PerItem       coordinate::update.await;
    PUT    "/v1/session/create"                 Plain   PerItem       session::create.await;
    PUT    "/v1/session/destroy/*"              Plain   PerItem       session::destroy.await;
    PUT    "/v1/session/renew/*"                Plain   PerItem       session::renew.await;
    GET    "/v1/session/info/*"                 Indexed Visible       session::info.await;
    GET    "/v1/session/node/*"                 Indexed Visible       session::node.await;
    GET    "/v1/session/list"                   Indexed Visible       session::list.await;
    GET    "/v1/session/locks"                  Indexed PerItem       session::locks.await;
    PUT    "/v1/txn"                            Values  PerItem       txn::run.await;
    GET    "/v1/query/*/execute"                Indexed PerItem       query::execute.await;
    GET    "/v1/query/*/explain"                Indexed PerItem       query::explain.await;
    GET    "/v1/query"                          Indexed Visible       query::list.await;
    POST   "/v1/query"                          Plain   PerItem       query::create.await;
    GET    "/v1/query/*"                        Indexed PerItem       query::get.await;
    PUT    "/v1/query/*"                        Plain   PerItem       query::update.await;
    DELETE "/v1/query/*"                        Plain   PerItem       query::delete.await;
    PUT    "/v1/agent/check/pass/*"             Plain   PerItem       register::pass.await;
    PUT    "/v1/agent/check/warn/*"             Plain   PerItem       register::warn.await;
    PUT    "/v1/agent/check/fail/*"             Plain   PerItem       register::fail.await;
    PUT    "/v1/agent/check/update/*"           Plain   PerItem       register::update.await;
    PUT    "/v1/agent/check/register"           Plain   PerItem       register::check.await;
    PUT    "/v1/agent/check/deregister/*"       Plain   PerItem       register::remove_check.await;
    PUT    "/v1/agent/service/register"         Plain   PerItem       register::service.await;
    PUT    "/v1/agent/service/deregister/*"     Plain   PerItem       register::remove_service.await;
    PUT    "/v1/agent/service/maintenance/*"    Plain   PerItem       register::service_maintenance.await;
    GET    "/v1/agent/service/*"                Plain   PerItem       agent::service.await;
    GET    "/v1/agent/services"                 Plain   PerItem       agent::services;
    GET    "/v1/agent/checks"                   Plain   PerItem       agent::all_checks;
    GET    "/v1/agent/health/service/id/*"      Plain   PerItem       agent::health_by_id;
    GET    "/v1/agent/health/service/name/*"    Plain   PerItem       agent::health_by_name;
    GET    "/v1/agent/self"                     Plain   AgentRead     myself::myself.await;
    GET    "/v1/agent/members"                  Plain   PerItem       agent::members.await;
    GET    "/v1/agent/history"                  Plain   AgentRead     agent::history.await;
    GET    "/v1/agent/audit"                    Plain   AclRead       audit::list;
    DELETE "/v1/agent/audit"                    Plain   AclWrite      audit::clear;
    GET    "/v1/agent/other-clusters"           Plain   AgentRead     agent::other_clusters.await;
    GET    "/v1/agent/explain/*"                Plain   PerItem       explain::explain.await;
    GET    "/v1/agent/host"                     Plain   OperatorRead  myself::host;
    GET    "/v1/agent/version"                  Plain   AgentRead     myself::version;
    GET    "/v1/agent/metrics"                  Plain   AgentRead     myself::metrics.await;
    GET    "/v1/agent/monitor"                  Plain   AgentRead     monitor::monitor;
    PUT    "/v1/agent/token/*"                  Plain   AgentWrite    token::set.await;
    PUT    "/v1/agent/maintenance"              Plain   NodeWrite     register::node_maintenance.await;
    PUT    "/v1/agent/join/*"                   Plain   AgentWrite    agent::join.await;
    PUT    "/v1/agent/force-leave/*"            Plain   OperatorWrite agent::force_leave.await;
    PUT    "/v1/agent/leave"                    Plain   AgentWrite    agent::leave.await;
    PUT    "/v1/agent/leave/prepare"            Plain   AgentWrite    agent::prepare_leave.await;
    PUT    "/v1/agent/reload"                   Plain   AgentWrite    agent::reload.await;
    PUT    "/v1/event/fire/*"                   Plain   EventWrite    event::fire.await;
    GET    "/v1/event/list"                     Plain   PerItem       event::list.await;
    GET    "/v1/config/*"                       Plain   PerItem       config::get.await;
    DELETE "/v1/config/*"                       Plain   PerItem       config::delete.await;
    PUT    "/v1/config"                         Plain   PerItem       config::put.await;
    GET    "/v1/connect/intentions"             Indexed Visible       mesh::intentions.await;
    GET    "/v1/connect/ca/roots"               Plain   Anyone        cluster_ca::roots.await;
    GET    "/v1/connect/ca/configuration"       Plain   OperatorRead  cluster_ca::configuration.await;
    PUT    "/v1/connect/ca/configuration"       Plain   OperatorWrite cluster_ca::set_configuration.await;
    GET    "/v1/agent/connect/ca/roots"         Plain   Anyone        cluster_ca::roots.await;
    GET    "/v1/agent/connect/ca/leaf/*"        Plain   PerItem       cluster_ca::leaf.await;
    POST   "/v1/agent/connect/authorize"        Plain   PerItem       connect::authorize;
    GET    "/v1/discovery-chain/*"              Plain   Anyone        mesh::discovery_chain;
    POST   "/v1/discovery-chain/*"              Plain   Anyone        mesh::discovery_chain;
    GET    "/v1/internal/ui/nodes"              Indexed Visible       internal::nodes.await;
    GET    "/v1/internal/ui/node/*"             Indexed Visible       internal::node.await;
    GET    "/v1/internal/ui/services"           Indexed Visible       internal::services.await;
    GET    "/v1/snapshot"                       Snapshot AclWrite      snapshot::save.await;
    PUT    "/v1/snapshot"                       Snapshot AclWrite      snapshot::restore.await;
    PUT    "/v1/operator/import"                Snapshot AclWrite      import::run.await;
    PUT    "/v1/acl/bootstrap"                  Plain   Anyone        acl::bootstrap.await;
    GET    "/v1/acl/tokens"                     Indexed AclRead       acl::tokens.await;
    GET    "/v1/acl/token/self"                 Indexed PerItem       acl::own_token.await;
    PUT    "/v1/acl/token/*/clone"              Plain   AclWrite      acl::clone_token.await;
    PUT    "/v1/acl/token"                      Plain   AclWrite      acl::create_token.await;
    GET    "/v1/acl/token/*"                    Indexed AclRead       acl::token.await;
    PUT    "/v1/acl/token/*"                    Plain   AclWrite      acl::update_token.await;
    DELETE "/v1/acl/token/*"                    Plain   AclWrite      acl::delete_token.await;
    GET    "/v1/acl/explain/self"               Plain   PerItem       acl::explain_own.await;
    GET    "/v1/acl/explain/*"                  Plain   AclRead       acl::explain_token.await;
    GET    "/v1/acl/policies"                   Indexed AclRead       acl::policies.await;
    PUT    "/v1/acl/policy"                     Plain   AclWrite      acl::create_policy.await;
    GET    "/v1/acl/policy/name/*"              Indexed AclRead       acl::policy_by_name.await;
    GET    "/v1/acl/policy/*"                   Indexed AclRead       acl::policy.await;
    PUT    "/v1/acl/policy/*"                   Plain   AclWrite      acl::update_policy.await;
    DELETE "/v1/acl/policy/*"                   Plain   AclWrite      acl::delete_policy.await;
    GET    "/v1/acl/roles"                      Indexed AclRead       acl::roles.await;
    PUT    "/v1/acl/role"                       Plain   AclWrite      acl::create_role.await;
    GET    "/v1/acl/role/name/*"                Indexed AclRead       acl::role_by_name.await;
    GET    "/v1/acl/role/*"                     Indexed AclRead       acl::role.await;
    PUT    "/v1/acl/role/*"                     Plain   AclWrite      acl::update_role.await;
    DELETE "/v1/acl/role/*"                     Plain   AclWrite      acl::delete_role.await;
    POST   "/v1/acl/rules/translate"            Plain   AclRead       acl::translate_rules;
    GET    "/v1/acl/rules/translate/*"          Indexed AclRead       acl::translate_token.await;
    GET    "/v1/acl/templated-policies"         Plain   AclRead       acl::templates;
    GET    "/v1/acl/templated-policy/name/*"    Plain   AclRead       acl::template;
    POST   "/v1/acl/templated-policy/preview/*" Plain   AclRead       acl::preview_template;
    GET    "/v1/acl/auth-methods"               Indexed AclRead       acl::auth_methods.await;
    PUT    "/v1/acl/auth-method"                Plain   AclWrite      acl::set_auth_method.await;
    GET    "/v1/acl/auth-method/*"              Indexed AclRead       acl::auth_method.await;
    PUT    "/v1/acl/auth-method/*"              Plain   AclWrite      acl::set_auth_method.await;
    DELETE "/v1/acl/auth-method/*"              Plain   AclWrite      acl::delete_auth_method.await;
    GET    "/v1/acl/binding-rules"              Indexed AclRead       acl::binding_rules.await;
    PUT    "/v1/acl/binding-rule"               Plain   AclWrite      acl::create_binding_rule.await;
    GET    "/v1/acl/binding-rule/*"             Indexed AclRead       acl::binding_rule.await;
    PUT    "/v1/acl/binding-rule/*"             Plain   AclWrite      acl::update_binding_rule.await;
    DELETE "/v1/acl/binding-rule/*"             Plain   AclWrite      acl::delete_binding_rule.await;
    GET    "/v1/acl/replication"                Plain   Anyone        acl::replication.await;
    POST   "/v1/acl/login"                      Plain   Anyone        acl::login.await;
    POST   "/v1/acl/logout"                     Plain   PerItem       acl::logout.await;
    POST   "/v1/internal/acl/authorize"         Plain   PerItem       acl::authorize;
    GET    "/v1/status/leader"                  Plain   Anyone        status::leader.await;
    GET    "/v1/status/peers"                   Plain   Anyone        status::peers.await;
    GET    "/v1/operator/raft/configuration"    Plain   OperatorRead  operator::raft_configuration.await;
    DELETE "/v1/operator/raft/peer"             Plain   OperatorWrite operator::remove_peer.await;
    POST   "/v1/operator/raft/transfer-leader"  Plain   OperatorWrite operator::transfer_leader.await;
    PUT    "/v1/operator/raft/transfer-leader"  Plain   OperatorWrite operator::transfer_leader.await;
    GET    "/v1/operator/autopilot/configuration" Plain   OperatorRead  operator::autopilot.await;
    PUT    "/v1/operator/autopilot/configuration" Plain   OperatorWrite operator::set_autopilot.await;
    GET    "/v1/operator/autopilot/health"      Plain   OperatorRead  operator::autopilot_health.await;
    GET    "/v1/operator/autopilot/state"       Plain   OperatorRead  operator::autopilot_state.await;
    GET    "/v1/operator/keyring"               Plain   KeyringRead   keyring::list.await;
    POST   "/v1/operator/keyring"               Plain   KeyringWrite  keyring::install.await;
    PUT    "/v1/operator/keyring"               Plain   KeyringWrite  keyring::use_key.await;
    DELETE "/v1/operator/keyring"               Plain   KeyringWrite  keyring::remove.await;
    PUT    "/v1/operator/keyring/begin"         Plain   KeyringWrite  keyring::begin.await;
    PUT    "/v1/operator/keyring/plain-text/*"  Plain   KeyringWrite  keyring::plain_text.await;
    GET    "/v1/operator/security"              Plain   Anyone        security::show;
    PUT    "/v1/operator/security"              Plain   AclWrite      security::set.await;
    GET    "/v1/operator/federation"            Plain   OperatorRead  federation::show.await;
    PUT    "/v1/operator/federation"            Plain   OperatorWrite federation::enable.await;
    DELETE "/v1/operator/federation"            Plain   OperatorWrite federation::disable.await;
    GET    "/v1/operator/usage"                 Indexed OperatorRead  usage::usage.await;
    GET    "/v1/operator/servers"               Plain   OperatorRead  operator::servers.await;
    PUT    "/v1/operator/servers"               Plain   OperatorWrite operator::set_servers.await;
    PUT    "/v1/operator/servers/replace"       Plain   OperatorWrite operator::replace_server.await;
    PUT    "/v1/operator/servers/cancel"        Plain   OperatorWrite operator::cancel_change.await;
    PUT    "/v1/operator/recover"               Plain   OperatorWrite operator::recover.await;
    GET    "/v1/operator/reboot-lock"           Plain   OperatorRead  reboot::show.await;
    DELETE "/v1/operator/reboot-lock"           Plain   OperatorWrite reboot::free.await;
    GET    "/v1/scheduler/state"                Indexed OperatorRead  scheduler::state.await;
    GET    "/v1/scheduler/units"                Indexed OperatorWrite scheduler::units.await;
    PUT    "/v1/scheduler/changes"              Plain   OperatorWrite scheduler::change.await;
    PUT    "/v1/agent/scheduler"                Plain   AgentWrite    scheduler::heartbeat.await;
    DELETE "/v1/agent/scheduler"                Plain   AgentWrite    scheduler::leave.await;
    POST   "/v1/pre-reboot"                     Plain   PerItem       reboot::pre_reboot.await;
    POST   "/v1/steady-state"                   Plain   PerItem       reboot::steady_state.await;
}

/// All routes of the API, for tests and documentation.
pub fn routes() -> impl Iterator<Item = Route> {
    ROUTES.iter().copied()
}

/// The result of a route lookup.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Target<'a> {
    /// A route, with its decoded parameter.
    Route(&'static Route, Cow<'a, str>),
    /// `OPTIONS`: the methods of the path, for `Allow`.
    Options(String),
    /// The path does not support the method. Holds the supported methods.
    MethodNotAllowed(String),
    /// A redirect to the path with a trailing slash, or to the normalized path.
    Moved(String),
    /// `/`.
    Root,
    /// `/ui`, with the rest of the path.
    Ui(&'a str),
    /// Invalid escapes or invalid UTF-8.
    BadPath,
    /// No route has this path.
    NotFound,
}

/// Finds the target of a request. Unlike Consul, this accepts paths with unprintable characters: a
/// registration may contain them, and anything that can be registered must be readable and removable.
pub(super) fn find<'a>(method: &str, path: &'a str) -> Target<'a> {
    let Some(decoded) = decode(path, false) else { return Target::BadPath };
    if decoded == "/" {
        return Target::Root;
    }
    let Some(rest) = path.strip_prefix(VERSION) else {
        let ui = path.strip_prefix("/ui").filter(|rest| rest.is_empty() || rest.starts_with('/'));
        return ui.map_or_else(|| tidied(method, path), Target::Ui);
    };
    for (position, first) in ROUTES.iter().enumerate() {
        let Some(parameter) = first.parameter(rest) else { continue };
        let same_path = || ROUTES[position..].iter().filter(|route| route.path == first.path);
        if let Some(route) = same_path().find(|route| route.method == method) {
            return decode(parameter, false)
                .map_or(Target::BadPath, |parameter| Target::Route(route, parameter));
        }
        let methods: Vec<&str> = same_path().map(|route| route.method).collect();
        let methods = methods.join(",");
        let allow = format!("OPTIONS,{methods}");
        return match first.after {
            _ if method == "OPTIONS" => Target::Options(allow),
            // Consul dispatches these paths inside the handler, and omits `OPTIONS` from `Allow`.
            Some("/execute" | "/explain") => Target::MethodNotAllowed(methods),
            _ => Target::MethodNotAllowed(allow),
        };
    }
    let lacks_slash = |route: &Route| route.after == Some("") && route.before.strip_suffix('/') == Some(rest);
    if ROUTES.iter().any(lacks_slash) { Target::Moved(format!("{path}/")) } else { tidied(method, path) }
}

/// Redirects an unmatched path to its normalized form, without empty and dot segments. A base address with a
/// trailing slash makes clients request `//v1/…`. Only `GET` is redirected, because clients follow a redirect
/// with `GET` whatever the original method.
fn tidied(method: &str, path: &str) -> Target<'static> {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => _ = parts.pop(),
            part => parts.push(part),
        }
    }
    let end = if path.ends_with('/') { "/" } else { "" };
    let tidy = format!("/{}{end}", parts.join("/"));
    let rest = tidy.strip_prefix(VERSION).filter(|_| method == "GET" && tidy != path);
    let is_known = rest.is_some_and(|rest| ROUTES.iter().any(|route| route.parameter(rest).is_some()));
    if is_known { Target::Moved(tidy) } else { Target::NotFound }
}

#[cfg(test)]
mod tests {
    use super::{Kind, Permission, Route, Target, find, routes};

    #[test]
    fn every_route_is_found_by_its_method_and_path() {
        for route in routes() {
            let path = route.path.replace('*', "x");
            let Target::Route(found, parameter) = find(route.method, &path) else { panic!("{path}") };
            assert_eq!(*found, route, "{path}");
            assert_eq!(parameter, if route.path.contains('*') { "x" } else { "" }, "{path}");
        }
    }

    #[test]
    fn path_parameter_may_contain_slashes_and_is_decoded() {
        for (path, want) in [
            ("/v1/kv/a%2Fb/c//", "a/b/c//"),
            ("/v1/kv/", ""),
            ("/v1/kv/%00%C2%A0%09%E2%80%A8", "\0\u{a0}\t\u{2028}"),
        ] {
            let Target::Route(route, parameter) = find("GET", path) else { panic!("{path}") };
            assert_eq!((route.path, &*parameter), ("/v1/kv/*", want));
        }
        assert_eq!(find("GET", "/v1/kv"), Target::Moved("/v1/kv/".into()));
        for path in ["//v1/kv/a//b", "/x/../v1/./kv/a/b"] {
            assert_eq!(find("GET", path), Target::Moved("/v1/kv/a/b".into()));
            assert_eq!(find("PUT", path), Target::NotFound);
        }
    }

    #[test]
    fn parameter_may_be_in_the_middle_of_a_path() {
        let route = Route::new("GET", "/v1/a/*/run", Kind::Plain, Permission::Anyone);
        assert_eq!(route.parameter("a/x/y/run"), Some("x/y"));
        assert_eq!(route.parameter("a/x/y"), None);
        assert_eq!(route.parameter("a/run"), None);
    }

    #[test]
    fn distinguishes_unknown_paths_wrong_methods_and_invalid_paths() {
        assert_eq!(find("GET", "/v1/agent/services/x"), Target::NotFound);
        assert_eq!(find("GET", "/v1/no/such/path"), Target::NotFound);
        assert_eq!(find("GET", "/v2/kv/a"), Target::NotFound);
        assert_eq!(find("POST", "/v1/kv/a"), Target::MethodNotAllowed("OPTIONS,GET,PUT,DELETE".into()));
        assert_eq!(find("HEAD", "/v1/kv/a"), Target::MethodNotAllowed("OPTIONS,GET,PUT,DELETE".into()));
        assert_eq!(find("PUT", "/v1/query/x/execute"), Target::MethodNotAllowed("GET".into()));
        assert_eq!(find("OPTIONS", "/v1/agent/join/x"), Target::Options("OPTIONS,PUT".into()));
        assert_eq!(find("GET", "/v1/kv/a%"), Target::BadPath);
        assert_eq!(find("GET", "/v1/kv/%FF"), Target::BadPath);
        assert_eq!(find("GET", "/"), Target::Root);
        assert_eq!(find("GET", "/ui"), Target::Ui(""));
        assert_eq!(find("PUT", "/ui/main.js"), Target::Ui("/main.js"));
        assert_eq!(find("GET", "/uis"), Target::NotFound);
    }
}
