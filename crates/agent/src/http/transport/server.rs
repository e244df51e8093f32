//! The HTTP server: accepts connections within limits, reads requests with timeouts, and shuts down gracefully.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use bytes::Bytes;
use corediscover_host::tasks::Spawner;
use hyper::body::{Body as _, Incoming};
use hyper::header::CACHE_CONTROL;
use hyper::http::request::Parts;
use hyper::{Method, Response, StatusCode};
use nix::errno::Errno;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::body::SMALL_BODY_BYTES_MAX;
use super::connection::serve;
use super::error::HttpError;
use super::listeners::{Listeners, Stream};
use super::mesh::{is_for_intentions, no_intentions};
use super::permission::token_of;
use super::request::{BlockingLimits, Query, Request};
use super::request_log::LoggedRequest;
use super::response::{ApiResponse, Body, deny_by_default};
use super::router::{Route, Target, find};
use super::{Api, Settings, browser, https, not_found, refusal, ui};
use crate::acl::{Caller, Denied, Peer};
use crate::connection_limits::{self, Connections};
use crate::federation::messages::BODY_BYTES_MAX;
use crate::handle::AgentHandle;

/// The header of the FleetLock protocol.
const FLEET_LOCK: &str = "fleet-lock-protocol";
/// The header that announces `translate_wan_addrs`.
const TRANSLATE_ADDRESSES: &str = "x-consul-translate-addresses";
/// The header in which proxies list the client addresses, starting with the original client.
const FORWARDED_FOR: &str = "x-forwarded-for";
/// How long open requests may continue when the agent stops. Blocking queries return immediately.
const STOP_GRACE: Duration = Duration::from_secs(1);
/// Delay after a failed accept, for example when file descriptors run out. Prevents a busy loop.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Delay after closing an idle connection, to let its file descriptor become free.
const CLOSE_PAUSE: Duration = Duration::from_millis(1);
/// How long sent data may stay unacknowledged before the kernel closes the connection.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_mins(1);
/// The response body for a path with invalid escapes.
const BAD_PATH: &str = "400 Bad Request";
/// The response sent on a connection over the limit before it is closed.
const TOO_MANY: &[u8] = b"HTTP/1.1 429 Too Many Requests\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";

/// Limits of the HTTP API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of open connections. At this limit, a new connection evicts an idle one of the client
    /// with the most connections.
    pub connections: usize,
    /// Maximum number of open connections from one address (Consul's `http_max_conns_per_client`). Loopback
    /// is exempt, because all local programs share that address.
    pub connections_per_client: usize,
    /// Idle timeout of a connection.
    pub idle_deadline: Duration,
    /// Request-header timeout, counted from the first byte.
    pub head_deadline: Duration,
    /// Request-body timeout.
    pub body_deadline: Duration,
    /// TLS handshake timeout (`https_handshake_timeout`).
    pub handshake_deadline: Duration,
    /// Maximum size of a KV value in bytes (`kv_max_value_size`).
    pub value_bytes: usize,
    /// Maximum size of a transaction in bytes (`txn_max_req_len`). As in Consul, `value_bytes` applies instead
    /// if it is larger.
    pub txn_bytes: usize,
    /// Maximum size of any other body in bytes. A registration with all its metadata stays under 100 KiB.
    pub body_bytes: usize,
    /// Maximum size of a snapshot in bytes.
    pub snapshot_bytes: usize,
    /// Timeout for receiving a snapshot.
    pub snapshot_deadline: Duration,
    /// Wait times of blocking queries.
    pub waits: BlockingLimits,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: 16_384,
            connections_per_client: 200,
            idle_deadline: Duration::from_mins(2),
            head_deadline: Duration::from_secs(10),
            body_deadline: Duration::from_secs(30),
            handshake_deadline: Duration::from_secs(5),
            value_bytes: 512 * 1024,
            txn_bytes: 512 * 1024,
            body_bytes: 1024 * 1024,
            snapshot_bytes: 256 * 1024 * 1024,
            snapshot_deadline: Duration::from_mins(10),
            waits: BlockingLimits::default(),
        }
    }
}

impl Limits {
    fn share_of(&self, client: IpAddr) -> usize {
        if client.is_loopback() { connection_limits::ALL } else { self.connections_per_client }
    }
}

/// Starts serving requests with the default settings.
pub fn start(listeners: Listeners, agent: AgentHandle, spawner: &Spawner) {
    start_with(listeners, agent, Settings::default(), spawner);
}

/// Like [`start`], with the given settings.
pub fn start_with(listeners: Listeners, agent: AgentHandle, settings: Settings, spawner: &Spawner) {
    spawner.start("http", run(listeners, agent, settings, spawner.stop_token()));
}

/// Serves requests until `stop` is cancelled.
///
/// # Errors
/// Never: an error on a connection closes only that connection.
pub async fn run(
    listeners: Listeners,
    agent: AgentHandle,
    settings: Settings,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let limits = settings.limits.clone();
    let api = Arc::new(Api::new(agent, settings, stop.clone()));
    let open = Connections::default();
    let (mut failed, mut refused) = (0_u64, 0_u64);
    // Connection tasks are joined here, so that open requests can complete during shutdown.
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            () = stop.cancelled() => break,
            Some(ended) = connections.join_next() => {
                report(ended);
                continue;
            }
            accepted = std::future::poll_fn(|context| listeners.poll_accept(context)) => accepted,
        };
        match accepted {
            Err(error) => {
                let out_of_files = [Errno::EMFILE, Errno::ENFILE].map(|errno| Some(errno as i32));
                let closed_one = out_of_files.contains(&error.raw_os_error()) && open.close_an_idle_one();
                failed += 1;
                // Log at powers of two: the first failure appears immediately, and a thousand failures take
                // ten lines.
                if failed.is_power_of_two() {
                    tracing::warn!(%error, times = failed, "cannot accept a connection");
                }
                tokio::time::sleep(if closed_one { CLOSE_PAUSE } else { ACCEPT_PAUSE }).await;
            }
            Ok(Stream::Tcp { stream, peer, ends, tls, loopback_port }) => {
                let Some(slot) = open.admit(Some(peer), limits.share_of(peer), limits.connections) else {
                    refused += 1;
                    if refused.is_power_of_two() {
                        tracing::warn!(%peer, times = refused, "too many HTTP connections");
                    }
                    if tls.is_none() {
                        refuse(&stream, peer);
                    }
                    continue;
                };
                prepare(&stream);
                // A child token avoids lock contention, because connections on all threads poll their token
                // constantly.
                let (api, stop) = (api.clone(), stop.child_token());
                let handshake_timeout = limits.handshake_deadline;
                match tls {
                    None => connections.spawn(serve(api, stream, slot, ends, loopback_port, stop)),
                    Some(tls) => connections.spawn(async move {
                        let handshake =
                            Box::pin(https::handshake(stream, &tls, handshake_timeout, &slot, &stop));
                        if let Some(stream) = handshake.await {
                            // The certificate binds the host name, so DNS rebinding does not work here.
                            serve(api, stream, slot, ends, None, stop).await;
                        }
                    }),
                };
            }
            Ok(Stream::Unix(stream)) => {
                if let Some(slot) = open.admit(None, connection_limits::ALL, limits.connections) {
                    let peer = Peer::Unix { uid: stream.peer_cred().ok().map(|owner| owner.uid()) };
                    connections.spawn(serve(api.clone(), stream, slot, peer, None, stop.child_token()));
                }
            }
        }
    }
    drop(listeners);
    let all = async {
        while let Some(ended) = connections.join_next().await {
            report(ended);
        }
    };
    if tokio::time::timeout(STOP_GRACE, all).await.is_err() {
        connections.shutdown().await;
    }
    Ok(())
}

fn report(ended: Result<(), tokio::task::JoinError>) {
    if let Err(error) = ended
        && error.is_panic()
    {
        tracing::error!(%error, "an HTTP connection panicked");
    }
}

fn refuse(stream: &TcpStream, peer: IpAddr) {
    if let Err(error) = stream.try_write(TOO_MANY) {
        tracing::debug!(%peer, %error, "cannot send 429 to a client with too many connections");
    }
}

fn prepare(stream: &TcpStream) {
    let set = stream
        .set_nodelay(true)
        .and_then(|()| socket2::SockRef::from(stream).set_tcp_user_timeout(Some(UNACKNOWLEDGED_MAX)));
    if let Err(error) = set {
        tracing::debug!(%error, "cannot set socket options on an HTTP connection");
    }
}

impl Api {
    /// Responds to a request. `loopback_port` is the listener's port if it serves plain HTTP on a loopback address.
    pub(super) async fn handle(
        &self,
        request: hyper::Request<Incoming>,
        client: Option<IpAddr>,
        peer: &Peer,
        loopback_port: Option<u16>,
    ) -> Response<Body> {
        let (mut head, body) = request.into_parts();
        let logged = LoggedRequest::begin(&head);
        let allowed =
            self.settings.access.check(&head.method, head.uri.path(), client).and_then(|()| {
                Ok(browser::check(&head.method, &head.headers, loopback_port, &self.settings)?)
            });
        let answer = match allowed {
            Ok(()) => self.direct(&mut head, body, client, peer).await,
            Err(error) => self.skip(&head, body).await.err().unwrap_or(error).answer(),
        };
        let mut response = answer.into_response();
        if self.agent.acl.denies_by_default() {
            deny_by_default(response.headers_mut());
        }
        if self.agent.federation.translates() {
            response
                .headers_mut()
                .insert(TRANSLATE_ADDRESSES, hyper::header::HeaderValue::from_static("true"));
        }
        self.settings.headers.add_to(response.headers_mut());
        if let Some(logged) = logged {
            logged.finish(response.status(), client);
        }
        response
    }

    /// Routes a request.
    async fn direct(
        &self,
        head: &mut Parts,
        body: Incoming,
        client: Option<IpAddr>,
        peer: &Peer,
    ) -> ApiResponse {
        let begin = Instant::now();
        let method = head.method.as_str();
        let answer = match find(method, head.uri.path()) {
            Target::Route(route, rest) => {
                let rest = rest.into_owned();
                let answer = self.admit(route, head, rest, body, client, peer).await;
                route.timer().record(begin.elapsed());
                return answer;
            }
            Target::Options(allow) => ApiResponse::empty().allow(&allow),
            Target::MethodNotAllowed(allow) if is_for_intentions(head.uri.path()) => {
                no_intentions(StatusCode::METHOD_NOT_ALLOWED).allow(&allow)
            }
            Target::NotFound if is_for_intentions(head.uri.path()) => {
                no_intentions(StatusCode::NOT_FOUND).of_no_route()
            }
            Target::MethodNotAllowed(allow) => ApiResponse::method_not_allowed(method, &allow),
            Target::Moved(mut path) => {
                if let Some(query) = head.uri.query() {
                    path = format!("{path}?{query}");
                }
                ApiResponse::moved_to(&path).of_no_route()
            }
            Target::Root => ui::root(self.settings.ui, client).of_no_route(),
            Target::Ui(rest) => ui::file(self.settings.ui, client, method, rest).of_no_route(),
            Target::BadPath => ApiResponse::text(StatusCode::BAD_REQUEST, BAD_PATH).of_no_route(),
            Target::NotFound => not_found().of_no_route(),
        };
        self.skip(head, body).await.map_or_else(|error| error.answer(), |()| answer)
    }

    async fn admit(
        &self,
        route: &Route,
        head: &mut Parts,
        rest: String,
        body: Incoming,
        client: Option<IpAddr>,
        peer: &Peer,
    ) -> ApiResponse {
        let Some(query) = Query::parse(head.uri.query().unwrap_or("")) else {
            let error = HttpError::invalid("Invalid query parameters");
            return refusal(route, &self.skip(head, body).await.err().unwrap_or(error));
        };
        let token = || token_of(&query, &head.headers);
        let remote = self.remote_datacenter(route, &rest, &query);
        let policy = self.agent.acl.mode_and_policy();
        let admitted = match &remote {
            Some(_) if body.size_hint().lower() > BODY_BYTES_MAX as u64 => Err(super::forward::too_large()),
            Some(name)
                if body.size_hint().upper().is_none_or(|bytes| bytes > SMALL_BODY_BYTES_MAX as u64) =>
            {
                Box::pin(self.admitted_remotely(name, route, &rest, token())).await
            }
            // The other datacenter checks the token, which need not exist here.
            Some(_) => Ok(Caller::anybody(token())),
            None => self.admitted_by_cluster(route, &rest, &query, token).await,
        };
        let mut caller = match admitted {
            Ok(caller) => self.audited(caller, route, peer, &head.headers),
            Err(error) => {
                if route.takes_snapshot() && matches!(error, HttpError::Denied(Denied::Lacks(_))) {
                    Box::pin(self.audit_refused_snapshot(token(), route, peer, &head.headers)).await;
                }
                return refusal(route, &self.skip(head, body).await.err().unwrap_or(error));
            }
        };
        let body = if head.method != Method::GET && !body.is_end_stream() {
            match self.body(route, &query, &caller, body).await {
                Ok(body) => body,
                Err(error) => return refusal(route, &error),
            }
        } else {
            Bytes::new()
        };
        // A client can delay its body until the cluster is secured, and must not keep its earlier permissions.
        if remote.is_none() && self.agent.acl.mode_and_policy() != policy {
            match Box::pin(self.admitted(route, &rest, token)).await {
                Ok(current) => caller = self.audited(current, route, peer, &head.headers),
                Err(error) => return refusal(route, &error),
            }
        }
        let is_fleet_lock = head.headers.get(FLEET_LOCK).is_some_and(|value| value == "true");
        let cache_control = head.headers.get(CACHE_CONTROL).and_then(|value| value.to_str().ok());
        let cache_control = cache_control.unwrap_or_default().to_owned();
        let forwarded_for = head.headers.get(FORWARDED_FOR).and_then(|value| value.to_str().ok());
        let forwarded_for = forwarded_for.and_then(|all| all.split(',').next()?.trim().parse().ok());
        let hides = AtomicBool::new(false);
        let waits = self.settings.limits.waits;
        let request = Request {
            rest,
            query,
            body,
            client,
            forwarded_for,
            is_fleet_lock,
            cache_control,
            caller,
            hides,
            filter_work: Mutex::default(),
            origin: None,
            waits,
        };
        // Drop the URI and headers, which would keep the 8 KiB read buffer alive while a blocking query waits.
        (head.uri, head.headers) = Default::default();
        match remote {
            Some(name) => self.forward(&name, route, &request).await,
            None => self.answer(route, &request).await,
        }
    }
}
