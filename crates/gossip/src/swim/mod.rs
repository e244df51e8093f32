//! The SWIM state machine: takes inputs, returns outputs, and reports when it needs the next tick.
//!
//! Its rules are in other files: probes in `probe`, claims from other members in `claims`, push/pull in
//! `sync`, leaving and reaping in `departure`, round trips in `round_trip`, user events in `user_event`, and
//! encryption in `security`.

mod claims;
mod departure;
mod mass_join;
mod outdated;
mod probe;
mod round_trip;
mod security;
mod strangers;
mod sync;
mod user_event;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use corediscover_base::pace::MEMBERS_WITHOUT_PAUSE;
use corediscover_base::rng::Rng;

use self::departure::Departure;
use self::mass_join::{RecentChanges, Source};
use self::probe::{Probe, Relay};
use self::round_trip::RoundTrips;
use self::security::Security;
use self::sync::{EncodedList, Exchange};
use self::user_event::UserEvents;
use crate::awareness::Awareness;
use crate::broadcast::Broadcasts;
use crate::codec::{Datagram, decode_datagram, encode_claim};
use crate::config::Config;
use crate::interface::{Change, Event, Input, Output, Refusal};
use crate::member::{Member, MemberStatus};
use crate::member_list::MemberList;
use crate::message::{Claim, Head, Message};
use crate::roster::Roster;
use crate::suspicion::Suspicion;
use crate::tags::Tags;

/// Timer lateness in this process that is treated as normal jitter.
const LATENESS_TOLERATED: Duration = Duration::from_millis(20);
/// Maximum number of times that a member transmits a claim; the limit only takes effect above 63 members.
/// Each member receives as many copies as it sends, whatever the cluster size. With 18 copies, only one in
/// 60,000 changes misses any member of a cluster of a thousand.
pub(crate) const SENDINGS_MAX: u32 = 18;
/// Interval between scans for failed and left members to reap.
const REAP_INTERVAL: Duration = Duration::from_mins(1);
/// Minimum interval between reports of rejected agents, so that one misconfigured machine does not fill the
/// log.
const REFUSAL_REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// One member's protocol state and view of the cluster.
#[derive(Debug)]
pub struct Swim {
    pub(crate) config: Config,
    pub(crate) name: String,
    pub(crate) address: SocketAddr,
    pub(crate) tags: Tags,
    pub(crate) incarnation: u64,
    departure: Departure,
    pub(crate) now: Duration,
    pub(crate) rng: Rng,
    pub(crate) awareness: Awareness,
    /// All other members, including failed and left ones that are still remembered.
    pub(crate) members: Roster,
    pub(crate) suspicions: BTreeMap<String, Suspicion>,
    pub(crate) news: Broadcasts,
    probes: BTreeMap<u32, Probe>,
    relays: BTreeMap<u32, Relay>,
    /// See [`Swim::unanswered_since`].
    pub(crate) unanswered_since: Option<Duration>,
    exchanges: BTreeMap<u64, Exchange>,
    pub(crate) rotation: Vec<String>,
    /// The number of periodic probe rounds so far.
    pub(crate) probe_turns: u64,
    pub(crate) probe_at: Duration,
    pub(crate) sync_at: Duration,
    pub(crate) reconnect_at: Duration,
    pub(crate) stranger_at: Duration,
    /// When an exchange was last started because lists differed.
    pub(crate) repaired: Option<Duration>,
    /// Whether the list last fetched from a server had nothing new.
    pub(crate) fetched_in_vain: bool,
    recent_changes: RecentChanges,
    /// The last push/pull reply, cached while it may be reused.
    encoded_list: Option<EncodedList>,
    /// The source of the claims that are being processed.
    source: Source,
    pub(crate) outputs: Vec<Output>,
    /// Whether the sender of the current input has an outdated view of this member.
    pub(crate) misjudged: bool,
    round_trips: RoundTrips,
    user_events: UserEvents,
    security: Security,
    gossip_at: Duration,
    reap_at: Duration,
    refusal_report_at: Duration,
    last_number: u64,
    woken_by: Duration,
}

impl Swim {
    /// Creates a cluster of one member. `address` is where other members reach it; `seed` determines all
    /// random choices.
    pub fn new(config: Config, name: String, address: SocketAddr, tags: Tags, seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let probe_at = (config.probe_interval / 2).mul_f64(rng.fraction());
        let sync_at = config.sync_interval.mul_f64(0.5 + rng.fraction());
        let reconnect_at = config.reconnect_interval.mul_f64(0.5 + rng.fraction());
        let round_trips = RoundTrips::new(&config, seed);
        Self {
            round_trips,
            user_events: UserEvents::new(seed),
            security: Security::new(seed),
            config,
            name,
            address,
            tags,
            incarnation: 1,
            departure: Departure::No,
            now: Duration::ZERO,
            last_number: rng.next_u64() >> 34,
            rng,
            awareness: Awareness::default(),
            members: Roster::default(),
            suspicions: BTreeMap::new(),
            news: Broadcasts::default(),
            probes: BTreeMap::new(),
            relays: BTreeMap::new(),
            unanswered_since: None,
            exchanges: BTreeMap::new(),
            rotation: Vec::new(),
            probe_turns: 0,
            probe_at,
            sync_at,
            reconnect_at,
            stranger_at: Duration::ZERO,
            outputs: Vec::new(),
            misjudged: false,
            repaired: None,
            fetched_in_vain: false,
            recent_changes: RecentChanges::default(),
            encoded_list: None,
            source: Source::default(),
            gossip_at: Duration::ZERO,
            reap_at: REAP_INTERVAL,
            refusal_report_at: Duration::ZERO,
            woken_by: probe_at,
        }
    }

    /// Processes an input at `now` (measured from any fixed moment before the start) and returns the outputs.
    ///
    /// Also does everything that was due by `now`, so a late [`Input::Tick`] is not needed after other inputs.
    pub fn step(&mut self, now: Duration, input: Input) -> Vec<Output> {
        self.now = self.now.max(now);
        self.compensate_for_own_lateness();
        match input {
            Input::Tick => {}
            Input::Datagram { from, bytes } => self.any_datagram(from, &bytes),
            Input::StreamRequest { stream, bytes } => self.any_stream_request(stream, &bytes),
            Input::StreamConnected { exchange } => self.stream_connected(exchange),
            Input::StreamReply { exchange, bytes } => self.stream_reply(exchange, &bytes),
            Input::StreamFailed { exchange, failure } => self.stream_failed(exchange, failure),
            Input::Join { request, to } => self.join(request, to),
            Input::Leave => self.leave(),
            Input::ForceLeave { name, prune } => self.force_leave(&name, prune),
            Input::SetTags(tags) => self.set_tags(tags),
            Input::SetNote(note) => self.round_trips.set_note(note),
            Input::Fire(event) => self.fire(event),
            Input::SetSecrets(secrets) => self.set_secrets(secrets),
        }
        self.run_due();
        self.woken_by = self.next_deadline();
        let outputs = std::mem::take(&mut self.outputs);
        self.secure(outputs)
    }

    /// When the next [`Input::Tick`] is due. Periodic work other than probes can wait for the next step.
    pub fn next_deadline(&self) -> Duration {
        let gossip = (!self.news.is_empty()).then_some(self.gossip_at);
        let others = self.members.unsuspected();
        let suspicions = self
            .suspicions
            .values()
            .map(|suspicion| suspicion.deadline(others, &self.config, self.awareness));
        gossip
            .into_iter()
            .chain(self.user_events.deadline())
            .chain(self.security.deadline())
            .chain(self.departure.deadline())
            .chain(self.probes.values().map(Probe::deadline))
            .chain(self.relays.values().map(|relay| relay.until))
            .chain(suspicions)
            .fold(self.probe_at, Duration::min)
    }

    /// Whether the cluster is large enough that total cost matters more than the fastest possible detection.
    pub(crate) fn is_large(&self) -> bool {
        self.members.living().len() >= MEMBERS_WITHOUT_PAUSE
    }

    /// All members by name, this one included.
    pub fn members(&self) -> MemberList {
        let mut members = self.members.shown().clone();
        members.set(self.name.as_str().into(), self.me());
        members
    }

    /// This member.
    pub fn me(&self) -> Member {
        Member {
            name: self.name.clone(),
            address: self.address.ip(),
            port: self.address.port(),
            tags: self.tags.as_map().clone(),
            status: self.departure.status(),
            incarnation: self.incarnation,
        }
    }

    /// Extends all deadlines by the time that this process was stopped or starved, because acks may be
    /// waiting unread.
    fn compensate_for_own_lateness(&mut self) {
        let late = self.now.saturating_sub(self.woken_by);
        self.awareness.advance(self.now);
        if late <= LATENESS_TOLERATED {
            return;
        }
        if self.is_large() && late >= self.config.probe_timeout / 4 {
            self.awareness.starve(self.now);
        }
        self.round_trips.discard_pending();
        for probe in self.probes.values_mut() {
            probe.prolong(late);
        }
        for relay in self.relays.values_mut() {
            relay.until += late;
        }
        for suspicion in self.suspicions.values_mut() {
            suspicion.prolong(late);
        }
        if late >= self.config.probe_timeout / 2 {
            self.awareness.worsen(1);
        }
    }

    fn run_due(&mut self) {
        self.run_probes();
        self.run_suspicions();
        self.run_syncs();
        self.run_round_trips();
        self.run_user_events();
        self.run_ring_offers();
        self.run_departure();
        if self.reap_at <= self.now {
            self.reap_at = self.now + REAP_INTERVAL;
            self.reap();
        }
        if self.gossip_at <= self.now && !self.news.is_empty() {
            self.gossip();
        }
    }

    fn set_tags(&mut self, tags: Tags) {
        if tags == self.tags {
            return;
        }
        self.tags = tags;
        self.incarnation += 1;
        if !self.announce_to_servers() {
            self.announce_self();
        }
        self.emit(Event::Member { change: Change::Updated, member: self.me() });
        self.forget_strangers();
    }

    pub(crate) fn datagram(&mut self, from: SocketAddr, bytes: &[u8]) {
        // Arbitrary bytes can arrive on an open port, so this is not logged.
        let Ok((head, claims)) = decode_datagram(bytes, &self.members) else { return };
        if head.from == self.name && from != self.address && from.ip() != self.address.ip() {
            self.refuse(&head.from, from, Refusal::OwnName);
            return;
        }
        self.misjudged = false;
        let is_answer = matches!(head.message, Message::Ack { .. });
        for claim in claims {
            let is_direct = is_answer && claim.name() == head.from;
            self.source = if is_direct { Source::Direct } else { Source::Gossip };
            self.hear(claim);
        }
        let answered = self.message(from, head);
        if self.misjudged && !answered {
            let denial = self.own_claim();
            self.send(from, Message::Gossip, Some(&denial));
        }
    }

    /// Processes a datagram's message. Returns whether a reply was sent.
    fn message(&mut self, from: SocketAddr, head: Head) -> bool {
        match head.message {
            Message::Gossip => return false,
            Message::Ping { sequence, target, digest } => {
                if target != self.name {
                    return false;
                }
                // If the sender is not alive in this member's list, include the accusation so that the sender
                // can refute it.
                let accusation =
                    self.members.get(&head.from).and_then(|sender| sender.accusation(&head.from));
                // An unknown sender may have a stale record of this member from before the cluster changed.
                let unheard = self.misjudged || !self.members.contains(&head.from);
                let first = accusation.or_else(|| unheard.then(|| self.own_claim()));
                self.send(from, Message::Ack { sequence }, first.as_ref());
                self.compare(&head.from, from, digest);
                return true;
            }
            Message::Ack { sequence } => self.acked(sequence),
            Message::PingRequest { sequence, target, address } => {
                self.relay(from, sequence, target, address);
            }
            Message::Nack { sequence } => self.nacked(sequence),
        }
        false
    }

    /// Sends a message with the claim `first` and as many queued claims as fit.
    pub(crate) fn send(&mut self, to: SocketAddr, message: Message, first: Option<&Claim>) {
        let mut datagram = Datagram::new(&self.name, message).within(self.security.datagram_bytes_max());
        if let Some(claim) = first {
            datagram.add(&encode_claim(claim));
        }
        let limit = self.retransmit_limit();
        self.news.fill(&mut datagram, limit);
        self.outputs.push(Output::Datagram { to, bytes: datagram.into_bytes() });
    }

    fn gossip(&mut self) {
        self.gossip_at = self.now + self.config.gossip_interval * self.awareness.slowdown();
        let living = self.members.living();
        if living.is_empty() {
            // There is no receiver, and a new member gets the full state by push/pull.
            self.news = Broadcasts::default();
            return;
        }
        let chosen = self.rng.choose(living, self.config.gossip_fanout);
        for to in chosen.into_iter().map(|member| member.address).collect::<Vec<_>>() {
            if self.news.is_empty() {
                break;
            }
            self.send(to, Message::Gossip, None);
        }
    }

    pub(crate) fn retransmit_limit(&self) -> u32 {
        let doublings = (self.members.len() + 1).checked_ilog2().unwrap_or(0) + 1;
        (self.config.retransmit_factor * doublings).min(SENDINGS_MAX)
    }

    /// Gossips a claim to all members.
    pub(crate) fn broadcast(&mut self, claim: &Claim) {
        self.news.add(claim);
    }

    /// Gossips this member's own state to all members.
    pub(crate) fn announce_self(&mut self) {
        let claim = self.own_claim();
        self.broadcast(&claim);
    }

    pub(crate) fn own_claim(&self) -> Claim {
        if self.departure.status() == MemberStatus::Left {
            let (name, address) = (self.name.clone(), self.address);
            return Claim::Left { name, address, incarnation: self.incarnation };
        }
        Claim::Alive {
            name: self.name.clone(),
            address: self.address,
            incarnation: self.incarnation,
            tags: self.tags.clone(),
            leaving: self.departure.status() == MemberStatus::Leaving,
        }
    }

    pub(crate) fn emit(&mut self, event: Event) {
        self.outputs.push(Output::Event(event));
    }

    pub(crate) fn emit_change(&mut self, change: Change, name: &str) {
        if let Some(record) = self.members.get(name) {
            let member = record.member(name);
            self.emit(Event::Member { change, member });
        }
    }

    pub(crate) fn refuse(&mut self, name: &str, address: SocketAddr, refusal: Refusal) {
        if self.refusal_report_at <= self.now {
            self.refusal_report_at = self.now + REFUSAL_REPORT_INTERVAL;
            self.emit(Event::Refused { name: name.to_owned(), address, refusal });
        }
    }

    /// A number not used before by this member.
    pub(crate) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}
