//! `H2PING` checks: pass if the server acknowledges an HTTP/2 ping.

use std::pin::pin;
use std::time::Duration;

use corediscover_catalog::health::ProbeTls;
use corediscover_catalog::state::Status;
use h2::{Ping, client};

use super::CheckResult;
use super::dial::{Dialer, Protocol, Stream};

/// Pings `host:port`.
pub(super) async fn probe(
    dialer: &Dialer,
    address: &str,
    tls: Option<&ProbeTls>,
    timeout: Duration,
) -> CheckResult {
    let connection = match dialer.connect(address, tls, Protocol::Http2, timeout).await {
        Ok(connection) => connection,
        Err(text) => return (Status::Critical, format!("Failed to dial to {address}: {text}")),
    };
    let received = tokio::time::timeout(timeout, ping(connection)).await;
    match received.unwrap_or_else(|_| Err("context deadline exceeded".to_owned())) {
        Ok(()) => (Status::Passing, "HTTP2 ping was successful".to_owned()),
        Err(text) => (Status::Critical, format!("HTTP2 ping failed: {text}")),
    }
}

async fn ping(stream: Box<dyn Stream>) -> Result<(), String> {
    // Keep the request handle alive, because dropping it closes the connection.
    let (_requests, mut connection) = client::handshake(stream).await.map_err(|error| error.to_string())?;
    let mut pings = connection.ping_pong().ok_or("the connection does not support pings")?;
    let connection = pin!(connection);
    tokio::select! {
        pong = pings.ping(Ping::opaque()) => pong.map(drop).map_err(|error| error.to_string()),
        ended = connection => Err(match ended {
            Ok(()) => "the server has closed the connection".to_owned(),
            Err(error) => error.to_string(),
        }),
    }
}
