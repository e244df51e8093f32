//! Limits gossip about joins and tag changes in a large cluster, where hundreds of them may happen at once.
//!
//! Gossip makes every member send [`SENDINGS_MAX`](super::SENDINGS_MAX) copies of each claim, so the
//! traffic for N joins grows with N². A client in a large cluster therefore sends its join or tag change to
//! the servers, which gossip it only while such changes are rare. The other members notice from the digest in
//! a ping that their member list differs, and fetch a server's list (`sync`), which delivers all changes in
//! one exchange.
//!
//! Suspicions, refutations, departures and all claims of servers are always gossiped.

use std::collections::VecDeque;
use std::time::Duration;

use corediscover_base::pace;

use super::Swim;
use crate::message::{Claim, Message, State};
use crate::record::Record;

/// Maximum number of joins and tag changes gossiped per window. That costs about as much as one round of
/// exchanges.
const GOSSIPED_MAX: usize = 8;
/// The shortest window.
const WINDOW_MIN: Duration = Duration::from_secs(3);
/// Window length per member: three times `REPAIR_PACE` in `sync.rs` (10 ms per member), so that a window
/// spans three exchanges of member lists.
const WINDOW_PACE: Duration = Duration::from_millis(30);

/// How a claim reached this member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Source {
    /// Gossip, which is being spread to all members.
    #[default]
    Gossip,
    /// A member list or a reply to a ping, addressed only to this member.
    Direct,
    /// The first member list received. The members on it already know each other.
    FirstList,
}

/// The arrival times of the latest joins and tag changes, oldest first.
#[derive(Debug, Default)]
pub(super) struct RecentChanges(VecDeque<Duration>);

impl RecentChanges {
    /// Records a change, and returns whether there are too many to gossip.
    fn add(&mut self, now: Duration, members: usize) -> bool {
        self.0.push_back(now);
        let window = pace::pause(members, WINDOW_PACE).max(WINDOW_MIN);
        self.0.len() > GOSSIPED_MAX && self.0.pop_front().is_some_and(|oldest| now < oldest + window)
    }
}

impl Swim {
    /// Whether this member leaves the gossip about joins and tag changes to the servers. That requires a live
    /// server.
    fn leaves_it_to_servers(&self) -> bool {
        self.is_large() && !self.tags.are_of_a_server() && self.members.servers().next().is_some()
    }

    /// Whether any server is known, live or not. Without servers there is no complete list to fetch, so
    /// everything is gossiped.
    fn knows_servers(&self) -> bool {
        self.tags.are_of_a_server() || self.members.shown().servers().next().is_some()
    }

    /// Whether to gossip that a member has this new record.
    pub(super) fn passes_on(&mut self, name: &str, record: &Record) -> bool {
        if self.source == Source::FirstList {
            return false;
        }
        let has_new_tags = |known: &Record| known.state == State::Alive && known.tags != record.tags;
        let is_routine = !record.leaving && self.members.get(name).is_none_or(has_new_tags);
        if !is_routine || !self.is_large() || record.tags.are_of_a_server() || !self.knows_servers() {
            return true;
        }
        let may_begin = self.source == Source::Gossip || !self.leaves_it_to_servers();
        may_begin && !self.recent_changes.add(self.now, self.members.len())
    }

    /// Sends this member's join or new tags to the servers if it relies on them. Returns whether it did.
    pub(super) fn announce_to_servers(&mut self) -> bool {
        let claim = self.own_claim();
        let is_routine = matches!(claim, Claim::Alive { leaving: false, .. });
        if !is_routine || !self.leaves_it_to_servers() {
            return false;
        }
        for to in self.members.servers().collect::<Vec<_>>() {
            self.send(to, Message::Gossip, Some(&claim));
        }
        true
    }
}
