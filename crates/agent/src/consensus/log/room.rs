//! How much space the log has, and what can still be written. These are pure functions.
//!
//! A segment has its full length from the start, so its unused part belongs to the log whatever else fills the disk.
//! When the next segment cannot be created, only that part is left. First large writes are refused, then everything
//! except raft's own records (votes, marks, a new leader's first entry), for which a part is reserved. A server with a
//! full disk therefore remains a member that votes, answers and applies entries.

use std::sync::Arc;

/// One part in this many of a segment is reserved for raft's own records.
const RESERVE_PART: u64 = 4;

/// How much can still be written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::consensus) enum Room {
    /// The next segment exists, or is not needed yet.
    #[default]
    Enough,
    /// There is no next segment, but this one has space left.
    Low,
    /// Only raft's own records still fit.
    Full,
    /// A record of raft does not fit, and waits.
    Stuck,
}

/// [`Room`] with the reason.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::consensus) struct Space {
    pub(in crate::consensus) room: Room,
    /// The error of the disk, when there is not enough space.
    pub(in crate::consensus) why: Option<Arc<str>>,
}

/// The room in a segment of `capacity` bytes that is written up to `offset`. `next`: whether another segment can follow.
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
        assert_eq!(room(8000, 7999, true), Room::Enough, "the next one is there");
        assert_eq!(room(8000, 4000, false), Room::Low);
        assert_eq!(room(8000, 5999, false), Room::Low);
        assert_eq!(room(8000, 6000, false), Room::Full);
        assert_eq!(room(8000, 9000, false), Room::Full);
    }
}
