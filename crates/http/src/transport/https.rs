//! The TLS handshake of an HTTPS connection.

use std::time::Duration;

use corediscover_host::tls;
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

use corediscover_agent_core::connection_limits::Slot;

/// Go's response to a plain HTTP request on an HTTPS port. Users search for this message.
const PLAIN_REQUEST: &[u8] =
    b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n";

/// Performs the handshake. Returns `None` if it fails or times out, or if the connection must close first.
pub(super) async fn handshake(
    stream: TcpStream,
    tls: &tls::SharedServerConfig,
    time_limit: Duration,
    slot: &Slot,
    stop: &CancellationToken,
) -> Option<TlsStream<TcpStream>> {
    let shaken = async {
        let mut first = [0];
        if stream.peek(&mut first).await? == 1 && first != [tls::HANDSHAKE_RECORD] {
            return reject_plain_http(&stream).map(|()| None);
        }
        tls.accept(stream).await.map(Some)
    };
    let shaken = tokio::select! {
        shaken = tokio::time::timeout(time_limit, shaken) => shaken,
        () = slot.closed_for_another() => return None,
        () = stop.cancelled() => return None,
    };
    match shaken {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => {
            tracing::debug!(%error, "TLS handshake with an HTTP client failed");
            None
        }
        Err(_) => None,
    }
}

/// Responds to a client that sent plain HTTP.
fn reject_plain_http(stream: &TcpStream) -> std::io::Result<()> {
    // Unread data would make the kernel reset the connection, and the client would lose the response.
    stream.try_read(&mut [0; 4096])?;
    stream.try_write(PLAIN_REQUEST).map(drop)
}
