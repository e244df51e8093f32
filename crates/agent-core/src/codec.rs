//! The encoding of messages between agents, and of the commands in the Raft log.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Maximum nesting depth of decoded values. Valid messages have ten levels; deeply nested batches could
/// overflow the stack.
const DEPTH_MAX: usize = 64;

/// Why the other side did not handle a request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum RemoteError {
    /// The peer has no handler for the method, or not yet; nothing was done.
    #[error("not handled by that agent: {0}")]
    Unavailable(String),
    /// Too many of our requests are in flight at the peer; nothing was done.
    #[error("too many requests at once")]
    Busy,
    /// The request was malformed; nothing was done.
    #[error("malformed request: {0}")]
    Malformed(String),
    /// The request failed.
    #[error("{0}")]
    Failed(String),
}

/// Encodes a value as `MessagePack` with field names, so that fields can be added later.
///
/// # Errors
/// If the value cannot be encoded, which is a bug.
pub fn encode<T: Serialize>(value: &T) -> Result<Bytes, RemoteError> {
    rmp_serde::to_vec_named(value).map(Bytes::from).map_err(|error| RemoteError::Malformed(error.to_string()))
}

/// Decodes a value from [`encode`].
///
/// # Errors
/// If the bytes are invalid or nested too deeply.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, RemoteError> {
    let mut decoder = rmp_serde::Deserializer::from_read_ref(bytes);
    decoder.set_max_depth(DEPTH_MAX);
    T::deserialize(&mut decoder).map_err(|error| RemoteError::Malformed(error.to_string()))
}
