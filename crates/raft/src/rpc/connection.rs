//! The client side of an RPC connection: sends requests and matches responses to them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use corediscover_agent_core::codec::decode;
use corediscover_agent_core::telemetry::{CLIENT_RPC, CLIENT_RPC_FAILED};
use corediscover_host::runtime::{Boxed, boxed};
use corediscover_host::tasks::Spawner;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::frame::{
    CLOSING_ID, DRAIN_TIME_MAX, FRAMES_WAITING_MAX, Frame, KIND_CANCEL, KIND_END, KIND_ERROR, KIND_MORE,
    KIND_RESPONSE, RESPONSE_BYTES_MAX, read, write_all,
};
use super::handshake::{Established, connect};
use super::{FRAME_BYTES_MAX, Hello, Identity, Method, RemoteError, RpcError};

/// Maximum number of unread responses in one stream. Beyond that, the whole connection applies backpressure
/// to the sender.
const STREAM_WAITING_MAX: usize = 64;

enum Waiter {
    /// Waits for a single response, and holds the parts of it that have arrived.
    One(oneshot::Sender<Result<Bytes, RpcError>>, Vec<u8>),
    Many(mpsc::Sender<Bytes>),
}

struct Shared {
    out: mpsc::Sender<Frame>,
    waiting: Mutex<BTreeMap<u64, Waiter>>,
    next: AtomicU64,
    closed: CancellationToken,
    /// Cancelled once no more requests may be sent. Responses arrive until `closed` is cancelled too.
    draining: CancellationToken,
}

/// A connection to one agent; clones share it. Closes after an error or when the last clone is dropped.
#[derive(Clone)]
pub struct Connection {
    shared: Arc<Shared>,
    peer: Arc<Hello>,
}

/// A request in progress. When dropped, it is cancelled at the other side too.
struct Pending<'a> {
    shared: &'a Shared,
    id: Option<u64>,
}

impl Pending<'_> {
    /// The number of bytes of a split response that have arrived.
    fn received(&self) -> usize {
        let waiting = self.shared.waiting.lock();
        match self.id.and_then(|id| waiting.get(&id)) {
            Some(Waiter::One(_, parts)) => parts.len(),
            _ => 0,
        }
    }

    /// Keeps the request open for its stream of responses.
    fn keep(mut self) {
        self.id = None;
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        let Some(id) = self.id else { return };
        if self.shared.waiting.lock().remove(&id).is_some() {
            // If the queue is full or closed, a late response is simply ignored.
            drop(self.shared.out.try_send(Frame { id, kind: KIND_CANCEL, body: Bytes::new() }));
        }
    }
}

/// Fails the pending requests when the connection's task ends. Shutdown drops that task, and the requests
/// would otherwise wait for their timeouts.
struct CloseGuard {
    shared: Weak<Shared>,
    reason: String,
}

impl CloseGuard {
    fn because(mut self, reason: String) {
        self.reason = reason;
    }
}

impl Drop for CloseGuard {
    fn drop(&mut self) {
        if let Some(shared) = self.shared.upgrade() {
            shared.closed.cancel();
            shared.fail_all(&self.reason);
        }
    }
}

impl Connection {
    /// Connects and exchanges the handshake.
    ///
    /// # Errors
    /// If the agent is unreachable or in another cluster, or one of the two fails to authenticate.
    pub fn open<'a>(
        address: SocketAddr,
        identity: &'a Identity,
        spawner: &'a Spawner,
    ) -> Boxed<'a, Result<Self, RpcError>> {
        boxed(async move {
            let Established { peer, ground, mut reader, writer } = connect(address, identity).await?;
            let encryption = identity.encryption().clone();
            let (out, frames) = mpsc::channel(FRAMES_WAITING_MAX);
            let closed = CancellationToken::new();
            let shared = Arc::new(Shared {
                out,
                waiting: Mutex::default(),
                next: AtomicU64::new(1),
                closed: closed.clone(),
                draining: closed.child_token(),
            });
            let theirs = Arc::downgrade(&shared);
            let closing = CloseGuard { shared: theirs.clone(), reason: "closed by this agent".to_owned() };
            spawner.start_short("rpc connection", async move {
                let reading = async {
                    loop {
                        match read(&mut reader).await {
                            Ok(Some(frame)) => {
                                let Some(shared) = theirs.upgrade() else {
                                    return "no longer used".to_owned();
                                };
                                shared.deliver(frame).await;
                            }
                            Ok(None) => return "closed by the other side".to_owned(),
                            Err(error) => return error.to_string(),
                        }
                    }
                };
                let has_others = || theirs.upgrade().is_some_and(|shared| shared.waiting.lock().len() > 1);
                let drained = async {
                    encryption.until_void(ground).await;
                    if let Some(shared) = theirs.upgrade() {
                        shared.drain();
                    }
                    tokio::time::sleep(DRAIN_TIME_MAX).await;
                };
                let reason = tokio::select! {
                    biased;
                    reason = reading => reason,
                    written = write_all(frames, writer, has_others) => match written {
                        Ok(()) => "no longer used".to_owned(),
                        Err(error) => error.to_string(),
                    },
                    () = closed.cancelled() => "closed by this agent".to_owned(),
                    () = drained => "the cluster's key has changed".to_owned(),
                };
                closing.because(reason);
            });
            Ok(Self { shared, peer: Arc::new(peer) })
        })
    }

    /// The other side's handshake.
    pub fn peer(&self) -> &Hello {
        &self.peer
    }

    pub fn is_closed(&self) -> bool {
        self.shared.draining.is_cancelled()
    }

    /// Sends a request and waits for its single response. The timeout `wait` starts again if parts of a
    /// large response have arrived meanwhile.
    ///
    /// # Errors
    /// See [`RpcError`].
    pub async fn call(&self, method: Method, body: Bytes, wait: Duration) -> Result<Bytes, RpcError> {
        let answered = self.exchange(method, body, wait).await;
        if !method.is_raft() {
            CLIENT_RPC.count();
            CLIENT_RPC_FAILED.add(answered.is_err().into());
        }
        answered
    }

    async fn exchange(&self, method: Method, body: Bytes, wait: Duration) -> Result<Bytes, RpcError> {
        let begin = Instant::now();
        let (response, mut answered) = oneshot::channel();
        let sent = timeout(wait, self.send(method, body, Waiter::One(response, Vec::new()))).await;
        let pending = sent.map_err(|_| RpcError::Timeout(wait))??;
        let (mut remaining, mut received) = (wait.saturating_sub(begin.elapsed()), 0);
        loop {
            match timeout(remaining, &mut answered).await {
                Ok(result) => return result.unwrap_or_else(|_| Err(RpcError::Lost("closed".to_owned()))),
                Err(_) if pending.received() == received => return Err(RpcError::Timeout(wait)),
                Err(_) => (remaining, received) = (wait, pending.received()),
            }
        }
    }

    /// Closes the connection for all clones; pending requests fail.
    pub fn close(&self) {
        self.shared.closed.cancel();
    }

    /// Sends a request and returns a stream of responses. The stream ends when the peer closes it or the
    /// connection fails.
    ///
    /// The stream must be read promptly: when it is full, it blocks all other responses on this connection.
    ///
    /// # Errors
    /// See [`RpcError`].
    pub async fn follow(&self, method: Method, body: Bytes) -> Result<mpsc::Receiver<Bytes>, RpcError> {
        let (responses, stream) = mpsc::channel(STREAM_WAITING_MAX);
        self.send(method, body, Waiter::Many(responses)).await?.keep();
        Ok(stream)
    }

    async fn send(&self, method: Method, body: Bytes, waiter: Waiter) -> Result<Pending<'_>, RpcError> {
        if body.len() > FRAME_BYTES_MAX / 2 {
            return Err(
                RemoteError::Malformed(format!("a request of {} bytes is too long", body.len())).into()
            );
        }
        let shared = &*self.shared;
        let gone = || RpcError::Unreachable("the connection is closed".to_owned());
        let place = shared.out.reserve().await.map_err(|_| gone())?;
        let id = shared.next.fetch_add(1, Ordering::Relaxed);
        {
            let mut waiting = shared.waiting.lock();
            // This lock ensures that either `fail_all` sees the new request, or we see that the connection is closed.
            if shared.draining.is_cancelled() {
                return Err(gone());
            }
            waiting.insert(id, waiter);
        }
        place.send(Frame { id, kind: method as u8, body });
        Ok(Pending { shared, id: Some(id) })
    }
}

impl Shared {
    /// Refuses new requests and ends all streams, so that their users open another connection.
    fn drain(&self) {
        self.draining.cancel();
        self.waiting.lock().retain(|_, waiter| matches!(waiter, Waiter::One(..)));
    }

    async fn deliver(&self, frame: Frame) {
        if (frame.id, frame.kind) == (CLOSING_ID, KIND_END) {
            return self.drain();
        }
        let stream = match self.waiting.lock().get_mut(&frame.id).filter(|_| frame.kind == KIND_MORE) {
            Some(Waiter::Many(sender)) => Some(sender.clone()),
            Some(Waiter::One(_, parts)) if parts.len() + frame.body.len() <= RESPONSE_BYTES_MAX => {
                parts.extend_from_slice(&frame.body);
                return;
            }
            _ => None,
        };
        if let Some(sender) = stream {
            if sender.send(frame.body).await.is_err() {
                self.waiting.lock().remove(&frame.id);
                // The stream's receiver was dropped. If the queue is full, the next response causes another
                // cancellation.
                drop(self.out.try_send(Frame { id: frame.id, kind: KIND_CANCEL, body: Bytes::new() }));
            }
            return;
        }
        let Some(waiter) = self.waiting.lock().remove(&frame.id) else { return };
        let Waiter::One(response, mut parts) = waiter else { return };
        let result = match frame.kind {
            KIND_RESPONSE if parts.is_empty() => Ok(frame.body),
            KIND_RESPONSE => {
                parts.extend_from_slice(&frame.body);
                Ok(parts.into())
            }
            KIND_MORE => {
                let reason = format!("a response of more than {RESPONSE_BYTES_MAX} bytes is too long");
                Err(RemoteError::Failed(reason).into())
            }
            KIND_ERROR => Err(decode(&frame.body).unwrap_or_else(std::convert::identity).into()),
            KIND_END => {
                Err(RemoteError::Malformed("got a stream instead of a single response".to_owned()).into())
            }
            kind => Err(RemoteError::Malformed(format!("unknown response kind {kind}")).into()),
        };
        // The requester may have stopped waiting.
        drop(response.send(result));
    }

    fn fail_all(&self, reason: &str) {
        let waiting = std::mem::take(&mut *self.waiting.lock());
        for waiter in waiting.into_values() {
            if let Waiter::One(response, _) = waiter {
                drop(response.send(Err(RpcError::Lost(reason.to_owned()))));
            }
        }
    }
}
