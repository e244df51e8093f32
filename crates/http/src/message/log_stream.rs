//! The response body that streams the agent's log.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use corediscover_host::log::Monitor;
use futures_util::future::BoxFuture;
use hyper::body::{Body, Frame};

/// Streams log lines until the client disconnects, its token loses the permission, or the agent stops.
pub(crate) struct Lines {
    pub(crate) log: Monitor,
    pub(crate) end: BoxFuture<'static, ()>,
}

impl fmt::Debug for Lines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Lines").field(&self.log).finish()
    }
}

impl Body for Lines {
    type Data = Bytes;
    type Error = !;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, !>>> {
        if self.end.as_mut().poll(context).is_ready() {
            return Poll::Ready(None);
        }
        self.log.poll_line(context).map(|line| line.map(|line| Ok(Frame::data(line))))
    }
}
