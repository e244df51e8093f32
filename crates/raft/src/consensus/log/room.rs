//! Classifies the disk space that is left for the log.
//!
//! A segment is preallocated, so its unused part belongs to the log even if other files fill the disk. When
//! the next segment cannot be created, only that part is left. First large writes are rejected, then
//! everything except Raft's own records (votes, marks, a new leader's first entry), for which space is
//! reserved. A server with a full disk therefore remains a member that votes, responds and applies entries.

use std::sync::Arc;

/// `1 / RESERVE_PART` of a segment is reserved for Raft's own records.
const RESERVE_PART: u64 = 4;

/// How much can still be written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::consensus) enum Room {
    /// The next segment exists, or is not needed yet.
    #[default]
    Enough,
    /// There is no next segment, but this one has space left.
    Low,
    /// Only Raft's own records still fit.
    Full,
    /// One of Raft's own records does not fit and is waiting for space.
    Stuck,
}

/// The disk space status of the log: its [`Room`] and, if space is short, the cause.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::consensus) struct Space {
    pub(in crate::consensus) room: Room,
    /// The I/O error, if there is not enough space.
    pub(in crate::consensus) why: Option<Arc<str>>,
}

/// Classifies the space in a segment of `capacity` bytes that is written up to `offset`. `next` is whether
/// another segment can follow.
pub(super) fn room(capacity: u64, offset: u64, next: bool) -> Room {
    if next {
        Room::Enough
    } else if capacity.saturating_sub(offset) > capacity / RESERVE_PART {
        Room::Low
    } else {
        Room::Full
    }
}

#[cfg(test)]
mod tests {
    use super::{Room, room};

    #[test]
    fn a_quarter_of_the_last_segment_is_reserved_for_raft() {
        assert_eq!(room(8000, 7999, true), Room::Enough, "the next segment exists");
        assert_eq!(room(8000, 4000, false), Room::Low);
        assert_eq!(room(8000, 5999, false), Room::Low);
        assert_eq!(room(8000, 6000, false), Room::Full);
        assert_eq!(room(8000, 9000, false), Room::Full);
    }
}
