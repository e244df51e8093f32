//! Push/pull, the full exchange of state over TCP: on join, periodically with a random member, and to
//! reconnect to failed members.

use std::net::SocketAddr;
use std::time::Duration;

use corediscover_base::pace;
use corediscover_base::rng::{fingerprint, scatter};

use super::Swim;
use super::departure::Departure;
use super::mass_join::Source;
use super::outdated::could_bootstrap;
use super::strangers::other_cluster;
use crate::codec::{MEMBERS_MAX, decode_frame_for, encode_frame, encode_refusal};
use crate::interface::{Change, Event, JoinFailure, Output, StreamFailure};
use crate::message::{Claim, Entry, Evidence, Frame, State};
use crate::record::{Record, ring_of};

/// Minimum interval between exchanges with unknown agents that ping this one.
const STRANGER_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum interval between exchanges triggered by differing digests. Two members may never agree, for
/// example when two machines have the same name.
const REPAIR_INTERVAL: Duration = Duration::from_secs(2);
/// The repair interval per member, used if the total exceeds [`REPAIR_INTERVAL`]. Each exchange carries all
/// members.
const REPAIR_PACE: Duration = Duration::from_millis(10);
/// Replaces [`REPAIR_PACE`] while this member is starved of CPU.
const REPAIR_PACE_STARVED: Duration = Duration::from_millis(30);
/// Maximum number of concurrent exchanges, not counting user joins. Reached only when no member responds.
const EXCHANGES_MAX: usize = 512;
/// How long an encoded member list is reused. Changes in the meantime arrive with the next exchange.
const LIST_KEPT: Duration = Duration::from_millis(500);

/// A cached, encoded member list.
#[derive(Debug)]
pub(super) struct EncodedList {
    until: Duration,
    /// This member's entry in the list.
    own: Entry,
    bytes: Vec<u8>,
}

/// The purpose of an exchange in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Exchange {
    /// Part of the probe with this number.
    Ping { sequence: u32 },
    /// Queries the other agent's cluster; see [`Swim::approach`].
    Look { to: SocketAddr, join: Option<u64> },
    /// A join requested by a user.
    Join { to: SocketAddr, request: u64 },
    /// A push/pull started by this member.
    Sync,
    /// A fetch of a server's member list, started by this member.
    Fetch,
}

impl Exchange {
    /// The exchange that follows when the other agent may be in the same cluster.
    pub(super) fn after_look(to: SocketAddr, join: Option<u64>) -> Self {
        join.map_or(Self::Sync, |request| Self::Join { to, request })
    }

    /// The number of the user's request, if there is one.
    fn request(self) -> Option<u64> {
        match self {
            Self::Join { request, .. } => Some(request),
            Self::Look { join, .. } => join,
            Self::Ping { .. } | Self::Sync | Self::Fetch => None,
        }
    }
}

impl Swim {
    pub(super) fn join(&mut self, request: u64, to: SocketAddr) {
        if self.departure == Departure::No {
            self.approach(to, Some(request));
        } else {
            self.emit(Event::JoinEnded { request, result: Err(JoinFailure::Leaving) });
        }
    }

    /// Compares the digest in a ping with this member's own, and starts an exchange if they differ.
    ///
    /// Gossip can miss a member, which would otherwise wait for the periodic exchange.
    pub(super) fn compare(&mut self, name: &str, address: SocketAddr, digest: u64) {
        if self.departure != Departure::No {
            return;
        }
        let known = self.members.get(name).map(|known| (known.address, known.is_live()));
        if known.is_none() && !self.is_large() {
            // The sender knows this agent from before a restart.
            if self.stranger_at <= self.now {
                self.stranger_at = self.now + STRANGER_INTERVAL;
                self.approach(address, None);
            }
            return;
        }
        let differs = known.is_none_or(|(_, is_live)| is_live && digest != self.digest());
        // Differences are normal while claims are queued.
        if !differs || !self.may_repair() || !self.news.is_empty() {
            return;
        }
        self.repaired = Some(self.now);
        if self.is_large() && !std::mem::take(&mut self.fetched_in_vain) && self.fetch_from_a_server() {
            return;
        }
        match known {
            Some((to, _)) => self.start_sync(to, Exchange::Sync),
            None => self.approach(address, None),
        }
    }

    fn may_repair(&self) -> bool {
        let each = if self.awareness.is_starved() { REPAIR_PACE_STARVED } else { REPAIR_PACE };
        let pause = REPAIR_INTERVAL.max(pace::pause(self.members.len(), each));
        self.repaired.is_none_or(|last| last + pause <= self.now)
    }

    /// Postpones repairs and the periodic exchange, which would add little just after fetching a server's list.
    fn postpone_exchanges(&mut self) {
        let interval = self.config.calm_sync_interval(self.members.living().len() + 1);
        self.repaired = Some(self.now);
        self.sync_at = self.now + interval.mul_f64(0.5 + self.rng.fraction());
    }

    /// Requests the member list from a live server, if there is one: servers learn of all new members
    /// (`mass_join`). The request contains only this member's own entry, which halves the work.
    fn fetch_from_a_server(&mut self) -> bool {
        let servers: Vec<SocketAddr> = self.members.servers().collect();
        let Some(to) = self.rng.choose(&servers, 1).first().map(|to| **to) else { return false };
        let request = Frame::Sync { from: self.name.clone(), entries: vec![self.own_entry()] };
        self.start_exchange(to, Exchange::Fetch, encode_frame(&request));
        self.postpone_exchanges();
        true
    }

    /// A hash of all live members and their incarnations.
    pub(super) fn digest(&self) -> u64 {
        self.members.digest() ^ fingerprint(scatter(&self.name), self.incarnation)
    }

    pub(super) fn start_sync(&mut self, to: SocketAddr, purpose: Exchange) {
        let everything = encode_frame(&self.everything());
        self.start_exchange(to, purpose, everything);
    }

    pub(super) fn start_exchange(&mut self, to: SocketAddr, purpose: Exchange, bytes: Vec<u8>) {
        if self.exchanges.len() >= EXCHANGES_MAX && purpose.request().is_none() {
            return;
        }
        let exchange = self.next_number();
        self.exchanges.insert(exchange, purpose);
        self.outputs.push(Output::Exchange { exchange, to, bytes, timeout: self.config.exchange_timeout });
    }

    /// Starts the periodic exchanges that are due.
    pub(super) fn run_syncs(&mut self) {
        self.encoded_list.take_if(|list| list.until <= self.now);
        if self.sync_at <= self.now && !self.awareness.is_starved() {
            let interval = if self.news.is_empty() {
                self.config.calm_sync_interval(self.members.living().len() + 1)
            } else {
                self.config.sync_interval
            };
            self.sync_at = self.now + interval.mul_f64(0.75 + self.rng.fraction() / 2.0);
            if let Some(to) = self.any_of(State::Alive) {
                self.start_sync(to, Exchange::Sync);
            }
        }
        if self.reconnect_at <= self.now {
            self.reconnect_at =
                self.now + self.config.reconnect_interval.mul_f64(0.75 + self.rng.fraction() / 2.0);
            // As in Serf, the whole cluster makes one attempt per interval and failed member on average.
            let living = self.members.living().len() + 1;
            if self.rng.below(living) < self.members.failed() {
                // Another machine may have taken over the address.
                if let Some(to) = self.any_of(State::Failed) {
                    self.approach(to, None);
                }
            }
        }
    }

    fn any_of(&mut self, state: State) -> Option<SocketAddr> {
        let candidates = self.members.iter().filter(|(_, record)| record.state == state);
        let candidates: Vec<SocketAddr> = candidates.map(|(_, record)| record.address).collect();
        self.rng.choose(&candidates, 1).first().map(|address| **address)
    }

    /// Handles a TCP request.
    pub(super) fn stream_request(&mut self, stream: u64, bytes: &[u8]) {
        let bytes = match decode_frame_for(bytes, &self.members) {
            Ok(Frame::Ping { target }) => {
                Some(encode_frame(&Frame::Pong { right_name: target == self.name }))
            }
            Ok(Frame::Sync { from, entries }) => match self.refuse_outdated(&from, &entries) {
                Some(_) if could_bootstrap(&from, &entries) => Some(self.list_as_answer()),
                Some(outdated) => Some(encode_refusal(&outdated)),
                None => self.merge(&from, entries).then(|| self.list_as_answer()),
            },
            // A reply without a request, or bytes of another program.
            Ok(Frame::Pong { .. } | Frame::KeyNeeded | Frame::NoKey) | Err(_) => None,
        };
        self.outputs.push(Output::Reply { stream, bytes });
    }

    /// Encodes the member list for a reply. A server in a large cluster gets many requests at once, so it
    /// caches the encoding.
    fn list_as_answer(&mut self) -> Vec<u8> {
        let own = self.own_entry();
        if let Some(list) = self.encoded_list.as_ref().filter(|list| self.now < list.until && list.own == own)
        {
            return list.bytes.clone();
        }
        let bytes = encode_frame(&self.everything());
        if self.is_large() && self.tags.are_of_a_server() {
            self.encoded_list = Some(EncodedList { until: self.now + LIST_KEPT, own, bytes: bytes.clone() });
        }
        bytes
    }

    /// Handles an established connection. For a probe, it shows that the target's process exists.
    pub(super) fn stream_connected(&mut self, exchange: u64) {
        if let Some(Exchange::Ping { sequence }) = self.exchanges.get(&exchange) {
            self.note_evidence(*sequence, Evidence::Stalled);
        }
    }

    pub(super) fn stream_reply(&mut self, exchange: u64, bytes: &[u8]) {
        let Some(purpose) = self.exchanges.remove(&exchange) else { return };
        match (purpose, self.read_reply(bytes)) {
            (Exchange::Ping { sequence }, Ok(Frame::Pong { right_name: true })) => self.acked(sequence),
            // Another process has the address, so the member has exited.
            (Exchange::Ping { sequence }, _) => self.note_evidence(sequence, Evidence::Refused),
            (_, Ok(Frame::KeyNeeded)) => self.key_needed(purpose),
            (_, Ok(Frame::NoKey)) => self.end_join(purpose, Err(JoinFailure::NoKey)),
            (Exchange::Look { to, join }, Ok(Frame::Sync { from, entries })) => {
                self.looked(to, join, &from, &entries);
            }
            // The other agent may have joined a cluster after it was queried, or have compared older tags.
            (Exchange::Join { .. } | Exchange::Sync, Ok(Frame::Sync { from, entries }))
                if self.is_from_another_cluster(&from, &entries) =>
            {
                self.end_join(purpose, Err(other_cluster(&from, &entries)));
            }
            (Exchange::Join { .. } | Exchange::Sync, Ok(Frame::Sync { from, entries })) => {
                let outdated = purpose.request().and_then(|_| self.refuse_outdated(&from, &entries));
                self.merge(&from, entries);
                self.end_join(purpose, outdated.map(JoinFailure::Outdated).map_or(Ok(()), Err));
            }
            (Exchange::Fetch, Ok(Frame::Sync { from, entries })) => {
                let before = self.digest();
                self.merge(&from, entries);
                self.fetched_in_vain = self.digest() == before;
            }
            (_, Ok(_)) => self.end_join(purpose, Err(JoinFailure::NoAgent("unexpected reply".to_owned()))),
            (_, Err(error)) => self.end_join(purpose, Err(JoinFailure::NoAgent(error.to_string()))),
        }
    }

    /// Reports the result if the exchange belongs to a user's request.
    pub(super) fn end_join(&mut self, purpose: Exchange, result: Result<(), JoinFailure>) {
        if let Some(request) = purpose.request() {
            self.emit(Event::JoinEnded { request, result });
        }
    }

    pub(super) fn stream_failed(&mut self, exchange: u64, failure: StreamFailure) {
        match self.exchanges.remove(&exchange) {
            // A server that hundreds of agents are joining resets connections beyond its limit. That must not
            // be taken as evidence that its process has exited.
            Some(Exchange::Ping { sequence }) if self.is_large() && self.was_connected(sequence) => {}
            Some(Exchange::Ping { sequence }) if failure == StreamFailure::Refused => {
                self.note_evidence(sequence, Evidence::Refused);
            }
            Some(Exchange::Fetch) => self.fetched_in_vain = true,
            // The probe ends by its own deadline, and the next periodic exchange is with another member.
            Some(purpose) => self.end_join(purpose, Err(failure.into())),
            None => {}
        }
    }

    fn own_entry(&self) -> Entry {
        let left = matches!(self.departure, Departure::Parting(_) | Departure::Done);
        Entry {
            name: self.name.clone(),
            address: self.address,
            incarnation: self.incarnation,
            tags: self.tags.clone(),
            state: if left { State::Left } else { State::Alive },
            leaving: self.departure != Departure::No,
            age: 0,
        }
    }

    /// The whole member list, beginning with this member.
    fn everything(&self) -> Frame {
        let own = self.own_entry();
        let others = self.members.iter().map(|(name, record)| Entry {
            name: name.to_string(),
            address: record.address,
            incarnation: record.incarnation,
            tags: record.tags.clone(),
            state: record.state,
            leaving: record.leaving,
            age: record.age(self.now).as_secs(),
        });
        Frame::Sync { from: self.name.clone(), entries: std::iter::once(own).chain(others).collect() }
    }

    /// Merges the sender's member list. Returns `false` and changes nothing if the sender is in another
    /// cluster.
    fn merge(&mut self, from: &str, entries: Vec<Entry>) -> bool {
        if self.is_from_another_cluster(from, &entries) {
            return false;
        }
        if self.departure == Departure::Done {
            return true;
        }
        self.source = if self.members.is_empty() { Source::FirstList } else { Source::Direct };
        for entry in entries {
            self.merge_entry(from, entry);
        }
        if self.source == Source::FirstList && self.announce_to_servers() {
            self.postpone_exchanges();
        }
        true
    }

    fn merge_entry(&mut self, from: &str, entry: Entry) {
        if entry.name == self.name {
            self.merge_self(entry);
            return;
        }
        match entry.state {
            State::Alive => {
                self.alive(&entry.name, entry.address, entry.incarnation, entry.tags, entry.leaving);
            }
            State::Suspect => {
                let (name, address, incarnation) = (entry.name.clone(), entry.address, entry.incarnation);
                if self.members.get(&name).is_none_or(|known| known.incarnation < incarnation) {
                    self.alive(&name, address, incarnation, entry.tags, entry.leaving);
                    self.doubt_living(&name, address, incarnation);
                }
            }
            // The member itself announces that it left.
            State::Left if entry.name == from => {
                let Entry { name, address, incarnation, .. } = entry;
                self.hear(Claim::Left { name, address, incarnation });
            }
            State::Failed | State::Left | State::Pruned => self.merge_dead(entry),
        }
    }

    /// Merges an entry about this member itself. A failed or left entry with another address belongs to the
    /// name's former holder.
    fn merge_self(&mut self, entry: Entry) {
        match entry.state {
            State::Alive | State::Suspect if entry.address != self.address => {
                self.alive(&entry.name, entry.address, entry.incarnation, entry.tags, entry.leaving);
            }
            State::Alive if !entry.leaving => {
                self.alive(&entry.name, entry.address, entry.incarnation, entry.tags, entry.leaving);
            }
            _ => self.refute(entry.incarnation),
        }
    }

    fn merge_dead(&mut self, entry: Entry) {
        if self.tags.are_of_another_cluster(&entry.tags) {
            return;
        }
        let Some(known) = self.members.get(&entry.name) else {
            self.remember_dead(entry);
            return;
        };
        let (live, same) = (known.is_live(), known.address == entry.address);
        if live {
            self.doubt_living(&entry.name, entry.address, entry.incarnation);
            return;
        }
        // The member is dead in both lists, so the later state takes precedence.
        let rank = |state: State| match state {
            State::Alive | State::Suspect => 0,
            State::Failed => 1,
            State::Left => 2,
            State::Pruned => 3,
        };
        let later = entry.incarnation > known.incarnation
            || (same && entry.incarnation == known.incarnation && rank(entry.state) > rank(known.state));
        if !later {
            return;
        }
        let is_news = known.state != entry.state;
        self.members.change(&entry.name, |known| {
            known.address = entry.address;
            known.incarnation = entry.incarnation;
            known.set_tags(entry.tags);
        });
        if is_news {
            let change = match entry.state {
                State::Failed => Change::Failed,
                State::Pruned => Change::Reaped,
                _ => Change::Left,
            };
            self.bury(&entry.name, entry.state, change);
        }
    }

    /// Suspects a member that is alive locally but dead according to another member, if both records have the
    /// same address.
    fn doubt_living(&mut self, name: &str, address: SocketAddr, incarnation: u64) {
        let Some(known) = self.members.get(name) else { return };
        if known.address == address && incarnation >= known.incarnation && known.is_live() {
            self.doubt(name, incarnation);
        }
    }

    /// Records an unknown failed or left member, because this member may become the leader and then has to
    /// update the catalog.
    fn remember_dead(&mut self, entry: Entry) {
        let age_then = Duration::from_secs(entry.age);
        let keys = ring_of(&entry.tags);
        let record = Record {
            address: entry.address,
            tags: entry.tags,
            incarnation: entry.incarnation,
            state: entry.state,
            leaving: entry.leaving,
            since: self.now,
            age_then,
            place: scatter(&entry.name),
            keys,
            claim: None,
        };
        let forgotten = age_then >= self.kept(entry.state);
        if forgotten || self.members.len() >= MEMBERS_MAX || entry.address.ip().is_unspecified() {
            return;
        }
        self.members.put(&entry.name, record);
        match entry.state {
            State::Failed => self.emit_change(Change::Failed, &entry.name),
            State::Left => self.emit_change(Change::Left, &entry.name),
            State::Alive | State::Suspect | State::Pruned => {}
        }
    }
}
