//! Lifeguard's local health score: a member that misses answers from several others is probably slow itself, and waits longer
//! for answers.

use std::time::Duration;

/// Worst score (memberlist's value): all probe times are then nine times as long.
const SCORE_MAX: u32 = 8;

/// How long a process counts as starved after it has run late.
const STARVED_FOR: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Awareness {
    /// 0 is healthy.
    score: u32,
    /// See [`Awareness::starve`].
    starved_until: Option<Duration>,
}

impl Awareness {
    pub(super) fn worsen(&mut self, by: u32) {
        self.score = self.score.saturating_add(by).min(SCORE_MAX);
    }

    pub(super) fn improve(&mut self) {
        self.score = self.score.saturating_sub(1);
    }

    /// A member of a large cluster is short of processor time, as others then often are. For a while it has the worst score, which
    /// slows its gossip and its suspicions too. Otherwise false suspicions and their refutations would keep all of them busy.
    pub(super) fn starve(&mut self, now: Duration) {
        self.starved_until = Some(now + STARVED_FOR);
    }

    /// Ends that state when its time is over.
    pub(super) fn advance(&mut self, now: Duration) {
        self.starved_until.take_if(|until| *until <= now);
    }

    pub(super) fn is_starved(self) -> bool {
        self.starved_until.is_some()
    }

    /// How many times longer gossip and suspicions take.
    pub(super) fn slowdown(self) -> u32 {
        if self.is_starved() { SCORE_MAX + 1 } else { 1 }
    }

    pub(super) fn scale(self, time: Duration) -> Duration {
        time * (self.score() + 1)
    }

    pub(super) fn score(self) -> u32 {
        if self.is_starved() { SCORE_MAX } else { self.score }
    }
}
