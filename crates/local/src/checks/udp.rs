//! UDP checks: send an empty datagram. As in Consul, a server that does not reply is healthy, because few
//! servers reply to an empty datagram. Only a closed port or a failed or timed-out name lookup is critical.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use corediscover_catalog::health::{Failure, connected, dial_failure};
use corediscover_catalog::state::Status;
use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout_at};

use super::CheckResult;
use super::dial::{failure, resolve};

/// Sends a datagram to `host:port` and waits for a reply.
pub(super) async fn probe(address: &str, timeout: Duration) -> CheckResult {
    probe_resolved(address, resolve("udp", address), timeout).await
}

/// Like `probe`, but resolves the address with `lookup`. The timeout includes the lookup.
async fn probe_resolved(
    address: &str,
    lookup: impl Future<Output = Result<Vec<SocketAddr>, String>>,
    timeout: Duration,
) -> CheckResult {
    let end = Instant::now() + timeout;
    let sent = timeout_at(end, async { send(address, &lookup.await?).await }).await;
    match sent.unwrap_or_else(|_| Err(dial_failure("udp", address, &Failure::TimedOut))) {
        Ok(socket) => match timeout_at(end, socket.recv(&mut [0])).await {
            Ok(Err(error)) => (Status::Critical, refused(address, &failure(&error))),
            Ok(Ok(_)) | Err(_) => (Status::Passing, connected("UDP", address)),
        },
        Err(text) => (Status::Critical, text),
    }
}

async fn send(address: &str, found: &[SocketAddr]) -> Result<UdpSocket, String> {
    let wrong = |error: &std::io::Error| dial_failure("udp", address, &failure(error));
    let any: SocketAddr = match found.first() {
        Some(SocketAddr::V6(_)) => (Ipv6Addr::UNSPECIFIED, 0).into(),
        _ => (Ipv4Addr::UNSPECIFIED, 0).into(),
    };
    let socket = UdpSocket::bind(any).await.map_err(|error| wrong(&error))?;
    socket.connect(&found[..1]).await.map_err(|error| wrong(&error))?;
    socket.send(&[]).await.map_err(|error| wrong(&error))?;
    Ok(socket)
}

/// Formats Go's error message, but without the local port, which would change the output on every run.
fn refused(address: &str, failure: &Failure) -> String {
    match failure {
        Failure::Refused => format!("read udp {address}: read: connection refused"),
        other => dial_failure("udp", address, other),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use corediscover_catalog::state::Status;

    use super::probe_resolved;

    #[tokio::test(start_paused = true)]
    async fn name_lookup_timeout_is_critical() {
        let found = probe_resolved("db:53", std::future::pending(), Duration::from_secs(3)).await;
        assert_eq!(found, (Status::Critical, "dial udp db:53: i/o timeout".to_owned()));
    }
}
