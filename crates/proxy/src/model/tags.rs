//! Parses the instance tags that configure the proxy: domains as in haproxy-consul, and paths and ports as in
//! fabio.

use corediscover_provision::model::spec::Domain;

use super::groups::{Kind, Route};

/// Instances with this tag are not served.
pub(super) const HIDDEN: &str = "no-proxy";
/// The tag that registrators put on UDP ports, which HAProxy does not serve.
pub(super) const UDP: &str = "udp";
/// Instances with this tag speak HTTP/2 without TLS.
const GRPC: &str = "grpc";
/// Prefix of fabio's route tags.
const ROUTE: &str = "urlprefix-";
/// Maximum length of a route's path, because HAProxy commands are limited in size.
const PATH_BYTES_MAX: usize = 200;
/// The supported route options.
const OPTIONS: &str = "proto, strip, tlsskipverify and pxyproto";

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
}

/// Parses a tag that adds a domain to the service's name: `example_com` or `example.com`. Versions such as
/// `1.25` are not domains.
pub(super) fn domain(tag: &str) -> Option<Domain> {
    let domain: Domain = tag.replace('_', ".").parse().ok()?;
    let (_, top) = domain.as_str().rsplit_once('.')?;
    top.starts_with(|first: char| first.is_ascii_alphabetic()).then_some(domain)
}

/// The route of a tag such as `urlprefix-example.com/api strip=/api` or `urlprefix-:5432 proto=tcp`; `None` for other tags.
///
/// # Errors
/// If the tag is invalid. Unknown options are errors, because they may be meant to restrict access.
pub(super) fn route(tag: &str) -> Option<Result<TagRoute, String>> {
    let text = tag.strip_prefix(ROUTE)?;
    let mut words = text.split_whitespace();
    let place = words.next().unwrap_or_default();
    Some(Options::read(words).and_then(|options| match place.strip_prefix(':') {
        Some(port) => options.port(port),
        None => options.url(place),
    }))
}

#[derive(Default)]
struct Options<'a> {
    proto: &'a str,
    strip: Option<&'a str>,
    skips_verification: bool,
    has_header: bool,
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
                _ => return Err(format!("`{word}` is not supported: the options are {OPTIONS}")),
            }
        }
        Ok(options)
    }

    fn port(&self, port: &str) -> Result<TagRoute, String> {
        let port = port.parse::<u16>().ok().filter(|port| *port > 0).ok_or("invalid port number")?;
        if self.proto != "tcp" || self.strip.is_some() || self.skips_verification {
            return Err("a port needs `proto=tcp`, and its only other option is `pxyproto=true`".to_owned());
        }
        let wire = if self.has_header { Wire::ProxyHeader } else { Wire::Plain };
        Ok(TagRoute { route: Route::Port(port), kind: Kind::Tcp(port), wire })
    }

    fn url(&self, place: &str) -> Result<TagRoute, String> {
        let (host, path) = place.split_once('/').ok_or("a slash is missing after the host")?;
        let host = host.to_ascii_lowercase();
        let path = path.trim_end_matches('/');
        if !host.is_empty() && !is_host(&host) {
            return Err(format!("`{host}` is not a valid host name"));
        }
        if path.len() > PATH_BYTES_MAX || !path.bytes().all(is_plain) {
            return Err(format!(
                "a path may have at most {PATH_BYTES_MAX} characters, which must be letters, digits or one of `/-._~%+,=@:`"
            ));
        }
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
        let kind = Kind::Http { strip: self.strip.map_or(Ok(0), |strip| stripped(path, strip))? };
        let path = if path.is_empty() { "/".to_owned() } else { format!("/{path}/") };
        Ok(TagRoute { route: Route::url(&host, &path), kind, wire })
    }
}

/// Returns the number of bytes to strip from the start of the request path. `path` has no leading slash.
fn stripped(path: &str, strip: &str) -> Result<usize, String> {
    let strip = strip.trim_end_matches('/');
    let rest = strip.strip_prefix('/').and_then(|strip| path.strip_prefix(strip));
    match rest {
        _ if strip.is_empty() => Ok(0),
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
    use super::{Domain, Kind, Route, Wire, domain, route};

    #[test]
    fn parses_fabio_tags_into_urls_and_ports() {
        let http = Kind::Http { strip: 0 };
        for (tag, wanted, kind, wire) in [
            ("urlprefix-Shop.example.com/", Route::Url("shop.example.com./".to_owned()), http, Wire::Plain),
            ("urlprefix-a.b/x/y/", Route::Url("a.b./x/y/".to_owned()), http, Wire::Plain),
            ("urlprefix-/css proto=http", Route::Url("/css/".to_owned()), http, Wire::Plain),
            ("urlprefix-/", Route::Url("/".to_owned()), http, Wire::Plain),
            ("urlprefix-/a/b strip=/a", Route::Url("/a/b/".to_owned()), Kind::Http { strip: 2 }, Wire::Plain),
            ("urlprefix-g/ proto=grpc", Route::Url("g./".to_owned()), http, Wire::Http2),
            ("urlprefix-s/ proto=https tlsskipverify=true", Route::Url("s./".to_owned()), http, Wire::Tls),
            ("urlprefix-:5432 proto=tcp", Route::Port(5432), Kind::Tcp(5432), Wire::Plain),
            ("urlprefix-:25 proto=tcp pxyproto=true", Route::Port(25), Kind::Tcp(25), Wire::ProxyHeader),
        ] {
            let wish = route(tag).unwrap().unwrap();
            assert_eq!((wish.route, wish.kind, wish.wire), (wanted, kind, wire), "{tag}");
        }
        assert_eq!(route("primary"), None);
    }

    #[test]
    fn rejects_unsupported_tags_with_a_reason() {
        for (tag, reason) in [
            ("urlprefix-example.com", "a slash is missing"),
            ("urlprefix-*.example.com/", "`*.example.com` is not a valid host name"),
            ("urlprefix-/a;show", "a path may have at most 200"),
            ("urlprefix-/a allow=ip:10.0.0.0/8", "`allow=ip:10.0.0.0/8` is not supported"),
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
        ] {
            assert_eq!(domain(tag).as_ref().map(Domain::as_str), found, "{tag}");
        }
    }
}
