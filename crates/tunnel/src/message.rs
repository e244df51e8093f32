//! The HTTP messages and limits that both ends of a link use.

use bytes::Bytes;
use corediscover_host::hint;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{CONNECTION, CONTENT_TYPE, HOST, HeaderMap, HeaderValue, TE, TRANSFER_ENCODING, UPGRADE};
use hyper::{Response, StatusCode};

/// The number of bytes that one request or response may have in flight.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// The maximum number of concurrent requests on a link.
pub(crate) const STREAMS_MAX: u32 = 1024;
/// Covers the windows of all streams, so that stalled streams cannot block the others.
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = STREAMS_MAX * STREAM_WINDOW_BYTES;

pub(crate) const TOKEN_HEADER: &str = "x-consul-token";
/// The value of [`TOKEN_HEADER`] that the relay replaces with root's machine token.
pub(crate) const MACHINE_TOKEN_PLACEHOLDER: &str = "corediscover-machine-token";

pub(crate) type BodyError = Box<dyn std::error::Error + Send + Sync>;
pub(crate) type Body = UnsyncBoxBody<Bytes, BodyError>;

pub(crate) fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(BodyError::from).boxed_unsync()
}

pub(crate) fn streamed(body: Incoming) -> Body {
    body.map_err(BodyError::from).boxed_unsync()
}

/// Reads a whole body of at most `bytes_max`.
pub(crate) async fn collect(body: Incoming, bytes_max: u64) -> anyhow::Result<Bytes> {
    let limited = Limited::new(body, usize::try_from(bytes_max)?);
    Ok(limited.collect().await.map_err(anyhow::Error::from_boxed)?.to_bytes())
}

pub(crate) fn text(status: StatusCode, text: impl Into<Bytes>) -> Response<Body> {
    let mut response = Response::new(full(text));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}

/// Reports an error and its hint in the agent's format.
pub(crate) fn bad_gateway(error: &anyhow::Error) -> Response<Body> {
    text(StatusCode::BAD_GATEWAY, hint::answer(error))
}

/// Restores an error that [`hint::answer`] has formatted.
pub(crate) fn error_of(answer: &str) -> anyhow::Error {
    match hint::split_answer(answer) {
        (message, Some(advice)) => hint::fault(message, advice),
        (message, None) => anyhow::anyhow!("{message}"),
    }
}

/// Removes the headers that describe one connection and not the message.
pub(crate) fn remove_connection_headers(headers: &mut HeaderMap) {
    for name in [CONNECTION, HOST, TE, TRANSFER_ENCODING, UPGRADE] {
        headers.remove(name);
    }
    headers.remove("keep-alive");
}
