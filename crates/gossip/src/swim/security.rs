//! Selects the encryption key for each outgoing packet, and decides which plaintext packets are accepted.
//!
//! A member's tags list its keys, so other members can choose a key that it can decrypt. A reply uses the key
//! of the request. The first packet to an unknown agent is encrypted with the primary key. While agents
//! without a key are allowed, that packet is plaintext instead, because such an agent cannot
//! decrypt it. If the agent replies that a key is needed, the next key in the keyring is tried.
//!
//! Members send their keyring to members whose tags show an older one, until all have the latest.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use corediscover_base::cluster_key::{ClusterKey, KeyId};
use corediscover_base::key_ring::KeyRing;
use corediscover_base::rng::Rng;

use super::Swim;
use super::sync::Exchange;
use crate::codec::{CodecError, DATAGRAM_BYTES_MAX, decode_frame, decode_frame_for, encode_frame};
use crate::format_2::{self, Message, Packet};
use crate::interface::{Event, JoinFailure, Output, Refusal, Secrets};
use crate::message::Frame;
use crate::record::Record;
use crate::sealed::{EXTRA_BYTES, Opened, Sealer, is_sealed, open};

/// Initial backoff between keyring offers. It doubles up to [`OFFER_PAUSE_MAX`], in case a member never
/// adopts the keyring.
const OFFER_PAUSE_MIN: Duration = Duration::from_millis(200);
const OFFER_PAUSE_MAX: Duration = Duration::from_mins(1);
/// Jitter per cluster member before offering the keyring to a member that returns with an older one. Every
/// other member waits a random time, so only a few end up sending it.
const OFFER_PACE: Duration = Duration::from_millis(5);
/// Maximum number of non-member addresses for which the key to try is remembered.
const STRANGERS_MAX: usize = 1024;

/// The sender of the input that is being processed.
#[derive(Debug, Clone, Copy)]
struct Partner {
    /// `None` for a TCP connection.
    address: Option<SocketAddr>,
    /// The key that the sender used; `None` for plaintext.
    key: Option<KeyId>,
}

/// This member's encryption keys, and the state of key negotiation with non-members.
#[derive(Debug)]
pub(super) struct Security {
    secrets: Option<(Secrets, Sealer)>,
    partner: Option<Partner>,
    /// Non-members that replied that a key is needed, with the keyring index of the next key to try.
    strangers: BTreeMap<SocketAddr, usize>,
    /// When the keyring is next offered to members with an older one.
    offer_at: Option<Duration>,
    offer_pause: Duration,
    /// A separate RNG, so that encryption does not change the failure detector's behaviour.
    rng: Rng,
}

impl Security {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            secrets: None,
            partner: None,
            strangers: BTreeMap::new(),
            offer_at: None,
            offer_pause: OFFER_PAUSE_MIN,
            rng: Rng::new(seed.rotate_left(16)),
        }
    }

    pub(super) fn deadline(&self) -> Option<Duration> {
        self.offer_at
    }

    /// Maximum size of a datagram before encryption.
    pub(super) fn datagram_bytes_max(&self) -> usize {
        DATAGRAM_BYTES_MAX - if self.secrets.is_some() { EXTRA_BYTES } else { 0 }
    }

    fn ring(&self) -> Option<&KeyRing> {
        self.secrets.as_ref().map(|(secrets, _)| &*secrets.ring)
    }

    fn hears_plain(&self) -> bool {
        self.secrets.as_ref().is_none_or(|(secrets, _)| secrets.hears_plain)
    }

    fn speaks_plain(&self) -> bool {
        self.secrets.as_ref().is_none_or(|(secrets, _)| secrets.speaks_plain)
    }

    /// Advances to the next key to try for an address. Returns `false` if no key is left.
    fn try_next_key(&mut self, address: SocketAddr) -> bool {
        let count = self.ring().map_or(0, |ring| ring.keys().count());
        let next = match self.strangers.get(&address) {
            Some(place) => place + 1,
            None if self.speaks_plain() => 0,
            None => 1,
        };
        if next >= count {
            self.strangers.remove(&address);
            return false;
        }
        if self.strangers.len() >= STRANGERS_MAX {
            self.strangers.clear();
        }
        self.strangers.insert(address, next);
        true
    }

    /// Encrypts a packet, unless it is already encrypted or the receiver has no key.
    fn seal(&mut self, key: Option<KeyId>, bytes: Vec<u8>) -> Vec<u8> {
        let Some((secrets, sealer)) = &mut self.secrets else { return bytes };
        match key.and_then(|id| secrets.ring.get(id)) {
            Some(key) if !is_sealed(&bytes) => sealer.seal(key, &bytes),
            _ => bytes,
        }
    }

    /// Whether the message that is being processed arrived encrypted.
    fn is_heard_encrypted(&self) -> bool {
        self.partner.is_some_and(|partner| partner.key.is_some())
    }
}

impl Swim {
    pub(super) fn set_secrets(&mut self, secrets: Option<Secrets>) {
        let changed = secrets.as_ref().map(|secrets| &secrets.ring)
            != self.security.secrets.as_ref().map(|(secrets, _)| &secrets.ring);
        self.security.secrets = secrets.map(|secrets| {
            let sealer = Sealer::new(secrets.random);
            (secrets, sealer)
        });
        if changed {
            self.security.strangers.clear();
            self.security.offer_pause = OFFER_PAUSE_MIN;
            self.security.offer_at = self.security.secrets.is_some().then_some(self.now);
        }
    }

    /// Handles a datagram of any format.
    pub(super) fn any_datagram(&mut self, from: SocketAddr, bytes: &[u8]) {
        let opened = open(self.security.ring(), bytes);
        let (key, content) = match &opened {
            Opened::Sealed(key, content) => (Some(*key), &content[..]),
            Opened::Plain if self.security.hears_plain() => (None, bytes),
            // Drop it without a reply, because the source address may be spoofed. An agent that needs a key
            // finds out over TCP.
            Opened::Plain | Opened::Locked => return,
        };
        self.security.partner = Some(Partner { address: Some(from), key });
        if content.first() == Some(&format_2::FORMAT) {
            self.datagram_of_format_2(from, content);
        } else {
            self.datagram(from, content);
        }
    }

    /// Handles a TCP request. A sender without the right key gets a plaintext reply that a key is needed.
    pub(super) fn any_stream_request(&mut self, stream: u64, bytes: &[u8]) {
        let opened = open(self.security.ring(), bytes);
        let refused = match &opened {
            Opened::Sealed(key, content) => {
                self.security.partner = Some(Partner { address: None, key: Some(*key) });
                self.stream_request(stream, content);
                return;
            }
            Opened::Plain if self.security.hears_plain() => {
                self.stream_request(stream, bytes);
                return;
            }
            Opened::Plain => match decode_frame(bytes) {
                Ok(frame) => {
                    self.report_keyless(frame);
                    Some(Frame::KeyNeeded)
                }
                // Another program.
                Err(_) => None,
            },
            Opened::Locked if self.security.secrets.is_some() => Some(Frame::KeyNeeded),
            Opened::Locked => Some(Frame::NoKey),
        };
        let bytes = refused.as_ref().map(encode_frame);
        self.outputs.push(Output::Reply { stream, bytes });
    }

    fn report_keyless(&mut self, frame: Frame) {
        let Frame::Sync { from, entries } = frame else { return };
        if let Some(own) = entries.iter().find(|entry| entry.name == from) {
            self.refuse(&from, own.address, Refusal::NoKey);
        }
    }

    /// Decodes a reply. If this member requires encryption, the only plaintext replies it accepts are those
    /// that report a missing key.
    pub(super) fn read_reply(&self, bytes: &[u8]) -> Result<Frame, CodecError> {
        match open(self.security.ring(), bytes) {
            Opened::Sealed(_, content) => decode_frame_for(&content, &self.members),
            Opened::Locked => Ok(Frame::KeyNeeded),
            Opened::Plain => match decode_frame_for(bytes, &self.members)? {
                frame @ (Frame::KeyNeeded | Frame::NoKey) => Ok(frame),
                frame if self.security.hears_plain() => Ok(frame),
                _ => Ok(Frame::NoKey),
            },
        }
    }

    /// Retries with the next key after the other agent has replied that a key is needed.
    pub(super) fn key_needed(&mut self, purpose: Exchange) {
        let (Exchange::Look { to, .. } | Exchange::Join { to, .. }) = purpose else { return };
        if !self.security.try_next_key(to) {
            self.end_join(purpose, Err(JoinFailure::KeyNeeded));
        } else if let Exchange::Look { to, join } = purpose {
            self.approach(to, join);
        } else {
            self.start_sync(to, purpose);
        }
    }

    /// Encrypts the outputs produced by the current input.
    pub(super) fn secure(&mut self, outputs: Vec<Output>) -> Vec<Output> {
        let partner = self.security.partner.take();
        if self.security.secrets.is_none() {
            return outputs;
        }
        let secured = outputs.into_iter().map(|output| match output {
            Output::Datagram { to, bytes } => {
                let key = self.key_for(to, partner);
                Output::Datagram { to, bytes: self.security.seal(key, bytes) }
            }
            Output::Exchange { exchange, to, bytes, timeout } => {
                let key = self.key_for(to, partner);
                Output::Exchange { exchange, to, bytes: self.security.seal(key, bytes), timeout }
            }
            Output::Reply { stream, bytes: Some(bytes) } => {
                let key = partner.and_then(|partner| partner.key);
                Output::Reply { stream, bytes: Some(self.security.seal(key, bytes)) }
            }
            other => other,
        });
        secured.collect()
    }

    /// The key for a packet to an address; `None` for plaintext.
    fn key_for(&self, to: SocketAddr, partner: Option<Partner>) -> Option<KeyId> {
        if let Some(partner) = partner.filter(|partner| partner.address == Some(to)) {
            return partner.key;
        }
        let ring = self.security.ring()?;
        let primary = ring.primary().id();
        match self.members.at(to) {
            Some(Record { keys: Some(theirs), .. }) => {
                Some(ring.keys().map(ClusterKey::id).find(|id| theirs.has(*id)).unwrap_or(primary))
            }
            Some(_) => (!self.security.speaks_plain()).then_some(primary),
            None => match self.security.strangers.get(&to) {
                Some(place) => ring.keys().nth(*place).map(ClusterKey::id),
                None => (!self.security.speaks_plain()).then_some(primary),
            },
        }
    }

    /// Schedules a keyring offer if the member has an older keyring.
    pub(super) fn note_ring_of(&mut self, member: &Record) {
        let Some(ring) = self.security.ring() else { return };
        if member.keys.as_ref().is_none_or(|theirs| **theirs >= ring.state()) {
            return;
        }
        let members = u32::try_from(self.members.len()).unwrap_or(u32::MAX);
        let soon = self.now + OFFER_PACE.saturating_mul(members).mul_f64(self.security.rng.fraction());
        self.security.offer_at = Some(self.security.offer_at.map_or(soon, |at| at.min(soon)));
    }

    /// Sends this keyring to a few members that have an older one.
    pub(super) fn run_ring_offers(&mut self) {
        if self.security.offer_at.is_none_or(|at| at > self.now) {
            return;
        }
        self.security.offer_at = None;
        let Some((secrets, sealer)) = &mut self.security.secrets else { return };
        let state = secrets.ring.state();
        let outdated = self.members.iter().filter(|(_, one)| one.is_live()).filter_map(|(_, one)| {
            let theirs = one.keys.as_ref().filter(|theirs| ***theirs < state)?;
            let common = secrets.ring.keys().find(|key| theirs.has(key.id()))?;
            Some((one.address, common))
        });
        let outdated: Vec<(SocketAddr, &ClusterKey)> = outdated.collect();
        if outdated.is_empty() {
            return;
        }
        let messages = vec![Message::Ring((*secrets.ring).clone())];
        let packet = Packet { datacenter: String::new(), from: self.name.clone(), messages };
        let packet = format_2::encode(&packet);
        for (to, key) in self.security.rng.choose(&outdated, self.config.gossip_fanout) {
            self.outputs.push(Output::Datagram { to: *to, bytes: sealer.seal(key, &packet) });
        }
        self.security.offer_at = Some(self.now + self.security.offer_pause);
        self.security.offer_pause = (self.security.offer_pause * 2).min(OFFER_PAUSE_MAX);
    }

    /// Handles a keyring received from another member.
    pub(super) fn hear_ring(&mut self, ring: KeyRing) {
        if self.security.is_heard_encrypted()
            && self.security.ring().is_some_and(|own| ring.is_later_than(own))
        {
            self.emit(Event::Ring(ring));
        }
    }
}
