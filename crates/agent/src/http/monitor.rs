//! `/v1/agent/monitor`: streams the agent's log.

use std::convert::Infallible;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use corediscover_host::log::{Monitor, Verbosity, follow};
use hyper::body::{Body, Frame};
use tokio_util::sync::WaitForCancellationFutureOwned;

use super::Api;
use super::error::HttpError;
use super::request::Request;
use super::response::ApiResponse;

/// Streams log lines until the client disconnects or the agent stops.
pub(super) struct Lines {
    log: Monitor,
    stop: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl fmt::Debug for Lines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Lines").field(&self.log).finish()
    }
}

impl Body for Lines {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if self.stop.as_mut().poll(context).is_ready() {
            return Poll::Ready(None);
        }
        self.log.poll_line(context).map(|line| line.map(|line| Ok(Frame::data(line))))
    }
}

pub(super) fn monitor(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let level = match request.query.text("loglevel") {
        "" => "INFO",
        level => level,
    };
    let verbosity =
        Verbosity::parse(level).ok_or_else(|| HttpError::invalid(format!("Unknown log level: {level}")))?;
    let log = follow(verbosity, request.truth("logjson")?);
    Ok(ApiResponse::lines(Lines { log, stop: Box::pin(api.stop.clone().cancelled_owned()) }))
}
