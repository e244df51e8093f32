//! Lifeguard's local health score: a member that misses acks from several other members is probably slow
//! itself, and so extends its timeouts.

use std::time::Duration;

/// The worst score, as in memberlist. All probe intervals and timeouts are then nine times as long.
const SCORE_MAX: u32 = 8;

/// How long a process counts as starved after it has run late.
const STARVED_FOR: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Awareness {
    /// 0 is healthy.
    score: u32,
    /// See [`Awareness::starve`].
    starved_until: Option<Duration>,
}

impl Awareness {
    pub(crate) fn worsen(&mut self, by: u32) {
        self.score = self.score.saturating_add(by).min(SCORE_MAX);
    }

    pub(crate) fn improve(&mut self) {
        self.score = self.score.saturating_sub(1);
    }

    /// Marks this member of a large cluster as starved of CPU, which often affects other members too. For a
    /// while it has the worst score, which also slows its gossip and its suspicions. Otherwise false
    /// suspicions and their refutations would keep all members busy.
    pub(crate) fn starve(&mut self, now: Duration) {
        self.starved_until = Some(now + STARVED_FOR);
    }

    /// Clears the starved state once it has expired.
    pub(crate) fn advance(&mut self, now: Duration) {
        self.starved_until.take_if(|until| *until <= now);
    }

    pub(crate) fn is_starved(self) -> bool {
        self.starved_until.is_some()
    }

    /// The factor by which gossip intervals and suspicion timeouts are stretched.
    pub(crate) fn slowdown(self) -> u32 {
        if self.is_starved() { SCORE_MAX + 1 } else { 1 }
    }

    pub(crate) fn scale(self, time: Duration) -> Duration {
        time * (self.score() + 1)
    }

    pub(crate) fn score(self) -> u32 {
        if self.is_starved() { SCORE_MAX } else { self.score }
    }
}
