//! Exponential backoff for queries to the agent and to Vault.

use std::time::Duration;

/// The retry policy for failed queries.
#[derive(Debug, Clone, Copy)]
pub struct Retry {
    /// Number of retries before giving up; `None` for no limit. A query that has succeeded once is retried
    /// indefinitely.
    pub attempts: Option<u32>,
    /// The initial backoff, which doubles after each failure.
    pub pause: Duration,
    /// The maximum backoff; zero for no limit.
    pub pause_max: Duration,
}

/// The defaults of consul-template.
impl Default for Retry {
    fn default() -> Self {
        Self { attempts: Some(12), pause: Duration::from_millis(250), pause_max: Duration::from_mins(1) }
    }
}

impl Retry {
    /// The backoff after `failures` consecutive failures, counted from 1.
    pub(super) fn pause_after(&self, failures: u32) -> Duration {
        let factor = 2_u32.saturating_pow(failures.saturating_sub(1));
        let longest = if self.pause_max.is_zero() { Duration::MAX } else { self.pause_max };
        self.pause.saturating_mul(factor).min(longest)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Retry;

    #[test]
    fn backoff_doubles_up_to_the_maximum() {
        let pauses = [1, 2, 3, 9, 40].map(|failures| Retry::default().pause_after(failures));
        assert_eq!(pauses.map(|pause| pause.as_millis()), [250, 500, 1000, 60_000, 60_000]);
        let unlimited = Retry { pause_max: Duration::ZERO, ..Retry::default() };
        assert_eq!(unlimited.pause_after(11), Duration::from_secs(256));
    }
}
