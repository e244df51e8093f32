//! Rate-limits work whose cost grows with the number of cluster members.
//!
//! Such work runs immediately on the first change. Later changes wait for a delay and are then processed
//! together, so CPU usage stays constant while a large cluster starts. Small clusters have no delay.

use std::time::Duration;

/// Clusters with up to this many members have no delay.
pub const MEMBERS_WITHOUT_PAUSE: usize = 64;

/// The delay after one run of the work: `each` times the number of members, or zero in a small cluster.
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
    fn delay_grows_with_the_cluster_and_is_zero_for_small_clusters() {
        let each = Duration::from_micros(100);
        let milliseconds = [0, 3, 64, 100, 1000].map(|members| pause(members, each).as_millis());
        assert_eq!(milliseconds, [0, 0, 0, 10, 100]);
    }
}
