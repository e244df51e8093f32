//! Incoming and outgoing gossip over TCP. Each connection carries one request and one reply, both as
//! length-prefixed frames.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::connection_limits::{Connections, Slot};
use corediscover_agent_core::telemetry::{TCP_ACCEPT, TCP_CONNECT};
use corediscover_gossip::{FRAME_BYTES_MAX, Input, StreamFailure};
use corediscover_host::net::{Listener, Network, ReadHalf, Stream, WriteHalf};
use corediscover_host::tasks::Spawner;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout};
use tracing::{debug, warn};

/// Maximum number of incoming connections: enough for a thousand agents that start together on busy machines.
/// Requests take milliseconds, so reaching it means that connections are being held open. A new connection
/// then evicts the oldest one from the address with the most.
const INCOMING_MAX: usize = 256;
/// Maximum number of incoming connections from one address; a new one then evicts its oldest. Many agents can
/// share an address, such as containers on the host network, but no address gets more than half of the slots.
const INCOMING_PER_ADDRESS_MAX: usize = INCOMING_MAX / 2;
/// Maximum number of outgoing connections: enough for the failed probes of a large partition.
const OUTGOING_MAX: usize = 128;
/// Maximum lifetime of an incoming connection, so that a slow sender cannot keep it open.
const INCOMING_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay after a failed accept (too many open files), so that the task does not spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(200);
/// Time without a failed accept after which the same error is logged again.
const ACCEPTING_AGAIN: Duration = Duration::from_mins(1);
/// Capacity of the queue of reports to the driver, which handles each in microseconds.
pub(super) const REPORTS_WAITING_MAX: usize = 256;
/// Memory in bytes that is reserved for a frame before its content arrives.
const FRAME_BYTES_RESERVED: usize = 16 * 1024;

/// A message from a connection to the driver.
#[derive(Debug)]
pub(super) enum Report {
    /// A request from another agent. The reply is a frame, or `None` to close without one.
    Request { bytes: Vec<u8>, reply: oneshot::Sender<Option<Vec<u8>>> },
    /// The progress of an outgoing request.
    Progress(Input),
}

/// Accepts and opens connections.
#[derive(Clone)]
pub(super) struct Streams {
    network: Network,
    own: IpAddr,
    spawner: Spawner,
    reports: mpsc::Sender<Report>,
    incoming: Connections,
    outgoing: Arc<Semaphore>,
}

impl Streams {
    pub(super) fn new(
        network: Network,
        own: IpAddr,
        spawner: Spawner,
        reports: mpsc::Sender<Report>,
    ) -> Self {
        let outgoing = Arc::new(Semaphore::new(OUTGOING_MAX));
        Self { network, own, spawner, reports, incoming: Connections::default(), outgoing }
    }

    /// Accepts connections until the process stops.
    pub(super) async fn accept(self, listener: Listener) -> anyhow::Result<()> {
        let stop = self.spawner.stop_token();
        let mut last_failure = None;
        loop {
            let accepted = tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(()),
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, from)) => self.serve(stream, from),
                Err(error) => {
                    let (code, now) = (error.raw_os_error(), Instant::now());
                    let before = last_failure.replace((code, now));
                    if before.is_none_or(|(other, at)| other != code || now - at > ACCEPTING_AGAIN) {
                        let hint = "if too many files are open, raise LimitNOFILE= in the agent's unit";
                        warn!(%error, hint, "cannot accept gossip connections");
                    }
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    fn serve(&self, stream: Stream, from: SocketAddr) {
        let client = Some(from.ip().to_canonical());
        let Some(slot) = self.incoming.admit_replacing_idle(client, INCOMING_PER_ADDRESS_MAX, INCOMING_MAX)
        else {
            debug!(%from, "refusing a gossip connection: {INCOMING_MAX} are already open");
            return;
        };
        TCP_ACCEPT.count();
        let reports = self.reports.clone();
        self.spawner.start_short("gossip reply", async move {
            tokio::select! {
                biased;
                () = slot.closed_for_another() => debug!(%from, "a gossip connection was evicted to make room for a new one"),
                received = timeout(INCOMING_TIMEOUT, respond(stream, reports, &slot)) => match received {
                    Ok(Ok(())) => {}
                    Ok(Err(error)) => debug!(%from, %error, "a gossip connection broke"),
                    Err(_) => debug!(%from, "a gossip connection timed out"),
                },
            }
        });
    }

    /// Sends a request; the result is reported to the driver.
    pub(super) fn begin(&self, exchange: u64, to: SocketAddr, bytes: Vec<u8>, limit: Duration) {
        let (network, reports, own) = (self.network.clone(), self.reports.clone(), self.own);
        let slot = Arc::clone(&self.outgoing).try_acquire_owned();
        TCP_CONNECT.add(slot.is_ok().into());
        self.spawner.start_short("gossip request", async move {
            let outcome = match &slot {
                Ok(_) => send_request(exchange, &network, own, to, &bytes, limit, &reports).await,
                Err(_) => Err(StreamFailure::Unreachable),
            };
            let input = match outcome {
                Ok(bytes) => Input::StreamReply { exchange, bytes },
                Err(failure) => Input::StreamFailed { exchange, failure },
            };
            if reports.send(Report::Progress(input)).await.is_err() {
                debug!("gossip stopped before a request completed");
            }
        });
    }
}

async fn respond(stream: Stream, reports: mpsc::Sender<Report>, slot: &Slot) -> anyhow::Result<()> {
    let (mut reading, mut writing) = stream.into_split();
    let bytes = read_frame(&mut reading).await?;
    // Once the request is complete, the connection cannot be evicted.
    slot.begin();
    let (reply, response) = oneshot::channel();
    reports.send(Report::Request { bytes, reply }).await?;
    if let Some(bytes) = response.await? {
        write_frame(&mut writing, &bytes).await?;
    }
    Ok(())
}

async fn send_request(
    exchange: u64,
    network: &Network,
    own: IpAddr,
    to: SocketAddr,
    bytes: &[u8],
    limit: Duration,
    reports: &mpsc::Sender<Report>,
) -> Result<Vec<u8>, StreamFailure> {
    let deadline = Instant::now() + limit;
    // Connect from the bound address, so that peers see the address that this agent advertises.
    let connected = tokio::time::timeout_at(deadline, network.connect(Some(own), to)).await;
    let stream = match connected {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::ConnectionRefused => {
            return Err(StreamFailure::Refused);
        }
        Ok(Err(error)) => {
            debug!(%to, %error, "cannot connect for gossip");
            return Err(StreamFailure::Unreachable);
        }
        Err(_) => return Err(StreamFailure::Unreachable),
    };
    let progress = Report::Progress(Input::StreamConnected { exchange });
    reports.send(progress).await.map_err(|_| StreamFailure::NoReply)?;
    let conversation = async {
        let (mut reading, mut writing) = stream.into_split();
        write_frame(&mut writing, bytes).await?;
        read_frame(&mut reading).await
    };
    match tokio::time::timeout_at(deadline, conversation).await {
        Ok(Ok(reply)) => Ok(reply),
        // The process exited without reading the request.
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::ConnectionReset => Err(StreamFailure::Refused),
        Ok(Err(error)) => {
            debug!(%to, %error, "a gossip request failed");
            Err(StreamFailure::NoReply)
        }
        Err(_) => Err(StreamFailure::NoReply),
    }
}

/// Sends one request to an agent over TCP and returns its reply.
pub(super) async fn converse(
    network: &Network,
    own: IpAddr,
    to: SocketAddr,
    request: &[u8],
) -> std::io::Result<Vec<u8>> {
    let (mut reading, mut writing) = network.connect(Some(own), to).await?.into_split();
    write_frame(&mut writing, request).await?;
    read_frame(&mut reading).await
}

async fn read_frame(stream: &mut ReadHalf) -> std::io::Result<Vec<u8>> {
    let length = stream.read_u32().await?;
    let length = usize::try_from(length).unwrap_or(usize::MAX);
    if length > FRAME_BYTES_MAX {
        return Err(std::io::Error::other("the frame length exceeds the limit"));
    }
    let mut bytes = Vec::with_capacity(length.min(FRAME_BYTES_RESERVED));
    let wanted = u64::try_from(length).unwrap_or(u64::MAX);
    stream.take(wanted).read_to_end(&mut bytes).await?;
    if bytes.len() < length {
        return Err(std::io::ErrorKind::UnexpectedEof.into());
    }
    Ok(bytes)
}

async fn write_frame(stream: &mut WriteHalf, bytes: &[u8]) -> std::io::Result<()> {
    let length = u32::try_from(bytes.len()).map_err(std::io::Error::other)?;
    let mut framed = Vec::with_capacity(bytes.len() + size_of::<u32>());
    framed.extend_from_slice(&length.to_be_bytes());
    framed.extend_from_slice(bytes);
    stream.write_all(&framed).await?;
    stream.flush().await
}
