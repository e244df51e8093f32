//! HTTP checks: the response's status code determines the check's status, and its body becomes the output.
//!
//! As in Consul, each run opens a new connection, because a reused one would not detect that the port has
//! been closed. Proxy environment variables are ignored. The checks use hyper directly, because reqwest cannot
//! use the dialer's TLS client.

use std::error::Error;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use corediscover_catalog::health::{
    CheckKind, Failure, ProbeTls, Tail, http_answer, http_failure, http_status,
};
use corediscover_catalog::state::Status;
use corediscover_host::names;
use corediscover_registration::checks::SAME_ORIGIN_HEADER;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::{StatusCode, Uri};
use hyper_util::rt::TokioIo;
use tokio::time::{Instant, timeout_at};
use tower::ServiceExt as _;
use url::Url;

use super::CheckResult;
use super::dial::{Dialer, Protocol, Stream};
use super::http_request::CheckRequest;

/// Maximum number of redirects (Go's limit).
const REDIRECTS_MAX: usize = 10;
/// Maximum number of headers in a response.
const HEADERS_MAX: usize = 1024;

/// Runs HTTP checks.
pub(super) struct HttpProbes {
    dialer: Arc<Dialer>,
}

/// One run of a check, which sends several requests if it is redirected.
struct Run<'a> {
    dialer: &'a Dialer,
    /// The URL in the check's definition.
    first: Url,
    tls: ProbeTls,
    follows_redirects: bool,
    /// Whether a redirect to another scheme, host or port fails the check.
    keeps_origin: bool,
    deadline: Instant,
    output_max: usize,
}

/// The result of one request.
enum Outcome {
    Redirect(StatusCode, Url),
    /// The status code and the end of the body.
    Final(StatusCode, String),
}

impl HttpProbes {
    pub(super) fn new(dialer: Arc<Dialer>) -> Self {
        Self { dialer }
    }

    /// Runs the check once. Returns critical if `kind` is not an HTTP check.
    pub(super) async fn probe(&self, kind: &CheckKind, timeout: Duration, output_max: usize) -> CheckResult {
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
        let request = match CheckRequest::new(url, method, header, body) {
            Ok(request) => request,
            Err(reason) => return (Status::Critical, http_failure(method, url, "", &Failure::Other(reason))),
        };
        let keeps_origin = header.contains_key(SAME_ORIGIN_HEADER);
        let run = Run {
            dialer: &self.dialer,
            first: request.url.clone(),
            tls: ProbeTls { server_name: tls_server_name.clone(), skip_verify: *tls_skip_verify },
            follows_redirects: keeps_origin || !*disable_redirects,
            keeps_origin,
            deadline: Instant::now() + timeout,
            output_max,
        };
        match run.follow(request).await {
            Ok((code, output)) => {
                let status = format!("{} {}", code.as_str(), code.canonical_reason().unwrap_or_default());
                (http_status(code.as_u16()), http_answer(method, url, &status, &output))
            }
            Err(failure) => (Status::Critical, http_failure(method, url, &address_of(&run.first), &failure)),
        }
    }
}

impl Run<'_> {
    async fn follow(&self, mut request: CheckRequest) -> Result<(StatusCode, String), Failure> {
        for _ in 0..=REDIRECTS_MAX {
            let connected = timeout_at(self.deadline, self.connect(&request.url)).await;
            let stream = connected.map_err(|_| Failure::TimedOut)??;
            let outcome = self.exchange(stream, &request).await?;
            match outcome {
                Outcome::Final(code, output) => return Ok((code, output)),
                Outcome::Redirect(_, next) if self.keeps_origin && next.origin() != self.first.origin() => {
                    return Err(Failure::Other(format!(
                        "the redirect to {:.300} is not followed, because a container's check stays on its own address \
                         and port in secure mode; check a path that does not redirect there",
                        next.origin().ascii_serialization()
                    )));
                }
                Outcome::Redirect(code, next) => {
                    // A redirect to another name of the same server must keep the credentials.
                    if self.host_of(&next) == self.host_of(&request.url) {
                        request.url.set_host(next.host_str()).map_err(|error| failure(&error))?;
                    }
                    request.redirect(code, next).map_err(Failure::Other)?;
                }
            }
        }
        Err(Failure::Other("too many redirects".to_owned()))
    }

    /// The host to connect to. `TLSServerName` is another name of the check's host, and may not be in DNS.
    fn host_of<'u>(&'u self, url: &'u Url) -> Option<&'u str> {
        let is_alias = self.first.scheme() == "https"
            && url.host_str().is_some_and(|host| host.eq_ignore_ascii_case(&self.tls.server_name));
        if is_alias { self.first.host_str() } else { url.host_str() }
    }

    async fn connect(&self, url: &Url) -> Result<Box<dyn Stream>, Failure> {
        let host = self.host_of(url);
        let address = format!("{}:{}", host.unwrap_or_default(), port_of(url));
        let uri = format!("http://{address}").parse::<Uri>().map_err(|error| failure(&error))?;
        // Unlike the dialer, this connector tries IPv4 and IPv6 at the same time, as Go's HTTP client does.
        let stream = names::connector().oneshot(uri).await.map_err(|error| failure(&error))?.into_inner();
        if url.scheme() != "https" {
            return Ok(Box::new(stream));
        }
        let mut tls = self.tls.clone();
        if host != self.first.host_str() {
            tls.server_name.clear();
        }
        self.dialer.handshake(&address, stream, &tls, Protocol::Any).await.map_err(Failure::Other)
    }

    async fn exchange(&self, stream: Box<dyn Stream>, request: &CheckRequest) -> Result<Outcome, Failure> {
        let message = request.build().map_err(Failure::Other)?;
        // Go tolerates these malformed headers, which embedded and hand-written servers send.
        let (mut sender, connection) = http1::Builder::new()
            .allow_spaces_after_header_name_in_responses(true)
            .allow_obsolete_multiline_headers_in_responses(true)
            .ignore_invalid_headers_in_responses(true)
            .max_headers(HEADERS_MAX)
            .handshake(TokioIo::new(stream))
            .await
            .map_err(|error| failure(&error))?;
        let response = sender.send_request(message);
        let receive = async {
            let response = timeout_at(self.deadline, response).await.map_err(|_| Failure::TimedOut)?;
            let (head, body) = response.map_err(|error| failure(&error))?.into_parts();
            if self.follows_redirects
                && let Some(next) = request.location(head.status, &head.headers)
            {
                return Ok(Outcome::Redirect(head.status, next));
            }
            Ok::<_, Failure>(Outcome::Final(head.status, self.read(body).await))
        };
        let mut receive = std::pin::pin!(receive);
        let ended = tokio::select! {
            outcome = &mut receive => return outcome,
            ended = connection => ended,
        };
        // The response may have arrived before the connection ended. If not, the connection's error is the cause.
        match (receive.await, ended) {
            (Err(_), Err(error)) => Err(failure(&error)),
            (outcome, _) => outcome,
        }
    }

    /// Returns the end of the body. As in Consul, an incomplete body does not change the check's status.
    async fn read(&self, mut body: Incoming) -> String {
        let mut tail = Tail::new(self.output_max);
        let whole = async {
            while let Some(frame) = body.frame().await {
                if let Some(part) = frame?.data_ref() {
                    tail.push(part);
                }
            }
            Ok::<(), hyper::Error>(())
        };
        let result = timeout_at(self.deadline, whole).await;
        if !matches!(result, Ok(Ok(()))) {
            tracing::debug!("the response body from {} is incomplete: {result:?}", address_of(&self.first));
        }
        tail.into_text()
    }
}

fn port_of(url: &Url) -> u16 {
    url.port_or_known_default().unwrap_or_default()
}

fn address_of(url: &Url) -> String {
    format!("{}:{}", url.host_str().unwrap_or_default(), port_of(url))
}

fn failure(error: &(dyn Error + 'static)) -> Failure {
    let message = error.to_string();
    if message.starts_with("dns error") {
        return Failure::NoSuchHost;
    }
    match error.downcast_ref::<std::io::Error>().map(std::io::Error::kind) {
        Some(ErrorKind::ConnectionRefused) => Failure::Refused,
        Some(ErrorKind::TimedOut) => Failure::TimedOut,
        _ => error.source().map_or(Failure::Other(message), failure),
    }
}
