//! How long a suspect has to refute (Lifeguard's suspicion timeout, which here also depends on the TCP result).

use std::collections::BTreeSet;
use std::time::Duration;

use crate::awareness::Awareness;
use crate::config::{Config, SuspicionTimeouts};
use crate::message::Evidence;

/// An active suspicion.
#[derive(Debug, Clone)]
pub(crate) struct Suspicion {
    started: Duration,
    accusers: BTreeSet<String>,
    evidence: Evidence,
}

impl Suspicion {
    pub(crate) fn new(now: Duration, accuser: String, evidence: Evidence) -> Self {
        Self { started: now, accusers: BTreeSet::from([accuser]), evidence }
    }

    /// Adds an accuser. Returns whether the accusation must be gossiped.
    pub(crate) fn accuse(&mut self, accuser: &str, evidence: Evidence, config: &Config) -> bool {
        let stronger = evidence > self.evidence;
        self.evidence = self.evidence.max(evidence);
        let wanted = self.confirmations() < config.confirmations;
        stronger | (wanted && self.accusers.insert(accuser.to_owned()))
    }

    /// When the suspect is declared dead, if `others` members could confirm the suspicion.
    pub(crate) fn deadline(&self, others: usize, config: &Config, awareness: Awareness) -> Duration {
        self.started + self.patience(others, config) * awareness.slowdown()
    }

    fn patience(&self, others: usize, config: &Config) -> Duration {
        let patience: SuspicionTimeouts = match self.evidence {
            Evidence::Refused => config.patience_refused,
            Evidence::Silent => config.patience_silent,
            Evidence::Stalled => config.patience_stalled,
        };
        let enough = u32::try_from(others).unwrap_or(u32::MAX).min(config.confirmations);
        if enough == 0 {
            return patience.alone;
        }
        let savable = patience.most.saturating_sub(patience.least);
        let saved = match self.confirmations() {
            // Fast path: most suspicions match one of these two arms, and every input computes all deadlines.
            0 => Duration::ZERO,
            confirmations if confirmations >= enough => savable,
            // Each confirmation shortens the time less than the one before (Lifeguard §3.2).
            confirmations => savable.mul_f64(f64::from(confirmations + 1).ln() / f64::from(enough + 1).ln()),
        };
        patience.most.saturating_sub(saved)
    }

    /// Extends the deadline by `time`, during which this process did not run and could not receive a
    /// refutation.
    pub(crate) fn prolong(&mut self, time: Duration) {
        self.started += time;
    }

    /// The strongest TCP result so far.
    pub(crate) fn evidence(&self) -> Evidence {
        self.evidence
    }

    /// One of the accusers.
    pub(crate) fn accuser(&self) -> &str {
        self.accusers.first().map_or("", String::as_str)
    }

    fn confirmations(&self) -> u32 {
        u32::try_from(self.accusers.len()).unwrap_or(u32::MAX).saturating_sub(1)
    }
}
