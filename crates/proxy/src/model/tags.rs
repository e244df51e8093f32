//! Parses the instance tags that configure the proxy: domains as in haproxy-consul, and paths and ports as in
//! fabio.

use std::time::Duration;

use corediscover_base::domain::Domain;
use corediscover_registration::application::route_timeout;

use super::access::AddressList;
use super::groups::Kind;
use super::redirect::Redirect;
use super::route::Route;
use super::rules::{HostHeader, Rewrite};
use super::weights;

/// Instances with this tag are not served.
pub(super) const HIDDEN: &str = "no-proxy";
/// Instances with this tag get no routes from the name of their service.
pub(super) const ONLY_ROUTES: &str = "only-routes";
/// The tag that registrators put on UDP ports, which HAProxy does not serve.
pub(super) const UDP: &str = "udp";
/// Instances with this tag speak HTTP/2 without TLS.
const GRPC: &str = "grpc";
/// Prefix of fabio's route tags.
const ROUTE: &str = "urlprefix-";
/// Maximum length of a route's path, because HAProxy commands are limited in size.
const PATH_BYTES_MAX: usize = 200;
/// The supported route options.
const OPTIONS: &str =
    "allow, deny, host, prepend, proto, pxyproto, redirect, strip, timeout, tlsskipverify and weight";

/// The protocol between HAProxy and an instance.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wire {
    /// HTTP/1.1, or plain TCP.
    #[default]
    Plain,
    /// HTTP/2 without TLS, for gRPC.
    Http2,
    /// HTTP/1.1 over TLS. The instance's certificate is not verified.
    Tls,
    /// TCP with a PROXY protocol header that carries the client's address.
    ProxyHeader,
}

impl Wire {
    /// The protocol of an instance that is reached by its service name.
    pub(super) fn of(tags: &[String]) -> Self {
        if tags.iter().any(|tag| tag == GRPC) { Self::Http2 } else { Self::Plain }
    }
}

/// A route requested by a tag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TagRoute {
    pub(super) route: Route,
    pub(super) kind: Kind,
    pub(super) wire: Wire,
    /// See [`super::Member::share`].
    pub(super) share: u32,
    pub(super) rewrite: Rewrite,
    pub(super) lists: Vec<AddressList>,
    pub(super) timeout: Option<Duration>,
}

/// Parses a tag that adds a domain to the service's name: `example_com` or `example.com`. Versions such as
/// `1.25` and route tags are not domains.
pub(super) fn domain(tag: &str) -> Option<Domain> {
    if tag.starts_with(ROUTE) {
        return None;
    }
    let domain: Domain = tag.replace('_', ".").parse().ok()?;
    let (_, top) = domain.as_str().rsplit_once('.')?;
    top.starts_with(|first: char| first.is_ascii_alphabetic()).then_some(domain)
}

/// The route of a tag such as `urlprefix-example.com/api strip=/api` or `urlprefix-:5432 proto=tcp`; `None` for other tags.
///
/// # Errors
/// If the tag is invalid. Unknown options are errors, because they may be meant to restrict access.
pub(super) fn route(tag: &str) -> Option<Result<TagRoute, String>> {
    let mut words = words(tag)?;
    // Reasons quote parts of the tag, and they are logged.
    if words.clone().any(|word| word.contains(char::is_control)) {
        return Some(Err("it contains a control character".to_owned()));
    }
    let place = words.next().unwrap_or_default();
    if restricts(place) {
        return Some(Err("a space is missing between the route and its options".to_owned()));
    }
    Some(Options::read(words).and_then(|options| options.apply(parse_route(place)?)))
}

/// The route that a tag would have without its options.
pub(super) fn without_options(tag: &str) -> Option<TagRoute> {
    let route = parse_route(words(tag)?.next()?).ok()?;
    let proto = if matches!(route, Route::Port(_)) { "tcp" } else { "http" };
    Options { proto, ..Options::default() }.apply(route).ok()
}

/// Whether an invalid tag seems meant to restrict access. `=ip:` also finds a misspelled `allow` or `deny`.
pub(super) fn restricts(tag: &str) -> bool {
    let tag = tag.split_whitespace().collect::<String>().to_ascii_lowercase();
    ["allow=", "deny=", "auth=", "=ip:"].iter().any(|option| tag.contains(option))
}

fn words(tag: &str) -> Option<std::str::SplitWhitespace<'_>> {
    Some(tag.trim_start().strip_prefix(ROUTE)?.split_whitespace())
}

/// Parses `:PORT` or `[HOST[:PORT]]/PATH`.
fn parse_route(text: &str) -> Result<Route, String> {
    if let Some(port) = text.strip_prefix(':') {
        return parse_port(port).map(Route::Port);
    }
    let (authority, path) = text.split_once('/').ok_or("a slash is missing after the host")?;
    // As a wildcard, a lone `*` would take precedence over the names of all services.
    let (host, port) = if authority == "*" { ("", None) } else { split_port(authority)? };
    if !host.is_empty() && !is_host(&host.replacen('*', "x", 1)) {
        return Err(format!("`{host}` is not a valid host name; the only supported pattern is a single `*`"));
    }
    Ok(Route::Url { host: host.to_ascii_lowercase(), port, path: parse_path(path)? })
}

fn split_port(authority: &str) -> Result<(&str, Option<u16>), String> {
    match authority.split_once(':') {
        Some((host, port)) => Ok((host, Some(parse_port(port)?))),
        None => Ok((authority, None)),
    }
}

fn parse_port(text: &str) -> Result<u16, String> {
    text.parse().ok().filter(|port| *port > 0).ok_or_else(|| "invalid port number".to_owned())
}

/// Checks a path that lacks its leading slash, and returns it in the form of [`Route::Url`].
fn parse_path(path: &str) -> Result<String, String> {
    let path = path.trim_end_matches('/');
    if path.len() > PATH_BYTES_MAX || !path.bytes().all(is_plain) {
        return Err(format!(
            "a path may have at most {PATH_BYTES_MAX} characters, which must be letters, digits or one of `/-._~%+,=@:`"
        ));
    }
    Ok(if path.is_empty() { String::new() } else { format!("/{path}") })
}

#[derive(Default)]
struct Options<'a> {
    proto: &'a str,
    strip: Option<&'a str>,
    skips_verification: bool,
    has_header: bool,
    share: u32,
    rewrite: Rewrite,
    lists: Vec<AddressList>,
    timeout: Option<Duration>,
}

impl<'a> Options<'a> {
    fn read(words: impl Iterator<Item = &'a str>) -> Result<Self, String> {
        let mut options = Self::default();
        for word in words {
            match word.split_once('=') {
                Some(("proto", proto)) => options.proto = proto,
                Some(("strip", path)) => options.strip = Some(path),
                Some(("tlsskipverify", value @ ("true" | "false"))) => {
                    options.skips_verification = value == "true";
                }
                Some(("pxyproto", value @ ("true" | "false"))) => options.has_header = value == "true",
                Some(("weight", value)) => options.share = weights::share(value)?,
                Some(("timeout", value)) => options.timeout = Some(route_timeout(value)?),
                Some(("prepend", path)) => {
                    options.rewrite.prepend = parse_path(path.trim_start_matches('/'))?;
                }
                Some(("redirect", value)) => options.rewrite.redirect = Some(Redirect::parse(value)?),
                Some(("host", "dst")) => options.rewrite.host = Some(HostHeader::Instance),
                Some(("host", host)) => {
                    if !is_host(split_port(host)?.0) {
                        return Err(format!(
                            "`{word}` needs a host name, or `dst` for the instance's address"
                        ));
                    }
                    options.rewrite.host = Some(HostHeader::Fixed(host.to_owned()));
                }
                Some((name @ ("allow" | "deny"), value)) => {
                    options.lists.push(AddressList::parse(name == "allow", value)?);
                }
                _ => return Err(format!("`{word}` is not supported: the options are {OPTIONS}")),
            }
        }
        Ok(options)
    }

    fn apply(self, route: Route) -> Result<TagRoute, String> {
        let (kind, wire) = match &route {
            Route::Port(port) => self.port(*port)?,
            Route::Url { path, .. } => self.url(path)?,
            Route::Name(_) => self.url("")?,
        };
        Ok(TagRoute {
            route,
            kind,
            wire,
            share: self.share,
            rewrite: self.rewrite,
            lists: self.lists,
            timeout: self.timeout,
        })
    }

    fn port(&self, port: u16) -> Result<(Kind, Wire), String> {
        if self.proto != "tcp"
            || self.strip.is_some()
            || self.skips_verification
            || self.timeout.is_some()
            || self.rewrite != Rewrite::default()
        {
            return Err(
                "a port needs `proto=tcp`, and its other options are allow, deny, pxyproto and weight"
                    .to_owned(),
            );
        }
        Ok((Kind::Tcp(port), if self.has_header { Wire::ProxyHeader } else { Wire::Plain }))
    }

    fn url(&self, path: &str) -> Result<(Kind, Wire), String> {
        let wire = match (self.proto, self.skips_verification) {
            ("" | "http", _) => Wire::Plain,
            ("grpc", _) => Wire::Http2,
            ("https", true) => Wire::Tls,
            ("https", false) => {
                return Err("`proto=https` needs `tlsskipverify=true`: certificates do not name the addresses of instances".to_owned());
            }
            (other, _) => return Err(format!("`proto={other}` is not supported for URLs")),
        };
        if self.has_header {
            return Err("`pxyproto=true` is only for ports; URLs use X-Forwarded-For".to_owned());
        }
        Ok((Kind::Http { strip: self.strip.map_or(Ok(0), |strip| stripped(path, strip))? }, wire))
    }
}

/// Returns the number of bytes to strip from the start of the request path.
fn stripped(path: &str, strip: &str) -> Result<usize, String> {
    let strip = strip.trim_end_matches('/');
    match path.strip_prefix(strip) {
        Some(rest) if rest.is_empty() || rest.starts_with('/') => Ok(strip.len()),
        _ => Err(format!("`strip={strip}` is not a prefix of the path")),
    }
}

/// Whether `name` can be the host of a URL. Underscores are accepted because they are in use, although DNS
/// does not allow them in host names.
pub(super) fn is_host(name: &str) -> bool {
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    name.len() <= PATH_BYTES_MAX && name.split('.').all(is_label)
}

/// Whether a character can appear unquoted in both HAProxy's files and its runtime commands.
fn is_plain(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"/-._~%+,=@:".contains(&byte)
}

#[cfg(test)]
mod tests {
    use super::{Domain, Kind, Wire, domain, route};

    #[test]
    fn parses_fabio_tags_into_urls_and_ports() {
        let http = Kind::Http { strip: 0 };
        for (tag, wanted, kind, wire) in [
            ("urlprefix-Shop.example.com/", "shop.example.com./", http, Wire::Plain),
            ("urlprefix-a.b/x/y/", "a.b./x/y/", http, Wire::Plain),
            ("urlprefix-/css proto=http", "/css/", http, Wire::Plain),
            ("urlprefix-/", "/", http, Wire::Plain),
            ("urlprefix-/a/b strip=/a", "/a/b/", Kind::Http { strip: 2 }, Wire::Plain),
            ("urlprefix-g/ proto=grpc", "g./", http, Wire::Http2),
            ("urlprefix-s/ proto=https tlsskipverify=true", "s./", http, Wire::Tls),
            ("urlprefix-:5432 proto=tcp", "", Kind::Tcp(5432), Wire::Plain),
            ("urlprefix-:25 proto=tcp pxyproto=true", "", Kind::Tcp(25), Wire::ProxyHeader),
        ] {
            let wish = route(tag).unwrap().unwrap();
            assert_eq!(
                (wish.route.keys(false).concat().as_str(), wish.kind, wish.wire),
                (wanted, kind, wire),
                "{tag}"
            );
        }
        assert_eq!(route("primary"), None);
    }

    #[test]
    fn rejects_unsupported_tags_with_a_reason() {
        for (tag, reason) in [
            ("urlprefix-example.com", "a slash is missing"),
            ("urlprefix-*.*.com/", "`*.*.com` is not a valid host name"),
            ("urlprefix-a:65536/", "invalid port number"),
            ("urlprefix-/ weight=NaN", "is not a number"),
            ("urlprefix-/ host=%[src]", "needs a host name"),
            ("urlprefix-/ prepend=/%[src]", "a path may have"),
            ("urlprefix-/ redirect=200,/a", "a status from 300 to 399"),
            ("urlprefix-/ redirect=301,/a'b", "must be percent-encoded"),
            ("urlprefix-/ redirect=301,/$path", "must begin with"),
            ("urlprefix-/ redirect=301,https://$path", "must begin with"),
            ("urlprefix-/ redirect=301,/a$path/b", "only a query may follow"),
            ("urlprefix-/ \u{1b}[2J", "a control character"),
            ("urlprefix-:25 proto=tcp host=a", "its other options are"),
            ("urlprefix-/a;show", "a path may have at most 200"),
            ("urlprefix-/a auth=staff", "`auth=staff` is not supported"),
            ("urlprefix-/ab strip=/a", "not a prefix of the path"),
            ("urlprefix-/a proto=https", "needs `tlsskipverify=true`"),
            ("urlprefix-/a pxyproto=true", "only for ports"),
            ("urlprefix-:0 proto=tcp", "invalid port number"),
            ("urlprefix-:5432", "a port needs `proto=tcp`"),
        ] {
            let refused = route(tag).unwrap().unwrap_err();
            assert!(refused.contains(reason), "{tag}: {refused}");
        }
    }

    #[test]
    fn a_tag_with_dots_or_underscores_is_a_domain() {
        for (tag, found) in [
            ("example_com", Some("example.com")),
            ("Staging.example.com", Some("staging.example.com")),
            ("1.25", None),
            ("blue", None),
            ("traefik.enable=true", None),
            ("urlprefix-noslash.test", None),
        ] {
            assert_eq!(domain(tag).as_ref().map(Domain::as_str), found, "{tag}");
        }
    }
}
