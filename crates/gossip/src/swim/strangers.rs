//! Keeps agents of other clusters out: queries an unknown agent for its tags before a push/pull, and removes
//! members that turn out to be in another cluster.

use std::net::SocketAddr;

use super::Swim;
use super::sync::Exchange;
use crate::identify::who_are_you;
use crate::interface::{Change, Event, JoinFailure, Refusal};
use crate::member::Member;
use crate::message::{Claim, Entry, State};
use crate::record::Record;
use crate::tags::Tags;

impl Swim {
    /// Starts a push/pull with the agent at an address, which may be in another cluster. `join` is the id of
    /// the user's join request, if any.
    ///
    /// An agent of another cluster closes the connection without a reason, so this agent queries its cluster first.
    pub(super) fn approach(&mut self, to: SocketAddr, join: Option<u64>) {
        if self.tags.cluster().is_some() {
            let question = who_are_you(&self.name);
            self.start_exchange(to, Exchange::Look { to, join }, question);
        } else {
            self.start_sync(to, Exchange::after_look(to, join));
        }
    }

    /// Handles the member list with which an agent replied to the cluster check.
    pub(super) fn looked(&mut self, to: SocketAddr, join: Option<u64>, from: &str, entries: &[Entry]) {
        if !self.is_from_another_cluster(from, entries) {
            self.start_sync(to, Exchange::after_look(to, join));
            return;
        }
        let Some(request) = join else {
            self.refuse(from, to, Refusal::OtherCluster);
            return;
        };
        self.emit(Event::JoinEnded { request, result: Err(other_cluster(from, entries)) });
    }

    /// Whether the sender's own tags in these entries place it in another cluster.
    pub(super) fn is_from_another_cluster(&self, from: &str, entries: &[Entry]) -> bool {
        let own = entries.iter().find(|entry| entry.name == from);
        own.is_some_and(|own| self.tags.are_of_another_cluster(&own.tags))
    }

    /// Rejects an agent of another cluster. If it became a member before it had a cluster, it is removed, and
    /// the other members are informed.
    pub(super) fn turn_away(&mut self, name: &str, at: SocketAddr, incarnation: u64, tags: Tags) {
        let is_it = |known: &Record| known.address == at && known.incarnation <= incarnation;
        if self.members.get(name).is_some_and(is_it) {
            self.forget(name);
            let name = name.to_owned();
            self.broadcast(&Claim::Alive { name, address: at, incarnation, tags, leaving: false });
        }
        self.refuse(name, at, Refusal::OtherCluster);
    }

    /// Removes the members of other clusters after this member's own cluster has changed.
    pub(super) fn forget_strangers(&mut self) {
        let strangers =
            self.members.iter().filter(|(_, record)| self.tags.are_of_another_cluster(&record.tags));
        let names: Vec<String> = strangers.map(|(name, _)| name.to_string()).collect();
        for name in names {
            self.forget(&name);
        }
    }

    /// Removes a member from the list.
    pub(super) fn forget(&mut self, name: &str) {
        self.suspicions.remove(name);
        if let Some(record) = self.members.remove(name)
            && record.state != State::Pruned
        {
            self.emit(Event::Member { change: Change::Reaped, member: record.member(name) });
        }
    }
}

/// The error for a join that reached another cluster through the agent `from`.
pub(super) fn other_cluster(from: &str, entries: &[Entry]) -> JoinFailure {
    let (first, others): (Vec<&Entry>, _) = entries.iter().partition(|entry| entry.name == from);
    JoinFailure::OtherCluster(first.into_iter().chain(others).map(member).collect())
}

fn member(entry: &Entry) -> Member {
    Member {
        name: entry.name.clone(),
        address: entry.address.ip(),
        port: entry.address.port(),
        tags: entry.tags.as_map().clone(),
        status: entry.state.status(entry.leaving),
        incarnation: entry.incarnation,
    }
}
