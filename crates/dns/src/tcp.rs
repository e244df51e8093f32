//! DNS over TCP (RFC 7766).
//!
//! Connections use two parts of hickory-server's listener: `TcpStream` frames, reads and writes the messages,
//! and `TimeoutStream` closes connections that make no progress. The comments on [`start`] and [`serve`]
//! explain why the rest is implemented here; the paths in them refer to the source of hickory 0.26.3.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_host::tasks::Spawner;
use futures_util::StreamExt as _;
use hickory_proto::op::SerialMessage;
use hickory_server::net::DnsStreamHandle as _;
use hickory_server::net::runtime::iocompat::AsyncIoTokioAsStd;
use hickory_server::net::tcp::TcpStream;
use hickory_server::server::TimeoutStream;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, BufReader};

use crate::Counters;
use crate::model::Transport;
use crate::slow::SlowPath;

/// Maximum number of concurrent connections per listener.
const CONNECTIONS_MAX: usize = 1024;
/// Maximum number of concurrent connections per client address. All containers behind a bridge may share one
/// address.
const CONNECTIONS_PER_CLIENT_MAX: usize = 128;
/// Time within which the client must read an answer and send its next complete query (RFC 7766 §6.2.3: "in
/// the order of seconds").
const IDLE_MAX: Duration = Duration::from_secs(10);
/// Delay after a failed accept, for example when out of file descriptors, to avoid a busy loop.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Number of connections of each client.
#[derive(Default)]
struct Clients {
    total: usize,
    of: HashMap<IpAddr, usize>,
}

/// A slot in the connection limits; released when dropped.
struct ConnectionSlot {
    clients: Arc<Mutex<Clients>>,
    client: IpAddr,
}

impl ConnectionSlot {
    fn take(clients: &Arc<Mutex<Clients>>, client: IpAddr) -> Option<Self> {
        let mut held = clients.lock();
        let own = held.of.get(&client).copied().unwrap_or(0);
        if held.total >= CONNECTIONS_MAX || own >= CONNECTIONS_PER_CLIENT_MAX {
            return None;
        }
        held.total += 1;
        held.of.insert(client, own + 1);
        Some(Self { clients: clients.clone(), client })
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut held = self.clients.lock();
        held.total -= 1;
        if let Some(own) = held.of.get_mut(&self.client) {
            *own -= 1;
            if *own == 0 {
                held.of.remove(&self.client);
            }
        }
    }
}

/// Starts accepting connections.
///
/// `Server::register_listener` cannot replace this loop. Its `handle_tcp` (hickory-server, `src/server/mod.rs`) spawns
/// a task for every connection, without a limit or a hook to refuse one, and it accepts only tokio's own listener type,
/// so a wrapper cannot add our limits. It also retries a failed accept without a delay, which is a busy loop while the
/// process has no free file descriptor.
pub(crate) fn start(
    listener: TcpListener,
    slow: &Arc<SlowPath>,
    counters: &Arc<Counters>,
    spawner: &Spawner,
) -> anyhow::Result<()> {
    let listener = tokio::net::TcpListener::from_std(listener).context("cannot register the DNS listener")?;
    let (slow, counters, helpers) = (slow.clone(), counters.clone(), spawner.clone());
    let stop = spawner.stop_token();
    let clients = Arc::new(Mutex::new(Clients::default()));
    spawner.start("dns tcp", async move {
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                () = stop.cancelled() => return Ok(()),
            };
            let (stream, peer) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::debug!(%error, "cannot accept a DNS connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            let Some(place) = ConnectionSlot::take(&clients, peer.ip()) else {
                counters.refuse_connection();
                continue;
            };
            let slow = slow.clone();
            helpers.start_short("dns connection", async move {
                if let Err(error) = serve_socket(stream, peer, &slow).await {
                    tracing::debug!(%peer, %error, "DNS connection failed");
                }
                drop(place);
            });
        }
    });
    Ok(())
}

async fn serve_socket(socket: tokio::net::TcpStream, peer: SocketAddr, slow: &SlowPath) -> io::Result<()> {
    socket.set_nodelay(true)?;
    serve(socket, peer, move |question| async move { slow.answer(&question, peer, Transport::Tcp).await })
        .await
}

/// Answers the questions of one connection in order, until the client closes it or is idle for too long. `respond`
/// returns `None` for bytes that are not a request.
///
/// The answers bypass hickory's `RequestHandler` and `ResponseHandle`, because `send_response` (hickory-server,
/// `src/server/response_handler.rs`) takes records and not bytes, and encodes them again. A recursor's answer would not
/// pass through unchanged. Hickory's encoder also stops compressing after 120 names (`COMPRESSED_NAME_LIMIT` in
/// hickory-proto, `src/rr/domain/name.rs`), so only about 2,000 addresses of `web.service.consul` would fit into a
/// message, instead of about 4,000.
async fn serve<S, F>(socket: S, peer: SocketAddr, respond: impl Fn(Vec<u8>) -> F) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + Sync + 'static,
    F: Future<Output = Option<Vec<u8>>>,
{
    // The buffer saves a system call for each question, because hickory reads the length and the message separately.
    let (mut questions, mut answers) =
        TcpStream::from_stream(AsyncIoTokioAsStd(BufReader::new(socket)), peer);
    loop {
        // The stream writes the queued answer completely before it reads, so at most one answer is ever queued.
        // Each question gets a new `TimeoutStream`. That type restarts its timer when a question arrives
        // (`src/server/timeout_stream.rs`), so a single one would count the time of our recursors as idle time.
        let next = TimeoutStream::new(&mut questions, IDLE_MAX).next().await;
        let (question, _) = match next {
            Some(Ok(message)) => message.into_parts(),
            Some(Err(error)) if error.kind() != io::ErrorKind::TimedOut => return Err(error),
            Some(Err(_)) | None => return Ok(()),
        };
        // Close the connection on a message that is not a request, because the next length prefix cannot be
        // trusted. The stream itself rejects an empty message when the next byte arrives or the timeout
        // expires.
        let Some(answer) = respond(question).await else { return Ok(()) };
        // The stream would silently truncate the length to 16 bits (hickory-net, `src/tcp/tcp_stream.rs`).
        u16::try_from(answer.len()).map_err(io::Error::other)?;
        answers.send(SerialMessage::new(answer, peer)).map_err(io::Error::other)?;
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::time::Duration;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
    use tokio::time::{Instant, sleep};

    use super::{IDLE_MAX, serve};

    /// Capacity of a connection in each direction.
    const BUFFER_BYTES: usize = 4096;

    /// Serves a connection with a mock that echoes each question, except for a few special ones.
    async fn serve_mock(socket: DuplexStream) -> io::Result<()> {
        let respond = |question: Vec<u8>| async move {
            match question.as_slice() {
                b"noise" => None,
                b"largest" => Some(vec![7; 65_535]),
                b"too large" => Some(vec![7; 65_536]),
                b"slow" => {
                    sleep(IDLE_MAX * 3).await;
                    Some(b"slow".to_vec())
                }
                other => Some(other.to_vec()),
            }
        };
        serve(socket, ([127, 0, 0, 1], 53).into(), respond).await
    }

    fn framed(message: &[u8]) -> Vec<u8> {
        [&u16::try_from(message.len()).unwrap().to_be_bytes(), message].concat()
    }

    /// Sends `bytes` and closes the sending direction. Returns the server's result and everything that it sent.
    async fn exchange(bytes: &[u8]) -> (io::Result<()>, Vec<u8>) {
        let (mut client, server) = duplex(BUFFER_BYTES);
        client.write_all(bytes).await.unwrap();
        client.shutdown().await.unwrap();
        let mut received = Vec::new();
        let (result, read) = tokio::join!(serve_mock(server), client.read_to_end(&mut received));
        read.unwrap();
        (result, received)
    }

    /// Sends `bytes` and then neither reads nor writes. Returns the simulated time until the server gives up.
    async fn time_until_closed(bytes: &[u8]) -> Duration {
        let (mut client, server) = duplex(BUFFER_BYTES);
        client.write_all(bytes).await.unwrap();
        let begin = Instant::now();
        serve_mock(server).await.unwrap();
        begin.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn pipelined_questions_are_all_answered_in_order() {
        // There are more questions than hickory's queue of 32 answers could hold.
        let small: Vec<u8> = (0..200_u8).flat_map(|number| framed(&[number])).collect();
        let (result, received) = exchange(&[small.clone(), framed(b"largest")].concat()).await;
        result.unwrap();
        assert_eq!(received, [small, framed(&vec![7; 65_535])].concat());
    }

    #[tokio::test(start_paused = true)]
    async fn non_request_closes_the_connection_after_earlier_answers() {
        for bad in [b"noise".as_slice(), b"".as_slice()] {
            let (_, received) = exchange(&[framed(b"first"), framed(bad), framed(b"last")].concat()).await;
            assert_eq!(received, framed(b"first"), "{bad:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn answer_too_long_for_the_length_field_is_not_sent() {
        let (result, received) = exchange(&framed(b"too large")).await;
        assert!(result.is_err());
        assert_eq!(received.len(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_stops_sending_or_reading_is_disconnected() {
        for bytes in [Vec::new(), vec![0], vec![0, 9, 1], framed(b"first"), framed(b"largest").repeat(2)] {
            assert_eq!(time_until_closed(&bytes).await.as_secs(), IDLE_MAX.as_secs(), "{bytes:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_answer_does_not_count_as_idle_time() {
        assert_eq!(time_until_closed(&framed(b"slow")).await.as_secs(), 4 * IDLE_MAX.as_secs());
    }

    #[tokio::test(start_paused = true)]
    async fn trickled_bytes_do_not_extend_the_timeout() {
        let (mut client, server) = duplex(BUFFER_BYTES);
        let trickle = async {
            let mut sent = 0;
            while client.write_u8(1).await.is_ok() {
                sent += 1;
                sleep(IDLE_MAX * 2 / 5).await;
            }
            sent
        };
        let (result, sent) = tokio::join!(serve_mock(server), trickle);
        result.unwrap();
        assert_eq!(sent, 3);
    }
}
