//! Converts between the two directions of a TCP connection and HTTP bodies.

use std::time::Duration;

use bytes::BytesMut;
use futures_util::{Stream, stream};
use http_body_util::BodyExt as _;
use hyper::body::{Frame, Incoming};
use rustix::net::sockopt::set_socket_linger;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

use crate::message::BodyError;

const CHUNK_BYTES: usize = 64 << 10;

/// The frames of a body with everything that the peer sends.
pub(crate) fn frames(socket: OwnedReadHalf) -> impl Stream<Item = Result<Frame<bytes::Bytes>, BodyError>> {
    stream::try_unfold((socket, BytesMut::new()), |(mut socket, mut buffer)| async move {
        if buffer.capacity() == 0 {
            buffer.reserve(CHUNK_BYTES);
        }
        let count = socket.read_buf(&mut buffer).await?;
        let chunk = buffer.split().freeze();
        Ok((count > 0).then(|| (Frame::data(chunk), (socket, buffer))))
    })
}

/// Writes a body to the peer, and closes that direction. If the body breaks off, the connection is reset, so that
/// the peer cannot take a part for the whole.
pub(crate) async fn write(mut body: Incoming, mut socket: OwnedWriteHalf) {
    while let Some(frame) = body.frame().await {
        let Ok(frame) = frame else {
            // This fails only if the peer has already reset the connection.
            set_socket_linger(socket.as_ref(), Some(Duration::ZERO)).ok();
            return socket.forget();
        };
        if let Some(chunk) = frame.data_ref()
            && socket.write_all(chunk).await.is_err()
        {
            return;
        }
    }
}
