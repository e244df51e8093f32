//! The HTTP server: accepts connections within limits, and shuts down gracefully.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use corediscover_host::runtime::{Boxed, boxed};
use nix::errno::Errno;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::connection::serve;
use super::https;
use super::listeners::{Listeners, Stream};
use crate::api::Api;
use crate::settings::Settings;
use corediscover_agent_core::acl::Peer;
use corediscover_agent_core::connection_limits::{self, Connections};
use corediscover_agent_core::handle::AgentHandle;

/// How long open requests may continue when the agent stops. Blocking queries return immediately.
const STOP_GRACE: Duration = Duration::from_secs(1);
/// Delay after a failed accept, for example when file descriptors run out. Prevents a busy loop.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Delay after closing an idle connection, to let its file descriptor become free.
const CLOSE_PAUSE: Duration = Duration::from_millis(1);
/// How long sent data may stay unacknowledged before the kernel closes the connection.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_mins(1);
/// The response sent on a connection over the limit before it is closed.
const TOO_MANY: &[u8] = b"HTTP/1.1 429 Too Many Requests\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";

/// Serves requests until `stop` is cancelled.
///
/// # Errors
/// Never: an error on a connection closes only that connection.
pub fn run(
    listeners: Listeners,
    agent: AgentHandle,
    settings: Settings,
    stop: CancellationToken,
) -> Boxed<'static, anyhow::Result<()>> {
    boxed(async move {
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
    })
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
