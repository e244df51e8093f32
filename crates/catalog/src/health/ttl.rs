//! TTL checks: a client reports the status, and the check becomes critical if no new report arrives in time.
//!
//! Times are durations since an epoch that the caller chooses.

use std::time::Duration;

use super::output::cap_head;
use crate::state::Status;

/// The timer of one TTL check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ttl {
    length: Duration,
    expires: Duration,
    reported: Option<Status>,
    last_output: String,
}

impl Ttl {
    /// Starts the timer of a check with this initial status.
    pub fn start(ttl: Duration, initial: Status, now: Duration) -> Self {
        Self {
            length: ttl,
            expires: now.saturating_add(ttl),
            reported: Some(initial),
            last_output: String::new(),
        }
    }

    /// Handles a report and restarts the timer. Returns the output to show, cut to `output_max` bytes.
    pub fn report(&mut self, status: Status, output: &str, output_max: usize, now: Duration) -> String {
        self.expires = now.saturating_add(self.length);
        self.reported = Some(status);
        self.last_output = cap_head(output, output_max);
        self.last_output.clone()
    }

    /// Returns the status at `now`: the last reported status, or critical if the TTL has expired.
    pub fn status(&self, now: Duration) -> Status {
        match self.reported {
            Some(status) if now < self.expires => status,
            _ => Status::Critical,
        }
    }

    /// Returns the expiry time, or `None` if [`Ttl::expire`] has already reported the expiry.
    pub fn expires(&self) -> Option<Duration> {
        self.reported.map(|_| self.expires)
    }

    /// Returns the check's output if the TTL has expired. Each expiry is reported only once.
    pub fn expire(&mut self, now: Duration) -> Option<String> {
        if self.reported.is_none() || now < self.expires {
            return None;
        }
        self.reported = None;
        Some(if self.last_output.is_empty() {
            "TTL expired".to_owned()
        } else {
            format!("TTL expired (last output before timeout follows): {}", self.last_output)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Ttl;
    use crate::state::Status;

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn unreported_check_expires_exactly_once() {
        let mut ttl = Ttl::start(at(10), Status::Passing, at(5));
        assert_eq!(ttl.status(at(14)), Status::Passing);
        assert_eq!(ttl.status(at(15)), Status::Critical);
        assert_eq!(ttl.expire(at(14)), None);
        assert_eq!(ttl.expire(at(15)).as_deref(), Some("TTL expired"));
        assert_eq!(ttl.expire(at(16)), None);
        assert_eq!(ttl.expires(), None);
    }

    #[test]
    fn a_report_restarts_the_timer_and_its_output_is_kept() {
        let mut ttl = Ttl::start(at(10), Status::Critical, at(0));
        assert_eq!(ttl.report(Status::Warning, "slow", 4096, at(9)), "slow");
        assert_eq!(ttl.status(at(18)), Status::Warning);
        assert_eq!(
            ttl.expire(at(19)).as_deref(),
            Some("TTL expired (last output before timeout follows): slow")
        );
        assert_eq!(ttl.report(Status::Passing, "abcdef", 4, at(30)), "abcd ... (captured 4 of 6 bytes)");
        assert_eq!(ttl.status(at(31)), Status::Passing);
    }
}
