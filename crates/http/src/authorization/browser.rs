//! Protects the API against requests that a foreign web page sends through a user's browser (CSRF, DNS
//! rebinding).
//!
//! A foreign page can send a `POST` without a CORS preflight. It cannot read the response, but the write takes effect. With DNS
//! rebinding, the page's own host name resolves to 127.0.0.1, so that the browser treats the API as the page's origin and lets it
//! read and write everything. Only the `Host` header reveals that.

use std::net::Ipv4Addr;

use hyper::header::{ACCEPT_LANGUAGE, HOST, ORIGIN, USER_AGENT};
use hyper::{HeaderMap, Method};

use crate::message::error::BrowserRefusal;
use crate::settings::Settings;

/// Browsers send the `Sec-Fetch-*` headers only to HTTPS and loopback URLs. A page can neither set nor remove
/// them.
const FETCH_SITE: &str = "sec-fetch-site";
const FETCH_MODE: &str = "sec-fetch-mode";
/// A foreign page can send these two `X-` headers, like any custom header, only after a CORS preflight has
/// allowed its origin.
const FORWARDED_HOST: &str = "x-forwarded-host";
const REQUESTED_WITH: &str = "x-requested-with";
/// The web UI's value of `X-Requested-With`. Android web views add that header to every request, with the
/// app's name.
const OWN_PAGE: &str = "corediscover";
/// The port implied by a `Host` header without one.
const DEFAULT_PORT: u16 = 80;

/// Rejects a request that a foreign page may have caused. `loopback_port` is the listener's port if it serves
/// plain HTTP on a loopback address.
pub(crate) fn check(
    method: &Method,
    headers: &HeaderMap,
    loopback_port: Option<u16>,
    settings: &Settings,
) -> Result<(), BrowserRefusal> {
    if let Some(own_port) = loopback_port
        && is_from_browser(headers)
    {
        let (name, port) = name_and_port(header(headers, HOST.as_str()));
        // A rebinding page has to use the listener's port. Any other port is that of a reverse proxy or a tunnel.
        if port == own_port && !is_known(name, &settings.allowed_hosts) {
            return Err(BrowserRefusal::UnknownHost(name.to_owned()));
        }
    }
    // No route changes anything with these methods.
    let is_read = [Method::GET, Method::HEAD, Method::OPTIONS].contains(method);
    if is_read || !is_from_foreign_page(headers) {
        return Ok(());
    }
    let origin = header(headers, ORIGIN.as_str());
    if settings.headers.allow_origin(origin) {
        Ok(())
    } else {
        Err(BrowserRefusal::ForeignPage(origin.to_owned()))
    }
}

/// The value of a header; empty if it is absent or not ASCII.
fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn is_from_foreign_page(headers: &HeaderMap) -> bool {
    if headers.contains_key(FETCH_SITE) {
        // `same-site` includes other ports of the same host. `none` is an action of the user, not of a page.
        return !["same-origin", "none"].contains(&header(headers, FETCH_SITE));
    }
    // Browsers send `Origin` with every write. Behind a proxy that rewrites `Host`, there is nothing to compare it with, so
    // the web interface sends `X-Requested-With`.
    if !headers.contains_key(ORIGIN) || header(headers, REQUESTED_WITH) == OWN_PAGE {
        return false;
    }
    // The origin of a sandboxed frame or a file is `null`.
    let Some((_, origin)) = header(headers, ORIGIN.as_str()).split_once("://") else { return true };
    let forwarded = header(headers, FORWARDED_HOST).split(',').next().unwrap_or_default().trim();
    ![header(headers, HOST.as_str()), forwarded].iter().any(|host| host.eq_ignore_ascii_case(origin))
}

/// Detects a browser. A same-origin `GET` over plain HTTP has neither `Origin` nor `Sec-Fetch-Site`, so other
/// headers are checked too.
fn is_from_browser(headers: &HeaderMap) -> bool {
    let agent = header(headers, USER_AGENT.as_str());
    // In Firefox a page can replace `User-Agent`, but cannot remove `Accept-Language`. Node's `fetch` sends that header too,
    // and differs from every browser by sending `Sec-Fetch-Mode` without `Sec-Fetch-Site`.
    headers.contains_key(FETCH_SITE)
        || headers.contains_key(ORIGIN)
        || (agent.starts_with("Mozilla/") && !agent.contains("PowerShell/"))
        || (headers.contains_key(ACCEPT_LANGUAGE) && !headers.contains_key(FETCH_MODE))
}

fn name_and_port(host: &str) -> (&str, u16) {
    let with_port = host.rsplit_once(':').and_then(|(name, port)| Some((name, port.parse().ok()?)));
    with_port.unwrap_or((host, DEFAULT_PORT))
}

/// Whether a host name is trusted: an IP address, `localhost` or a subdomain of it (which browsers resolve
/// without DNS), or a name in `allowed`.
fn is_known(name: &str, allowed: &[String]) -> bool {
    let name = name.trim_end_matches('.');
    let is_address = name.starts_with('[') || name.parse::<Ipv4Addr>().is_ok();
    let top_level = name.rsplit('.').next().unwrap_or_default();
    is_address
        || top_level.eq_ignore_ascii_case("localhost")
        || allowed.iter().any(|allowed| allowed.trim_end_matches('.').eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use hyper::header::{HeaderMap, HeaderName};

    use super::{BrowserRefusal, Settings, check};
    use crate::ResponseHeaders;

    /// `request` is a method and headers, separated by `|`.
    fn checked(request: &str, loopback_port: Option<u16>, settings: &Settings) -> Result<(), BrowserRefusal> {
        let mut parts = request.split('|');
        let method = parts.next().unwrap().parse().unwrap();
        let header = |line: &str| {
            let (name, value) = line.split_once(": ").unwrap();
            (name.parse::<HeaderName>().unwrap(), value.parse().unwrap())
        };
        check(&method, &parts.map(header).collect::<HeaderMap>(), loopback_port, settings)
    }

    #[test]
    fn rejects_writes_from_foreign_pages() {
        for (request, is_allowed) in [
            ("POST|Host: a:8500", true),
            ("POST|Host: a:8500|Sec-Fetch-Mode: cors", true),
            ("POST|Host: a:8500|Origin: http://a:8500", true),
            ("POST|Host: a|Origin: https://a", true),
            ("POST|Host: a:8500|Origin: https://ui|Sec-Fetch-Site: same-origin", true),
            ("POST|Host: a:8500|Origin: http://ui|X-Forwarded-Host: ui, inner", true),
            ("PUT|Host: a:8500|Origin: http://ui|X-Requested-With: corediscover", true),
            ("GET|Host: a:8500|Origin: http://b|Sec-Fetch-Site: cross-site", true),
            ("OPTIONS|Host: a:8500|Origin: http://b", true),
            ("POST|Host: a:8500|Origin: http://b", false),
            ("PUT|Host: a:8500|Origin: http://a:8080", false),
            ("POST|Host: a:8500|Origin: http://b|X-Requested-With: com.example.app", false),
            ("DELETE|Host: a:8500|Origin: null", false),
            ("POST|Host: a:8500|Origin: http://a:8080|Sec-Fetch-Site: same-site", false),
            ("POST|Host: a:8500|Sec-Fetch-Site: cross-site|X-Requested-With: corediscover", false),
        ] {
            assert_eq!(checked(request, None, &Settings::default()).is_ok(), is_allowed, "{request}");
        }
    }

    #[test]
    fn response_headers_allow_one_origin_or_all() {
        for (allowed, origin, is_allowed) in [
            ("https://b", "https://b", true),
            ("https://b", "https://b.evil", false),
            ("https://b", "http://b", false),
            ("https://b", "null", false),
            ("*", "https://c", true),
        ] {
            let fields = [("access-control-allow-origin".to_owned(), allowed.to_owned())].into();
            let settings =
                Settings { headers: ResponseHeaders::new(&fields).unwrap(), ..Settings::default() };
            let request = format!("PUT|Origin: {origin}|Sec-Fetch-Site: cross-site");
            assert_eq!(checked(&request, None, &settings).is_ok(), is_allowed, "{allowed} {origin}");
        }
    }

    #[test]
    fn loopback_listener_rejects_unknown_host_names_only_from_browsers() {
        const BROWSER: &str = "User-Agent: Mozilla/5.0";
        let settings = Settings { allowed_hosts: vec!["UI.example".to_owned()], ..Settings::default() };
        for (host, client, is_allowed) in [
            ("evil:8500", BROWSER, false),
            ("localhost.evil:8500", BROWSER, false),
            ("127.0.0.1.evil:8500", BROWSER, false),
            ("evil:8500", "Origin: http://evil:8500", false),
            ("evil:8500", "User-Agent: curl/8|Accept-Language: *", false),
            ("evil:8500", "User-Agent: Mozilla/5.0|X-Forwarded-Host: localhost", false),
            ("localhost:8500", BROWSER, true),
            ("a.localhost.:8500", BROWSER, true),
            ("127.0.0.1:8500", BROWSER, true),
            ("[::1]:8500", BROWSER, true),
            ("ui.example.:8500", BROWSER, true),
            ("proxy", BROWSER, true),
            ("tunnel:18500", BROWSER, true),
            ("consul:8500", "User-Agent: Go-http-client/1.1", true),
            ("consul:8500", "User-Agent: node|Accept-Language: *|Sec-Fetch-Mode: cors", true),
            ("consul:8500", "User-Agent: Mozilla/5.0 (Linux; en-US) PowerShell/7.4.0", true),
        ] {
            let request = format!("GET|Host: {host}|{client}");
            assert_eq!(checked(&request, Some(8500), &settings).is_ok(), is_allowed, "{request}");
            assert_eq!(checked(&request, None, &settings), Ok(()), "{request}");
        }
        assert!(checked(&format!("GET|Host: evil|{BROWSER}"), Some(80), &settings).is_err());
    }
}
