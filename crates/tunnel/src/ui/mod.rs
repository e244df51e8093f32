//! The local web server of `corediscover ui`. It forwards a browser's requests to an agent, and adds the ACL token.
//!
//! | threat | defence |
//! |---|---|
//! | Another user of the workstation connects to the port. | [`LocalPort`] checks the user of each connection. |
//! | Another user reads the link in the browser's command line. | The link has only a ticket, which works once. |
//! | A foreign page sends requests (CSRF). | The API needs the session's key in a header, and other origins are refused. |
//! | A foreign host name resolves to 127.0.0.1 (DNS rebinding). | `Host` must be the port's own address. |
//! | Browsers send the cookies of 127.0.0.1 to all its ports. | The key is in the page's storage, which belongs to one port. |
//! | A program takes over the port later, and receives the key. | The key is not the token, and dies with this process. |

mod gate;

use std::sync::Arc;

use corediscover_base::secret::Secret;
use hyper::body::Incoming;
use hyper::header::{
    ACCEPT, ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_LENGTH, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderMap,
    HeaderName, HeaderValue, SET_COOKIE, X_CONTENT_TYPE_OPTIONS, X_FRAME_OPTIONS,
};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};

use self::gate::{Gate, Verdict};
use crate::agent::{AgentTunnel, Router};
use crate::local_port::{LocalPort, Notify};
use crate::message::{self, Body, TOKEN_HEADER};

/// Tells the page how it is logged in: `read-write`, `read-only` or `none`.
const ACCESS_HEADER: &str = "x-corediscover-access";
const LOGIN_POLICY: &str = "default-src 'none'; script-src 'self'; connect-src 'self'; base-uri 'none'";
const TICKET_BYTES_MAX: u64 = 256;
const NO_SESSION: &str = "Permission denied: open the link that `corediscover ui` has printed";

/// The permissions of the browser.
pub struct Access {
    /// The token for requests that have none; may be empty.
    pub token: Secret,
    /// Refuses changes, even in a cluster without ACLs.
    pub is_read_only: bool,
}

pub struct Server {
    port: LocalPort,
    site: Arc<Site>,
}

struct Site {
    gate: Gate,
    router: Arc<Router>,
    access: Access,
}

impl Server {
    pub fn new(port: LocalPort, agent: &AgentTunnel, access: Access) -> Self {
        let gate = Gate::new(port.address, access.is_read_only);
        Self { port, site: Arc::new(Site { gate, router: Arc::clone(&agent.router), access }) }
    }

    /// Returns a URL that logs in one browser.
    pub fn new_link(&self) -> String {
        format!("http://{}/login#{}", self.port.address, self.site.gate.new_ticket().expose())
    }

    /// Serves until the future is dropped. `notify` prints a warning.
    pub async fn run(self, notify: impl Fn(String) + Send + Sync + 'static) -> anyhow::Result<!> {
        let (Self { port, site }, notify): (_, Notify) = (self, Arc::new(notify));
        port.serve(&notify, |socket| {
            let site = Arc::clone(&site);
            let service = service_fn(move |request| {
                let site = Arc::clone(&site);
                async move { Ok::<_, !>(protect(site.respond(request).await)) }
            });
            let connection = http1::Builder::new()
                .timer(TokioTimer::new())
                .serve_connection(TokioIo::new(socket), service);
            // Browsers abandon connections all the time.
            async { drop(connection.await) }
        })
        .await
    }
}

impl Site {
    async fn respond(&self, request: Request<Incoming>) -> Response<Body> {
        match self.gate.judge(request.method(), request.uri().path(), request.headers()) {
            Verdict::Refused(reason) => message::text(StatusCode::FORBIDDEN, reason),
            Verdict::NoSession => with_access(message::text(StatusCode::FORBIDDEN, NO_SESSION), "none"),
            Verdict::LoginPage => file("text/html; charset=utf-8", include_str!("login.html")),
            Verdict::LoginScript => file("text/javascript; charset=utf-8", include_str!("login.js")),
            Verdict::Login => {
                let ticket =
                    message::collect(request.into_body(), TICKET_BYTES_MAX).await.unwrap_or_default();
                match self.gate.redeem(&String::from_utf8_lossy(&ticket)) {
                    Some(key) => message::text(StatusCode::OK, key.expose().to_owned()),
                    None => message::text(StatusCode::FORBIDDEN, NO_SESSION),
                }
            }
            Verdict::File => self.forward(request, None).await,
            Verdict::Api => {
                // The page's dialog lets the operator try another token.
                let entered = request.headers().get(TOKEN_HEADER).cloned();
                if entered.as_ref().is_some_and(|token| token == message::MACHINE_TOKEN_PLACEHOLDER) {
                    return message::text(
                        StatusCode::FORBIDDEN,
                        "the session cannot use the machine's token",
                    );
                }
                let own = HeaderValue::from_bytes(self.access.token.expose().as_bytes())
                    .ok()
                    .filter(|token| !token.is_empty());
                let access = if self.access.is_read_only { "read-only" } else { "read-write" };
                with_access(self.forward(request, entered.or(own)).await, access)
            }
        }
    }

    /// Passes on few headers, because the browser's cookies belong to other programs on the workstation.
    async fn forward(&self, mut request: Request<Incoming>, token: Option<HeaderValue>) -> Response<Body> {
        let kept = [ACCEPT, ACCEPT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE].into_iter();
        let mut headers: HeaderMap = kept
            .filter_map(|name| request.headers().get(&name).cloned().map(|value| (name, value)))
            .collect();
        headers.extend(token.map(|token| (HeaderName::from_static(TOKEN_HEADER), token)));
        *request.headers_mut() = headers;
        self.router.respond(request.map(message::streamed)).await
    }
}

fn file(content_type: &'static str, content: &'static str) -> Response<Body> {
    let mut response = Response::new(message::full(content));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response.headers_mut().insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(LOGIN_POLICY));
    response
}

fn with_access(mut response: Response<Body>, access: &'static str) -> Response<Body> {
    response.headers_mut().insert(ACCESS_HEADER, HeaderValue::from_static(access));
    response
}

/// Overrides the headers with which an agent may be configured to admit other origins, and keeps data out of the disk cache.
fn protect(mut response: Response<Body>) -> Response<Body> {
    let headers = response.headers_mut();
    headers.remove("access-control-allow-origin");
    headers.remove(SET_COOKIE);
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(X_FRAME_OPTIONS, HeaderValue::from_static("DENY"));
    headers.insert("cross-origin-opener-policy", HeaderValue::from_static("same-origin"));
    response
}
