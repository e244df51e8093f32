//! User events, with their ids and their size limit.

use std::fmt;

use crate::tags::encoded_bytes;

/// Largest event in bytes, counted as Consul does ([`UserEvent::size`]).
pub const USER_EVENT_BYTES_MAX: usize = 512;

/// The id of an event: a random UUID.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct UserEventId(pub [u8; 16]);

impl UserEventId {
    /// The index of an event for blocking queries, as Consul's clients compute it: the XOR of the two halves
    /// of the id. It is not monotonic.
    pub fn index(self) -> u64 {
        let number = u128::from_be_bytes(self.0);
        let [high, low] = [number >> 64, number & u128::from(u64::MAX)];
        u64::try_from(high ^ low).unwrap_or_default()
    }
}

impl fmt::Display for UserEventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        uuid::Uuid::from_bytes(self.0).fmt(f)
    }
}

impl fmt::Debug for UserEventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A user event. The filters are regular expressions, which each receiver uses to decide whether the event
/// applies to it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UserEvent {
    pub id: UserEventId,
    /// The Lamport time: later than that of every event that the sender had received.
    pub time: u64,
    pub name: String,
    pub payload: Vec<u8>,
    /// Restricts the event to nodes with a matching name.
    pub node_filter: String,
    /// Restricts the event to nodes with a matching service.
    pub service_filter: String,
    /// Restricts the event to nodes where that service has a matching tag.
    pub tag_filter: String,
}

impl UserEvent {
    /// The size in bytes as Consul counts it, so that the same events are rejected: the name with Consul's
    /// prefix, plus the event in `MessagePack`, which contains the name again.
    pub fn size(&self) -> usize {
        const PREFIX: usize = "consul:event:".len();
        // A map with the id (`ID`) and the version (`v`).
        const ALWAYS: usize = 1 + 3 + 2 + 36 + 2 + 1;
        let optional = |key: usize, length: usize| if length == 0 { 0 } else { key + encoded_bytes(length) };
        let filters = [&self.node_filter, &self.service_filter, &self.tag_filter];
        let filters: usize = filters.iter().map(|filter| optional(3, filter.len())).sum();
        let name = PREFIX + self.name.len() + 2 + encoded_bytes(self.name.len());
        name + ALWAYS + optional(2, self.payload.len()) + filters
    }
}
