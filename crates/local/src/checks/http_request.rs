//! The request of an HTTP check, and how a redirect changes it.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use corediscover_catalog::health;
use http_body_util::Full;
use hyper::header::{
    ACCEPT, AUTHORIZATION, CONNECTION, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, COOKIE, HOST,
    HeaderMap, HeaderName, HeaderValue, LOCATION, PROXY_AUTHORIZATION, REFERER, TRANSFER_ENCODING,
    USER_AGENT, WWW_AUTHENTICATE,
};
use hyper::{Method, Request, StatusCode};
use percent_encoding::percent_decode_str;
use url::{Position, Url};

/// A request that can be sent again after a redirect.
pub(super) struct CheckRequest {
    /// Never contains a user name or a password.
    pub(super) url: Url,
    method: Method,
    headers: HeaderMap,
    body: Bytes,
}

impl CheckRequest {
    pub(super) fn new(
        url: &str,
        method: &str,
        header: &BTreeMap<String, Vec<String>>,
        body: &str,
    ) -> Result<Self, String> {
        let url = parse_url(url)?;
        let method = Method::from_bytes(method.as_bytes()).map_err(|error| error.to_string())?;
        let mut headers = parse_headers(header)?;
        if let Some(credentials) = basic_auth(&url) {
            headers.entry(AUTHORIZATION).or_insert(credentials);
        }
        headers.entry(USER_AGENT).or_insert(HeaderValue::from_static(health::USER_AGENT));
        headers.entry(ACCEPT).or_insert(HeaderValue::from_static(health::ACCEPT));
        // Makes the server close the connection first, so that the local port is freed immediately.
        headers.entry(CONNECTION).or_insert(HeaderValue::from_static("close"));
        if body.is_empty() && [Method::POST, Method::PUT, Method::PATCH].contains(&method) {
            // Go sends this header and hyper omits it. Some servers respond with 411 if it is missing.
            headers.entry(CONTENT_LENGTH).or_insert(HeaderValue::from_static("0"));
        }
        Ok(Self { url: without_user(url), method, headers, body: Bytes::copy_from_slice(body.as_bytes()) })
    }

    pub(super) fn build(&self) -> Result<Request<Full<Bytes>>, String> {
        let host = HeaderValue::from_bytes(self.url[Position::BeforeHost..Position::AfterPort].as_bytes());
        let host = host.map_err(|error| error.to_string())?;
        let target = &self.url[Position::BeforePath..Position::AfterQuery];
        let request = Request::builder().method(self.method.clone()).uri(target);
        let mut request = request.body(Full::new(self.body.clone())).map_err(|error| error.to_string())?;
        request.headers_mut().clone_from(&self.headers);
        request.headers_mut().entry(HOST).or_insert(host);
        Ok(request)
    }

    /// Returns the URL that a response redirects to, if it is a redirect.
    pub(super) fn location(&self, status: StatusCode, headers: &HeaderMap) -> Option<Url> {
        if !matches!(status.as_u16(), 301..=303 | 307 | 308) {
            return None;
        }
        self.url.join(str::from_utf8(headers.get(LOCATION)?.as_bytes()).ok()?).ok()
    }

    /// Turns this request into the one that follows a redirect to `next`.
    pub(super) fn redirect(&mut self, status: StatusCode, next: Url) -> Result<(), String> {
        if !matches!(next.scheme(), "http" | "https") {
            return Err(format!("unsupported protocol scheme {:?}", next.scheme()));
        }
        // As in Go, only 307 and 308 keep the method and the body.
        if matches!(status.as_u16(), 301..=303) {
            if self.method != Method::HEAD {
                self.method = Method::GET;
            }
            self.body = Bytes::new();
            for name in [CONTENT_TYPE, CONTENT_LENGTH, CONTENT_ENCODING, TRANSFER_ENCODING] {
                self.headers.remove(name);
            }
        }
        let is_same_origin = next.origin() == self.url.origin();
        if !is_same_origin {
            self.headers.remove(HOST);
        }
        // Go sends credentials to any port of the same host, but another port is usually another container.
        let gains_tls =
            self.url.scheme() == "http" && next.scheme() == "https" && next.host() == self.url.host();
        if !is_same_origin && !gains_tls {
            let cookie2 = HeaderName::from_static("cookie2");
            for name in [AUTHORIZATION, COOKIE, cookie2, PROXY_AUTHORIZATION, WWW_AUTHENTICATE] {
                self.headers.remove(name);
            }
        }
        let loses_tls = self.url.scheme() == "https" && next.scheme() == "http";
        if !loses_tls
            && let Ok(referer) = HeaderValue::from_bytes(self.url[..Position::AfterQuery].as_bytes())
        {
            self.headers.insert(REFERER, referer);
        }
        self.url = without_user(next);
        Ok(())
    }
}

fn parse_headers(header: &BTreeMap<String, Vec<String>>) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    for (name, values) in header {
        let name = HeaderName::from_bytes(name.as_bytes()).map_err(|error| error.to_string())?;
        for value in values {
            let value = HeaderValue::from_bytes(value.as_bytes())
                .map_err(|error| format!("header {name}: {error}"))?;
            // `Host` is replaced, not appended: a request has only one.
            if name == HOST {
                headers.insert(HOST, value);
            } else {
                headers.append(name.clone(), value);
            }
        }
    }
    Ok(headers)
}

fn parse_url(url: &str) -> Result<Url, String> {
    // As in Go, `http://:80/` means localhost.
    let parsed = Url::parse(url).or_else(|error| {
        let (scheme, rest) = url.split_once("://:").ok_or(error)?;
        Url::parse(&format!("{scheme}://localhost:{rest}"))
    });
    let scheme = match parsed {
        Ok(parsed) if matches!(parsed.scheme(), "http" | "https") => return Ok(parsed),
        Ok(parsed) => parsed.scheme().to_owned(),
        Err(_) if !url.contains(':') => String::new(),
        Err(_) if !url.contains("://") => {
            return Err("the URL has no scheme: begin it with http:// or https://".to_owned());
        }
        Err(error) => return Err(error.to_string()),
    };
    Err(format!("unsupported protocol scheme {scheme:?}"))
}

/// The `Authorization` header for the user name and password in a URL.
fn basic_auth(url: &Url) -> Option<HeaderValue> {
    if url.username().is_empty() && url.password().is_none() {
        return None;
    }
    let encoded = format!("{}:{}", url.username(), url.password().unwrap_or_default());
    let credentials: Vec<u8> = percent_decode_str(&encoded).collect();
    HeaderValue::from_bytes(format!("Basic {}", STANDARD.encode(credentials)).as_bytes()).ok()
}

fn without_user(mut url: Url) -> Url {
    let removed = url.set_password(None).and_then(|()| url.set_username(""));
    debug_assert!(removed.is_ok(), "an HTTP URL always has a host");
    url
}
