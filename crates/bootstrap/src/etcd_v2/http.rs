//! HTTP requests to etcd. Endpoints are tried one after the other; if all fail, the error lists each with its reason.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use corediscover_base::url::escape;
use corediscover_election::Revision;
use corediscover_host::hint::fault;
use corediscover_host::names;
use corediscover_host::tls::is_cause as is_about_tls;
use futures_util::future::join_all;
use reqwest::Method;
use reqwest::header::DATE;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::endpoints::{Endpoints, NO_QUORUM};
use crate::tls::Tls;
use crate::user::User;
use crate::version::Version;

/// Timeout for one endpoint. During an election, etcd responds within two of its election timeouts, which are
/// 1 s each by default.
const ATTEMPT_DEADLINE: Duration = Duration::from_secs(5);
/// Total timeout across all endpoints: three times [`ATTEMPT_DEADLINE`], enough for three unresponsive ones.
const CALL_DEADLINE: Duration = Duration::from_secs(15);
/// Timeout for opening a TCP connection.
const CONNECT_DEADLINE: Duration = Duration::from_secs(3);
/// Interval of TCP keep-alive probes, because a watch may be silent for days.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// Unanswered probes after which the connection is closed.
const KEEP_ALIVE_RETRIES: u32 = 3;
/// Maximum response size in bytes: four times the size for a thousand machines with a kilobyte each.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// The URL path of the key space.
const KEYS: &str = "/v2/keys";
/// Header with etcd's index.
const INDEX_HEADER: &str = "x-etcd-index";

/// Timeout for an endpoint's health check, in which etcd attempts a read for up to a second.
const HEALTH_DEADLINE: Duration = Duration::from_secs(2);

/// Sends requests and remembers which endpoint works.
#[derive(Debug)]
pub(crate) struct Http {
    client: reqwest::Client,
    endpoints: Arc<Endpoints>,
    user: Option<User>,
}

/// A response with any status except 5xx, which counts as a failure of the endpoint.
#[derive(Debug)]
pub(super) struct Reply {
    pub(super) status: u16,
    pub(super) index: Option<Revision>,
    /// The endpoint's clock, from the `Date` header.
    date: Option<String>,
    pub(super) body: Vec<u8>,
}

/// No endpoint responded.
#[derive(Debug, thiserror::Error)]
#[error("{reasons}")]
pub(super) struct NoResponse {
    reasons: String,
    /// An endpoint accepted the connection but did not speak HTTP: an etcd that only serves gRPC there, or one that
    /// crashed.
    no_http: bool,
}

impl Http {
    pub(crate) fn new(endpoints: Arc<Endpoints>, tls: Option<&Tls>, user: Option<User>) -> Result<Self> {
        let client = names::http_client()
            .tls_backend_preconfigured(tls_config(tls)?)
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(CONNECT_DEADLINE)
            .tcp_keepalive(KEEP_ALIVE_INTERVAL)
            .tcp_keepalive_interval(KEEP_ALIVE_INTERVAL)
            .tcp_keepalive_retries(KEEP_ALIVE_RETRIES)
            .build()
            .context("cannot build the HTTP client for etcd")?;
        Ok(Self { client, endpoints, user })
    }

    pub(super) fn urls(&self) -> &[String] {
        self.endpoints.urls()
    }

    /// Sends a request to each endpoint in turn until one responds. A write whose outcome is unknown may be
    /// repeated on another endpoint. That is safe for claims and the certificate, whose writes are
    /// conditional. `put_plain` and `delete_plain` are unconditional: they are idempotent, but a repeat can
    /// undo a concurrent write to the same key.
    pub(super) async fn request(
        &self,
        method: Method,
        path: &str,
        form: &[(&str, &str)],
    ) -> Result<Reply, NoResponse> {
        self.request_with_limit(method, path, form, RESPONSE_BYTES_MAX).await
    }

    /// Like [`Http::request`], but accepts a response of up to `bytes_max` bytes.
    pub(super) async fn request_with_limit(
        &self,
        method: Method,
        path: &str,
        form: &[(&str, &str)],
        bytes_max: usize,
    ) -> Result<Reply, NoResponse> {
        let mut failed = NoResponse { reasons: String::new(), no_http: false };
        let attempts = tokio::time::timeout(CALL_DEADLINE, async {
            let (first, count) = (self.endpoints.preferred(), self.urls().len());
            for position in 0..count {
                let position = (first + position) % count;
                let attempt =
                    self.attempt(position, method.clone(), path, form, Some(ATTEMPT_DEADLINE), bytes_max);
                match attempt.await {
                    Ok(reply) => {
                        self.endpoints.prefer(position);
                        return Some(reply);
                    }
                    Err(failure) => failed.add(failure),
                }
            }
            None
        });
        match attempts.await {
            Ok(Some(reply)) => return Ok(reply),
            Ok(None) => {}
            Err(_) => failed
                .add(NoResponse { reasons: format!("no response within {CALL_DEADLINE:?}"), no_http: false }),
        }
        // Only reading and writing keys requires a quorum.
        if path.starts_with(KEYS) && self.lacks_quorum().await {
            failed.reasons = format!("{NO_QUORUM} ({})", failed.reasons);
        }
        Err(failed)
    }

    /// Whether any endpoint reports itself as unhealthy.
    async fn lacks_quorum(&self) -> bool {
        let healthy = join_all(self.urls().iter().map(|endpoint| self.is_healthy(endpoint))).await;
        healthy.contains(&Some(false))
    }

    async fn is_healthy(&self, endpoint: &str) -> Option<bool> {
        let request = self.client.get(format!("{endpoint}/health")).timeout(HEALTH_DEADLINE);
        let (mut response, mut body) = (request.send().await.ok()?, Vec::new());
        while let Some(chunk) = response.chunk().await.ok()? {
            if body.len() + chunk.len() > RESPONSE_BYTES_MAX {
                return None;
            }
            body.extend_from_slice(&chunk);
        }
        let document: serde_json::Value = serde_json::from_slice(&body).ok()?;
        // Most versions return a string rather than a boolean.
        let health = document.get("health")?;
        Some(health != "false" && *health != false)
    }

    /// Like [`Http::version`], but also returns the endpoint's `Date` header.
    pub(crate) async fn version_and_date(&self) -> Result<(Option<Version>, Option<String>)> {
        match self.request(Method::GET, "/version", &[]).await {
            Ok(reply) if reply.status == 404 => Ok((None, reply.date)),
            Ok(reply) => Ok((Some(Version::read(&reply.body)?), reply.date)),
            Err(NoResponse { no_http: true, .. }) => Ok((None, None)),
            Err(no_response) => Err(no_response).context("cannot query etcd's version"),
        }
    }

    /// etcd's version. `None` if the endpoint does not speak HTTP, like an etcd with a separate port for gRPC.
    pub(crate) async fn version(&self) -> Result<Option<Version>> {
        Ok(self.version_and_date().await?.0)
    }

    /// The client URLs of etcd 2's members; empty if etcd does not list them.
    pub(crate) async fn member_urls(&self) -> Result<Vec<String>> {
        let reply =
            self.request(Method::GET, "/v2/members", &[]).await.context("cannot list etcd's members")?;
        if reply.status == 404 {
            return Ok(Vec::new());
        }
        let document: serde_json::Value =
            serde_json::from_slice(&reply.body).context("cannot parse etcd's member list")?;
        let members = document["members"].as_array().into_iter().flatten();
        let urls = members.filter_map(|member| member["clientURLs"].as_array()).flatten();
        Ok(urls.filter_map(|url| Some(url.as_str()?.to_owned())).collect())
    }

    /// Sends a long-poll request, without a timeout, to the endpoint that responded last.
    pub(super) async fn wait(&self, path: &str) -> Result<Reply, NoResponse> {
        self.attempt(self.endpoints.preferred(), Method::GET, path, &[], None, RESPONSE_BYTES_MAX).await
    }

    async fn attempt(
        &self,
        position: usize,
        method: Method,
        path: &str,
        form: &[(&str, &str)],
        deadline: Option<Duration>,
        bytes_max: usize,
    ) -> Result<Reply, NoResponse> {
        let endpoint = &self.urls()[position];
        let mut request = self.client.request(method, format!("{endpoint}{path}"));
        if let Some(User { name, password }) = &self.user {
            request = request.basic_auth(name, Some(password));
        }
        if let Some(deadline) = deadline {
            request = request.timeout(deadline);
        }
        if !form.is_empty() {
            request = request.header("content-type", "application/x-www-form-urlencoded").body(encoded(form));
        }
        let failed = |error: reqwest::Error| NoResponse {
            reasons: format!("{endpoint}: {}", reason(&error)),
            no_http: !error.is_connect() && !error.is_timeout() && !is_about_tls(&error),
        };
        let mut response = request.send().await.map_err(failed)?;
        let status = response.status().as_u16();
        let index = response.headers().get(INDEX_HEADER).and_then(|value| value.to_str().ok()?.parse().ok());
        let date = response.headers().get(DATE).and_then(|value| Some(value.to_str().ok()?.to_owned()));
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(failed)? {
            if body.len() + chunk.len() > bytes_max {
                let reasons = format!("{endpoint}: the response exceeds {bytes_max} bytes");
                return Err(NoResponse { reasons, no_http: false });
            }
            body.extend_from_slice(&chunk);
        }
        if status >= 500 {
            let message = String::from_utf8_lossy(&body);
            let reasons = format!("{endpoint}: status {status}: {}", message.trim());
            return Err(NoResponse { reasons, no_http: false });
        }
        Ok(Reply { status, index, date, body })
    }
}

impl NoResponse {
    fn add(&mut self, other: Self) {
        if !self.reasons.is_empty() {
            self.reasons.push_str(", ");
        }
        self.reasons.push_str(&other.reasons);
        self.no_http |= other.no_http;
    }
}

/// The innermost cause; the outer errors only say that a request failed.
fn reason(error: &reqwest::Error) -> String {
    if error.is_timeout() && !error.is_connect() {
        return format!("no response within {ATTEMPT_DEADLINE:?}");
    }
    let mut cause: &dyn std::error::Error = error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    if is_about_tls(error) {
        return format!(
            "{cause} (etcd and this machine do not accept each other's certificates: check --etcd-ca, --etcd-cert)"
        );
    }
    cause.to_string()
}

/// Encodes pairs as `name=value&…`, for a body or a query.
pub(super) fn encoded(pairs: &[(&str, &str)]) -> String {
    let mut text = String::new();
    for (name, value) in pairs {
        if !text.is_empty() {
            text.push('&');
        }
        text.push_str(name);
        text.push('=');
        text.push_str(&escape(value));
    }
    text
}

/// Encodes a key as the path of a URL.
pub(super) fn path_of(key: &str) -> String {
    let elements: Vec<String> = key.split('/').map(escape).collect();
    format!("{KEYS}{}", elements.join("/"))
}

/// Trusts only the given authority. Without TLS the configuration needs no files: reqwest's default would look for
/// the system's certificates even for plain HTTP, and fail if there are none.
fn tls_config(tls: Option<&Tls>) -> Result<rustls::ClientConfig> {
    let mut roots = rustls::RootCertStore::empty();
    for certificate in tls.iter().flat_map(|tls| CertificateDer::pem_slice_iter(&tls.authority)) {
        let certificate = certificate.context("the etcd CA certificate is not valid PEM");
        roots.add(certificate?).context("cannot use the etcd CA certificate")?;
    }
    if tls.is_some() && roots.is_empty() {
        return Err(fault("the etcd CA file contains no certificate", "specify a PEM file with --etcd-ca"));
    }
    let builder = rustls::ClientConfig::builder_with_provider(corediscover_host::tls::provider())
        .with_safe_default_protocol_versions()
        .context("cannot prepare TLS for etcd")?
        .with_root_certificates(roots);
    let Some((certificate, key)) = tls.and_then(|tls| tls.identity.as_ref()) else {
        return Ok(builder.with_no_client_auth());
    };
    let chain: Vec<_> = CertificateDer::pem_slice_iter(certificate)
        .collect::<Result<_, _>>()
        .context("the etcd client certificate is not valid PEM")?;
    let key = PrivateKeyDer::from_pem_slice(key).context("the etcd client key is not valid PEM")?;
    builder.with_client_auth_cert(chain, key).context("the etcd client certificate and its key do not match")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{Endpoints, Http, encoded, path_of};
    use crate::tls::Tls;

    #[test]
    fn values_and_keys_are_percent_encoded() {
        assert_eq!(encoded(&[("a", "{\"b c\": 1}&"), ("d", "é")]), "a=%7B%22b%20c%22%3A%201%7D%26&d=%C3%A9");
        assert_eq!(path_of("/a b/c?d"), "/v2/keys/a%20b/c%3Fd");
    }

    #[test]
    fn rejects_a_ca_file_without_certificates() {
        let tls = Tls { authority: b"nothing".to_vec(), identity: None };
        let endpoints = Endpoints::new(&["https://127.0.0.1:1".to_owned()]);
        let error = Http::new(Arc::new(endpoints), Some(&tls), None).unwrap_err();
        assert!(corediscover_host::hint::report(&error).contains("--etcd-ca"), "{error:?}");
    }
}
