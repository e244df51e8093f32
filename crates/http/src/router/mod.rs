//! Finds the route of a request, and calls its handler.

mod table;

use std::borrow::Cow;
use std::sync::OnceLock;

use self::table::ROUTES;
pub(crate) use self::table::dispatch;
use crate::message::request::decode;
use crate::route::{Route, VERSION};
use corediscover_agent_core::telemetry::{Timer, http_timer};

/// The timer of each route, created on first use.
static TIMERS: [OnceLock<&'static Timer>; ROUTES.len()] = [const { OnceLock::new() }; ROUTES.len()];

/// The route's request timer. As in Consul, it is named after the path up to the parameter, with
/// underscores for slashes.
pub(crate) fn timer(route: &Route) -> &'static Timer {
    TIMERS[route.number].get_or_init(|| {
        let path = format!("v1/{}", route.pattern.before).replace('/', "_");
        http_timer(route.method, &path)
    })
}

/// All routes of the API, for tests and documentation.
pub fn routes() -> impl Iterator<Item = Route> {
    ROUTES.iter().copied()
}

/// The result of a route lookup.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Target<'a> {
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
pub(crate) fn find<'a>(method: &str, path: &'a str) -> Target<'a> {
    let Some(decoded) = decode(path, false) else { return Target::BadPath };
    if decoded == "/" {
        return Target::Root;
    }
    let Some(rest) = path.strip_prefix(VERSION) else {
        let ui = path.strip_prefix("/ui").filter(|rest| rest.is_empty() || rest.starts_with('/'));
        return ui.map_or_else(|| tidied(method, path), Target::Ui);
    };
    for (position, first) in ROUTES.iter().enumerate() {
        let Some(parameter) = first.pattern.parameter(rest) else { continue };
        let same_path = || ROUTES[position..].iter().filter(|route| route.path == first.path);
        if let Some(route) = same_path().find(|route| route.method == method) {
            return decode(parameter, false)
                .map_or(Target::BadPath, |parameter| Target::Route(route, parameter));
        }
        let methods: Vec<&str> = same_path().map(|route| route.method).collect();
        let methods = methods.join(",");
        let allow = format!("OPTIONS,{methods}");
        return match first.pattern.after {
            _ if method == "OPTIONS" => Target::Options(allow),
            // Consul dispatches these paths inside the handler, and omits `OPTIONS` from `Allow`.
            Some("/execute" | "/explain") => Target::MethodNotAllowed(methods),
            _ => Target::MethodNotAllowed(allow),
        };
    }
    let lacks_slash = |route: &Route| {
        route.pattern.after == Some("") && route.pattern.before.strip_suffix('/') == Some(rest)
    };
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
    let is_known =
        rest.is_some_and(|rest| ROUTES.iter().any(|route| route.pattern.parameter(rest).is_some()));
    if is_known { Target::Moved(tidy) } else { Target::NotFound }
}

#[cfg(test)]
mod tests {
    use super::{Target, find, routes};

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
