//! The RPC frame format, `length u32 | id u64 | kind u8 | body` (big endian), and the handshake frames.
//!
//! Also contains the functions that read frames from a socket and write queued frames to it.

use std::io;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use corediscover_agent_core::codec::{decode, encode};
use corediscover_host::tls;
use futures_util::{FutureExt as _, StreamExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio_util::codec::{FramedRead, LengthDelimitedCodec};

use super::{FRAME_BYTES_MAX, HANDSHAKE_WAIT, Hello, RpcError};

/// Maximum handshake size in bytes. Limits the memory that an unauthenticated peer can make us allocate.
const HELLO_BYTES_MAX: usize = 4 << 10;
/// Capacity of a connection's queue of outgoing frames.
pub(super) const FRAMES_WAITING_MAX: usize = 1024;
/// Maximum number of frames combined into one write.
const FRAMES_TOGETHER_MAX: usize = 64;
/// Maximum capacity that the write buffer keeps after use, so that one snapshot does not hold memory forever.
const BUFFER_BYTES_KEPT: usize = 256 << 10;
const HEADER_BYTES: usize = 9;

/// Size in bytes of the parts into which a long response is split. All parts but the last have [`KIND_MORE`].
pub(super) const PART_BYTES: usize = 1 << 20;
/// Maximum size of a split response in bytes. The limit exists because the parts are joined in memory.
pub(super) const RESPONSE_BYTES_MAX: usize = 1 << 30;

/// Kinds of response frames.
pub(super) const KIND_RESPONSE: u8 = 0;
pub(super) const KIND_ERROR: u8 = 0x81;
pub(super) const KIND_MORE: u8 = 0x82;
pub(super) const KIND_END: u8 = 0x83;
/// No request has this id. An end frame with it announces that the server accepts no more requests on the
/// connection.
pub(super) const CLOSING_ID: u64 = 0;
/// How long a connection whose key is no longer valid stays open for the responses to writes.
pub(super) const DRAIN_TIME_MAX: std::time::Duration = std::time::Duration::from_secs(5);
/// The requester has cancelled the request.
pub(super) const KIND_CANCEL: u8 = 0x84;

/// A frame after the handshake.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Frame {
    pub(super) id: u64,
    pub(super) kind: u8,
    pub(super) body: Bytes,
}

pub(super) type FrameReader<R> = FramedRead<R, LengthDelimitedCodec>;

/// A frame reader with the short length limit of the handshake.
pub(super) fn reader<R: AsyncRead>(half: R) -> FrameReader<R> {
    let codec = LengthDelimitedCodec::builder().max_frame_length(HELLO_BYTES_MAX).new_codec();
    FramedRead::new(half, codec)
}

/// Sends our handshake and reads the other side's.
pub(super) async fn shake_hands<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
    reader: &mut FrameReader<R>,
    writer: &mut W,
    ours: &Hello,
) -> Result<Hello, RpcError> {
    in_time(async {
        send_first(writer, ours).await?;
        receive_first(reader).await
    })
    .await
}

/// Runs a handshake with a timeout.
pub(super) async fn in_time<T>(handshake: impl Future<Output = Result<T, RpcError>>) -> Result<T, RpcError> {
    let ended = tokio::time::timeout(HANDSHAKE_WAIT, handshake).await;
    ended.map_err(|_| RpcError::Unreachable(format!("no handshake within {HANDSHAKE_WAIT:?}")))?
}

/// Sends the first frame of a connection.
pub(super) async fn send_first<W: AsyncWrite + Unpin, T: Serialize>(
    writer: &mut W,
    value: &T,
) -> Result<(), RpcError> {
    let body = encode(value)?;
    let mut frame = BytesMut::with_capacity(4 + body.len());
    frame.put_u32(u32::try_from(body.len()).map_err(|error| broken(io::Error::other(error)))?);
    frame.put_slice(&body);
    writer.write_all(&frame).await.map_err(broken)?;
    writer.flush().await.map_err(broken)
}

/// Reads the peer's first frame, then raises the frame size limit.
pub(super) async fn receive_first<R: AsyncRead + Unpin, T: DeserializeOwned>(
    reader: &mut FrameReader<R>,
) -> Result<T, RpcError> {
    let first =
        reader.next().await.ok_or_else(|| broken(io::ErrorKind::UnexpectedEof.into()))?.map_err(broken)?;
    let value = decode(&first)?;
    reader.decoder_mut().set_max_frame_length(FRAME_BYTES_MAX);
    Ok(value)
}

/// Converts an I/O error during the handshake.
pub(super) fn broken(error: io::Error) -> RpcError {
    if tls::is_about_certificates(&error) {
        return RpcError::Untrusted(error.to_string());
    }
    RpcError::Unreachable(format!("handshake failed: {error}"))
}

/// Reads the next frame; `None` at the end of the connection.
pub(super) async fn read<R: AsyncRead + Unpin>(reader: &mut FrameReader<R>) -> io::Result<Option<Frame>> {
    let Some(bytes) = reader.next().await.transpose()? else { return Ok(None) };
    if bytes.len() < HEADER_BYTES {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "a frame is shorter than its header"));
    }
    let mut bytes = bytes.freeze();
    let id = bytes.get_u64();
    let kind = bytes.get_u8();
    Ok(Some(Frame { id, kind, body: bytes }))
}

/// Writes frames from the queue until it is closed, batching those that are waiting. `may_come` returns
/// whether other requests are in flight, whose frames are worth a short wait.
pub(super) async fn write_all<W: AsyncWrite + Unpin>(
    mut frames: mpsc::Receiver<Frame>,
    mut writer: W,
    may_come: impl Fn() -> bool,
) -> io::Result<()> {
    let mut waiting = Vec::with_capacity(FRAMES_TOGETHER_MAX);
    let mut buffer = BytesMut::new();
    while frames.recv_many(&mut waiting, FRAMES_TOGETHER_MAX).await > 0 {
        if may_come() {
            // The write is the main cost of a short frame, so let runnable tasks add their frames first.
            tokio::task::yield_now().await;
            let room = FRAMES_TOGETHER_MAX - waiting.len();
            frames.recv_many(&mut waiting, room).now_or_never();
        }
        for frame in waiting.drain(..) {
            let length = u32::try_from(HEADER_BYTES + frame.body.len()).map_err(io::Error::other)?;
            buffer.put_u32(length);
            buffer.put_u64(frame.id);
            buffer.put_u8(frame.kind);
            buffer.put_slice(&frame.body);
        }
        writer.write_all(&buffer).await?;
        // TLS buffers the last bytes until a flush.
        writer.flush().await?;
        buffer.clear();
        if buffer.capacity() > BUFFER_BYTES_KEPT {
            buffer = BytesMut::new();
        }
    }
    writer.shutdown().await
}
