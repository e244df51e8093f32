//! Serves the requests of one HTTP connection in order, until it is closed or the agent stops.
//!
//! Hyper allocates two 8 KiB buffers per connection, and most of an agent's connections wait in a blocking
//! query. To save that memory, a waiting connection is *parked*: hyper returns the socket, and only the
//! query's handler is kept. When the handler completes, hyper gets the socket again, with a stand-in request
//! prepended to any data that the client has sent since.

use std::io::IoSlice;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::{BoxFuture, poll_immediate};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use hyper::body::{Body as _, Incoming};
use hyper::header::CONNECTION;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio_util::sync::CancellationToken;

use super::header_timeout::HeaderTimeout;
use super::idle_timer::IdleTimer;
use super::sending::TrackedBody;
use crate::api::Api;
use crate::message::response::Body;
use corediscover_agent_core::acl::Peer;
use corediscover_agent_core::connection_limits::Slot;

/// Maximum size of the request line and headers in bytes. A 60 KiB key in the URL fits.
const HEAD_BYTES_MAX: usize = 64 * 1024;

/// State shared by the requests of one connection. Requests clone this `Arc` instead of `api`, whose
/// reference count is contended by all threads.
struct Shared {
    api: Arc<Api>,
    slot: Arc<Slot>,
    peer: Peer,
    /// See [`Api::handle`].
    loopback_port: Option<u16>,
    /// The blocking query that the connection is about to be parked for.
    waiting: Mutex<Option<ParkedQuery>>,
    /// The response to the stand-in request.
    response: Mutex<Option<Response<Body>>>,
}

/// A pending blocking query.
struct ParkedQuery {
    handler: BoxFuture<'static, Response<Body>>,
    stand_in: Vec<u8>,
}

/// Serves the requests of a connection.
pub(super) async fn serve(
    api: Arc<Api>,
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    slot: Arc<Slot>,
    peer: Peer,
    loopback_port: Option<u16>,
    stop: CancellationToken,
) {
    let stream = HeaderTimeout::new(stream, Arc::clone(&slot), api.settings.limits.head_deadline);
    let mut stream = Prefixed { prefix: Vec::new(), stream };
    let shared = Arc::new(Shared {
        api,
        slot,
        peer,
        loopback_port,
        waiting: Mutex::default(),
        response: Mutex::default(),
    });
    // Boxed, so that a parked connection does not reserve memory for this future.
    while let Some((parked, mut waiting)) = Box::pin(exchange(stream, &shared, &stop)).await {
        stream = parked;
        let response = tokio::select! {
            biased;
            response = &mut waiting.handler => response,
            () = stream.closed() => return,
        };
        *shared.response.lock() = Some(response);
        stream.prefix.splice(..0, waiting.stand_in);
    }
}

/// Runs hyper on the connection until the connection ends or must be parked.
async fn exchange<S>(
    stream: Prefixed<S>,
    shared: &Arc<Shared>,
    stop: &CancellationToken,
) -> Option<(Prefixed<S>, ParkedQuery)>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let ours = Arc::clone(shared);
    let service = service_fn(move |request| {
        // With a pipelining client, hyper may still be buffering part of the previous response. Parking would
        // lose it.
        let is_all_sent = !ours.slot.is_busy();
        ours.slot.begin();
        Arc::clone(&ours).respond(request, is_all_sent)
    });
    // Hyper allows 100 headers by default. Setting that limit explicitly would slow down each request.
    let mut connection = http1::Builder::new()
        .timer(IdleTimer::default())
        .header_read_timeout(shared.api.settings.limits.idle_deadline)
        .max_buf_size(HEAD_BYTES_MAX)
        .title_case_headers(true)
        .serve_connection(TokioIo::new(stream), service);
    let closing = async {
        tokio::select! {
            () = shared.slot.closed_for_another() => shared.slot.is_busy(),
            () = stop.cancelled() => true,
        }
    };
    // `FuturesUnordered` polls the future only when it was woken. Otherwise each request would check both
    // cancellation tokens, which takes four locks.
    let mut closing = FuturesUnordered::from_iter([closing]);
    let waiting = std::future::poll_fn(|context| {
        loop {
            if let Poll::Ready(ended) = connection.poll_unpin(context) {
                if let Err(error) = ended {
                    tracing::debug!(%error, "an HTTP connection ended early");
                }
                return Poll::Ready(None);
            }
            if let Some(waiting) = shared.waiting.lock().take() {
                return Poll::Ready(Some(waiting));
            }
            match closing.poll_next_unpin(context) {
                Poll::Ready(Some(true)) => Pin::new(&mut connection).graceful_shutdown(),
                Poll::Ready(Some(false)) => return Poll::Ready(None),
                Poll::Ready(None) | Poll::Pending => return Poll::Pending,
            }
        }
    });
    let waiting = waiting.await?;
    let parts = connection.into_parts();
    let mut stream = parts.io.into_inner();
    stream.prefix.splice(..0, parts.read_buf);
    Some((stream, waiting))
}

impl Shared {
    async fn respond(
        self: Arc<Self>,
        request: Request<Incoming>,
        may_park: bool,
    ) -> Result<Response<TrackedBody>, !> {
        let response = self.response.lock().take();
        let response = match response {
            Some(response) => response,
            None if may_park && is_blocking_query(&request) => self.respond_or_park(request).await,
            None => self.api.handle(request, self.slot.client(), &self.peer, self.loopback_port).await,
        };
        Ok(response.map(|body| TrackedBody::new(body, Arc::clone(&self.slot))))
    }

    /// Returns only if the query completes immediately. Otherwise parks the connection.
    async fn respond_or_park(&self, request: Request<Incoming>) -> Response<Body> {
        let stand_in = stand_in(&request);
        let (api, client, port) = (Arc::clone(&self.api), self.slot.client(), self.loopback_port);
        let peer = self.peer;
        let mut handler = async move { api.handle(request, client, &peer, port).await }.boxed();
        if let Some(response) = poll_immediate(&mut handler).await {
            return response;
        }
        *self.waiting.lock() = Some(ParkedQuery { handler, stand_in });
        std::future::pending().await
    }
}

/// Whether a request may block. A wrong guess costs memory or a little time, but does not affect the response.
fn is_blocking_query(request: &Request<Incoming>) -> bool {
    let waits = |pair: &str| pair.starts_with("index=") || pair.starts_with("hash=");
    request.method() == Method::GET
        && request.uri().query().is_some_and(|query| query.split('&').any(waits))
        && request.body().is_end_stream()
}

/// Builds a request with the same HTTP version and `Connection` headers, so that hyper frames the response
/// and handles keep-alive as it would for the original.
fn stand_in(request: &Request<Incoming>) -> Vec<u8> {
    let mut head = format!("GET / {:?}\r\n", request.version()).into_bytes();
    for value in request.headers().get_all(CONNECTION) {
        head.extend([b"Connection: ", value.as_bytes(), b"\r\n"].concat());
    }
    head.extend(b"\r\n");
    head
}

/// A stream that yields `prefix` before its own data.
struct Prefixed<S> {
    prefix: Vec<u8>,
    stream: S,
}

impl<S: AsyncRead + Unpin> Prefixed<S> {
    /// Completes when the client disconnects. As in hyper, a disconnect after a pipelined request is not
    /// detected.
    async fn closed(&mut self) {
        if self.prefix.is_empty() {
            let Ok(byte) = self.stream.read_u8().await else { return };
            self.prefix.push(byte);
        }
        std::future::pending::<()>().await;
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Prefixed<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        let this = self.get_mut();
        if this.prefix.is_empty() {
            return Pin::new(&mut this.stream).poll_read(context, buffer);
        }
        let rest = this.prefix.split_off(this.prefix.len().min(buffer.remaining()));
        buffer.put_slice(&std::mem::replace(&mut this.prefix, rest));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Prefixed<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}
