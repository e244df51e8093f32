//! Request header timeout. The stream wrapper also notifies the connection's slot when a response has been
//! flushed.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until};

use corediscover_agent_core::connection_limits::Slot;

/// A stream that fails if a request header is started but not completed in time. Otherwise a client could
/// hold a connection forever by sending its header byte by byte (Slowloris).
pub(super) struct HeaderTimeout<S> {
    stream: S,
    slot: Arc<Slot>,
    timeout: Duration,
    /// The connection's request count when the current header began, and the deadline for that header.
    deadline: Option<(u64, Instant)>,
    /// Wakes the connection at that deadline. Most headers arrive in one read and need no timer.
    alarm: Option<Pin<Box<Sleep>>>,
}

impl<S> HeaderTimeout<S> {
    pub(super) fn new(stream: S, slot: Arc<Slot>, timeout: Duration) -> Self {
        Self { stream, slot, timeout, deadline: None, alarm: None }
    }

    /// Whether the header deadline has passed with no new data. `received` is true if the last read returned
    /// data.
    fn is_late(&mut self, context: &mut Context<'_>, received: bool) -> bool {
        let requests = self.slot.requests();
        if self.slot.is_busy() || self.deadline.is_some_and(|(before, _)| before != requests) {
            // The header is complete. Next comes the body, which has its own timeout, or another header.
            (self.deadline, self.alarm) = (None, None);
        }
        if received {
            if self.deadline.is_none() && !self.slot.is_busy() {
                self.deadline = Some((requests, Instant::now() + self.timeout));
            }
            return false;
        }
        let Some((_, deadline)) = self.deadline else { return false };
        let alarm = self.alarm.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        alarm.as_mut().poll(context).is_ready()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for HeaderTimeout<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        let this = self.get_mut();
        let before = buffer.filled().len();
        let read = Pin::new(&mut this.stream).poll_read(context, buffer);
        if this.is_late(context, buffer.filled().len() > before) {
            return Poll::Ready(Err(std::io::ErrorKind::TimedOut.into()));
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for HeaderTimeout<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        let this = self.get_mut();
        ready!(Pin::new(&mut this.stream).poll_flush(context))?;
        // Hyper flushes only after it has written its whole buffer.
        this.slot.flushed();
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[std::io::IoSlice<'_>],
    ) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}
