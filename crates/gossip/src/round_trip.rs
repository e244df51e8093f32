//! The result of a round-trip measurement, and the note that members exchange with it.

use std::time::Duration;

/// Longest note in bytes; a network coordinate takes less than 100.
pub const NOTE_BYTES_MAX: usize = 256;

/// Opaque bytes that a member sends with each measurement. The gossip layer does not interpret them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Note(Vec<u8>);

/// The note given is longer than [`NOTE_BYTES_MAX`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the payload of a round-trip probe is {0} bytes long; the limit is {NOTE_BYTES_MAX}")]
pub struct NoteTooLong(pub usize);

impl Note {
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl TryFrom<&[u8]> for Note {
    type Error = NoteTooLong;

    fn try_from(bytes: &[u8]) -> Result<Self, NoteTooLong> {
        if bytes.len() > NOTE_BYTES_MAX { Err(NoteTooLong(bytes.len())) } else { Ok(Self(bytes.to_vec())) }
    }
}

/// One measured round trip.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoundTrip {
    /// Name of the other member.
    pub name: String,
    /// The node id from the other member's tags, if any.
    pub node_id: Option<String>,
    /// The time from sending the probe to reading the response.
    pub time: Duration,
    /// The other member's note.
    pub note: Note,
}
