//! Joins and new tags in a large cluster, where hundreds of them may come at the same time.
//!
//! Gossip costs every member [`SENDINGS_MAX`](super::swim::SENDINGS_MAX) copies of each claim, so N joins cost N² times that.
//! A client of a large cluster therefore sends such a claim to the servers, which gossip it only while there are few. The others
//! see from a ping that their list differs and fetch that of a server (`sync`): all changes for the cost of one exchange.
//!
//! Suspicions, refutations, departures and all claims of servers are always gossiped.

use std::collections::VecDeque;
use std::time::Duration;

use super::message::{Claim, Message, State};
use super::record::Record;
use super::swim::Swim;
use crate::pace;

/// Most joins and changes of tags that are gossiped within a window. That costs about as much as one round of exchanges.
const GOSSIPED_MAX: usize = 8;
/// The shortest window.
const WINDOW_MIN: Duration = Duration::from_secs(3);
/// Its length for each member: three times the pause between two exchanges.
const WINDOW_PACE: Duration = Duration::from_millis(30);

/// How a claim came to this member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Source {
    /// It is on its way to all members.
    #[default]
    Gossip,
    /// A list, or the answer to a ping: it was meant for this member only.
    Direct,
    /// The first list. Its members know each other already.
    FirstList,
}

/// When the latest joins and changes of tags were heard of, oldest first.
#[derive(Debug, Default)]
pub(super) struct RecentChanges(VecDeque<Duration>);

impl RecentChanges {
    /// Notes one more; returns whether there are too many to be gossiped.
    fn add(&mut self, now: Duration, members: usize) -> bool {
        self.0.push_back(now);
        let window = pace::pause(members, WINDOW_PACE).max(WINDOW_MIN);
        self.0.len() > GOSSIPED_MAX && self.0.pop_front().is_some_and(|oldest| now < oldest + window)
    }
}

impl Swim {
    /// Whether this member leaves it to the servers to begin gossip of such claims, which needs a living one.
    fn leaves_it_to_servers(&self) -> bool {
        self.is_large() && !self.tags.are_of_a_server() && self.members.servers().next().is_some()
    }

    /// Whether there are servers, living or not. Without any, nobody has a whole list to fetch, and everything is gossiped.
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

    /// Sends this member's join or new tags to the servers, if that is their way; returns whether it is.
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
