//! How often work is repeated that takes longer the more members a cluster has.
//!
//! Such work is done at once when something changes, and later changes wait for the end of a pause and are then taken together. So
//! its share of the processor stays the same while a large cluster starts. In a small one there is no pause.

use std::time::Duration;

/// Up to this number of members there is no pause.
pub const MEMBERS_WITHOUT_PAUSE: usize = 64;

/// The pause after work for this many members, if `each` is allowed for one of them.
pub fn pause(members: usize, each: Duration) -> Duration {
    if members <= MEMBERS_WITHOUT_PAUSE {
        return Duration::ZERO;
    }
    each.saturating_mul(u32::try_from(members).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::pause;

    #[test]
    fn the_pause_grows_with_the_cluster_and_small_clusters_have_none() {
        let each = Duration::from_micros(100);
        let milliseconds = [0, 3, 64, 100, 1000].map(|members| pause(members, each).as_millis());
        assert_eq!(milliseconds, [0, 0, 0, 10, 100]);
    }
}
