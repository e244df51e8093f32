//! Remembers the clients whose nomination failed, so that autopilot tries the others first.

use std::collections::BTreeMap;
use std::time::Duration;

/// How long a client is skipped after its first failure, whose cause may have been temporary.
const BACKOFF_FIRST: Duration = Duration::from_secs(30);
/// The backoff doubles with each failure, up to this limit.
const BACKOFF_MAX: Duration = Duration::from_mins(10);

/// The last failed nomination of a client.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) why: String,
    at: Duration,
    backoff: Duration,
}

impl Failure {
    /// Whether the client must still be skipped.
    pub(super) fn is_recent(&self, now: Duration) -> bool {
        now.saturating_sub(self.at) < self.backoff
    }

    /// The time of the failure.
    pub(super) fn at(&self) -> Duration {
        self.at
    }
}

/// The failures that this leader has seen, by the client's incarnation.
#[derive(Debug, Default)]
pub(super) struct FailedNominees(BTreeMap<String, Failure>);

impl FailedNominees {
    pub(super) fn get(&self, incarnation: &str) -> Option<&Failure> {
        self.0.get(incarnation)
    }

    pub(super) fn record(&mut self, now: Duration, incarnation: &str, why: &str) {
        let backoff = match self.get(incarnation) {
            // Autopilot reaches the same verdict several times before the log has closed the nomination.
            Some(last) if last.is_recent(now) => last.backoff,
            Some(last) => (last.backoff * 2).min(BACKOFF_MAX),
            None => BACKOFF_FIRST,
        };
        self.0.insert(incarnation.to_owned(), Failure { why: why.to_owned(), at: now, backoff });
    }

    /// Skips the client for the longest backoff, because an operator does not want it as a server.
    pub(super) fn record_cancellation(&mut self, now: Duration, incarnation: &str, why: &str) {
        self.0.insert(incarnation.to_owned(), Failure { why: why.to_owned(), at: now, backoff: BACKOFF_MAX });
    }

    pub(super) fn forget(&mut self, incarnation: &str) {
        self.0.remove(incarnation);
    }
}
