//! HTTP checks: the response's status code determines the check's status, and its body becomes the output.
//!
//! As in Consul, each run opens a new connection, because a reused one would not detect that the port has
//! been closed. Proxy environment variables are ignored.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_host::names;
use corediscover_model::catalog::Status;
use corediscover_model::health::{self, CheckKind, Failure, Tail, http_answer, http_failure, http_status};
use reqwest::header::{
    ACCEPT, CONNECTION, CONTENT_LENGTH, HOST, HeaderMap, HeaderName, HeaderValue, USER_AGENT,
};
use reqwest::redirect::Policy;
use reqwest::{Client, ClientBuilder, Method, Url};
use tokio::time::{Instant, timeout_at};

use super::CheckResult;
use super::dial::{Dialer, resolve, tls_failure};

/// Maximum number of redirects (Go's limit).
const REDIRECTS_MAX: usize = 10;

/// `(tls_skip_verify, disable_redirects)`.
type Options = (bool, bool);

/// HTTP clients for each combination of options.
pub(super) struct HttpProbes {
    dialer: Arc<Dialer>,
    clients: BTreeMap<Options, Client>,
}

impl HttpProbes {
    pub(super) fn new(dialer: &Arc<Dialer>) -> anyhow::Result<Self> {
        let mut clients = BTreeMap::new();
        for options in [(false, false), (false, true), (true, false), (true, true)] {
            let client =
                builder(dialer, options).build().context("cannot create the HTTP client for checks")?;
            clients.insert(options, client);
        }
        Ok(Self { dialer: dialer.clone(), clients })
    }

    /// Returns the client for a request. If `server_name` is set, it replaces the host in the URL, and a
    /// dedicated client resolves `server_name` to the addresses of the original host.
    async fn client(
        &self,
        server_name: &str,
        options: Options,
        url: &mut Url,
        headers: &mut HeaderMap,
    ) -> Result<Client, String> {
        if server_name.is_empty() || url.scheme() != "https" {
            return self.clients.get(&options).cloned().ok_or_else(|| "no HTTP client".to_owned());
        }
        if server_name.parse::<IpAddr>().is_ok() {
            return Err(format!("TLSServerName: {server_name} must be a host name, not an IP address"));
        }
        let addresses = resolve("tcp", &address_of(url)).await?;
        let host = url.host_str().unwrap_or_default();
        let host = url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
        let host = HeaderValue::from_str(&host).map_err(|error| error.to_string())?;
        headers.entry(HOST).or_insert(host);
        url.set_host(Some(server_name)).map_err(|error| format!("TLSServerName: {error}"))?;
        let client = builder(&self.dialer, options).resolve_to_addrs(server_name, &addresses).build();
        client.map_err(|error| error.to_string())
    }

    /// Sends one request. Returns critical if `kind` is not an HTTP check.
    pub(super) async fn ask(&self, kind: &CheckKind, timeout: Duration, output_max: usize) -> CheckResult {
        let CheckKind::Http {
            url,
            method,
            header,
            body,
            disable_redirects,
            tls_skip_verify,
            tls_server_name,
        } = kind
        else {
            return (Status::Critical, "not an HTTP check".to_owned());
        };
        let method = &if method.is_empty() { "GET".to_owned() } else { method.to_ascii_uppercase() };
        let critical = |address: &str, failure: &Failure| {
            (Status::Critical, http_failure(method, url, address, failure))
        };
        let (mut parsed, verb, mut headers) = match request_parts(url, method, header) {
            Ok(parts) => parts,
            Err(reason) => return critical("", &Failure::Other(reason)),
        };
        if body.is_empty() && [Method::POST, Method::PUT, Method::PATCH].contains(&verb) {
            // Go sends this header and hyper omits it. Some servers respond with 411 if it is missing.
            headers.entry(CONTENT_LENGTH).or_insert(HeaderValue::from_static("0"));
        }
        let address = address_of(&parsed);
        let options = (*tls_skip_verify, *disable_redirects);
        let end = Instant::now() + timeout;
        // Creating the client may need a DNS lookup, which counts towards the timeout.
        let client = self.client(tls_server_name, options, &mut parsed, &mut headers);
        let client = match timeout_at(end, client).await {
            Ok(Ok(client)) => client,
            Ok(Err(reason)) => return critical(&address, &Failure::Other(reason)),
            Err(_) => return critical(&address, &Failure::TimedOut),
        };
        let left = end.saturating_duration_since(Instant::now());
        let request = client.request(verb, parsed).headers(headers).body(body.clone()).timeout(left);
        let mut response = match request.send().await {
            Ok(response) => response,
            Err(error) => return critical(&address, &failure(&error)),
        };
        let code = response.status();
        let status_text = format!("{} {}", code.as_str(), code.canonical_reason().unwrap_or_default());
        let mut tail = Tail::new(output_max);
        loop {
            match response.chunk().await {
                Ok(Some(part)) => tail.push(&part),
                Ok(None) => break,
                Err(error) => {
                    // As in Consul, the status code determines the result even if the body is incomplete.
                    tracing::debug!("the response body from {address} is incomplete: {error}");
                    break;
                }
            }
        }
        (http_status(code.as_u16()), http_answer(method, url, &status_text, &tail.into_text()))
    }
}

fn builder(dialer: &Dialer, (skip_verify, disable_redirects): Options) -> ClientBuilder {
    let redirects = if disable_redirects { Policy::none() } else { Policy::limited(REDIRECTS_MAX) };
    names::http_client()
        .tls_backend_preconfigured(dialer.tls(skip_verify))
        .redirect(redirects)
        .no_proxy()
        .http1_only()
        .pool_max_idle_per_host(0)
}

type RequestParts = (Url, Method, HeaderMap);

fn request_parts(
    url: &str,
    method: &str,
    header: &BTreeMap<String, Vec<String>>,
) -> Result<RequestParts, String> {
    let parsed = parse_url(url)?;
    let verb = Method::from_bytes(method.as_bytes()).map_err(|error| error.to_string())?;
    let mut headers = HeaderMap::new();
    for (name, values) in header {
        let name = HeaderName::from_bytes(name.as_bytes()).map_err(|error| error.to_string())?;
        for value in values {
            let value = HeaderValue::from_str(value).map_err(|error| format!("header {name}: {error}"))?;
            // `Host` is replaced, not appended: a request has only one.
            if name == HOST {
                headers.insert(HOST, value);
            } else {
                headers.append(name.clone(), value);
            }
        }
    }
    headers.entry(USER_AGENT).or_insert(HeaderValue::from_static(health::USER_AGENT));
    headers.entry(ACCEPT).or_insert(HeaderValue::from_static(health::ACCEPT));
    // Makes the server close the connection first, so that the local port is freed immediately.
    headers.entry(CONNECTION).or_insert(HeaderValue::from_static("close"));
    Ok((parsed, verb, headers))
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
        Err(error) => return Err(error.to_string()),
    };
    Err(format!("unsupported protocol scheme {scheme:?}"))
}

fn address_of(url: &Url) -> String {
    let host = url.host_str().unwrap_or_default();
    url.port_or_known_default().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"))
}

fn failure(error: &reqwest::Error) -> Failure {
    if error.is_timeout() {
        return Failure::TimedOut;
    }
    let mut innermost = error.to_string();
    let mut cause = error.source();
    while let Some(this) = cause {
        innermost = this.to_string();
        if innermost.starts_with("dns error") {
            return Failure::NoSuchHost;
        }
        if let Some(io) = this.downcast_ref::<std::io::Error>() {
            if io.kind() == ErrorKind::ConnectionRefused {
                return Failure::Refused;
            }
            if let Some(text) = tls_failure(io) {
                return Failure::Other(text);
            }
        }
        cause = this.source();
    }
    Failure::Other(innermost)
}
