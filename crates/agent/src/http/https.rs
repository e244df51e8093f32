//! The beginning of an HTTPS connection.

use std::time::Duration;

use corediscover_host::tls;
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

use crate::connection_limits::Slot;

/// Go's answer to a plain request on a port for HTTPS, which people search for.
const PLAIN_REQUEST: &[u8] =
    b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n";

/// The encrypted connection; `None` if there is none in time, or the connection has to close before.
pub(super) async fn handshake(
    stream: TcpStream,
    tls: &tls::Served,
    patience: Duration,
    slot: &Slot,
    stop: &CancellationToken,
) -> Option<TlsStream<TcpStream>> {
    let shaken = async {
        let mut first = [0];
        if stream.peek(&mut first).await? == 1 && first != [tls::HANDSHAKE_RECORD] {
            return answer_plain(&stream).map(|()| None);
        }
        tls.accept(stream).await.map(Some)
    };
    let shaken = tokio::select! {
        shaken = tokio::time::timeout(patience, shaken) => shaken,
        () = slot.closed_for_another() => return None,
        () = stop.cancelled() => return None,
    };
    match shaken {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => {
            tracing::debug!(%error, "no TLS with a client");
            None
        }
        Err(_) => None,
    }
}

/// Answers a client that speaks plain HTTP.
fn answer_plain(stream: &TcpStream) -> std::io::Result<()> {
    // Unread data would make the kernel reset the connection, and the client would lose the answer.
    stream.try_read(&mut [0; 4096])?;
    stream.try_write(PLAIN_REQUEST).map(drop)
}
