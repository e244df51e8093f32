//! Probes other members: directly, through other members, and by TCP. Also probes on behalf of other members.

use std::net::SocketAddr;
use std::time::Duration;

use corediscover_base::rng::scatter;

use super::Swim;
use super::departure::Departure;
use super::sync::Exchange;
use crate::codec::encode_frame;
use crate::interface::Output;
use crate::message::{Claim, Evidence, Frame, Message, State};

/// Maximum number of concurrent probes; reached only when half of a very large cluster fails at once.
const PROBES_MAX: usize = 256;
/// Maximum number of concurrent indirect probes for other members; any more are treated as a flood.
const RELAYS_MAX: usize = 256;
/// When an indirect prober sends its nack, as a percentage of the direct timeout. Early enough for the nack
/// to arrive before the probe ends.
const NACK_AFTER_PERCENT: u32 = 80;
/// Ring-neighbour probes per round-robin probe, in a large cluster while no member is suspected.
const CALM_TURNS_PER_ROTATION: u64 = 8;

/// A probe in progress.
#[derive(Debug)]
pub(super) struct Probe {
    target: String,
    /// When the indirect probes start; `None` once they have.
    direct_until: Option<Duration>,
    until: Duration,
    helpers: u32,
    nacks: u32,
    evidence: Evidence,
    /// Whether [`Config::stall_grace`](crate::Config) may still be added.
    has_grace: bool,
}

impl Probe {
    pub(super) fn deadline(&self) -> Duration {
        self.direct_until.unwrap_or(self.until)
    }

    pub(super) fn prolong(&mut self, time: Duration) {
        self.until += time;
        self.direct_until = self.direct_until.map(|until| until + time);
    }
}

/// An indirect probe on behalf of another member.
#[derive(Debug)]
pub(super) struct Relay {
    asker: SocketAddr,
    sequence: u32,
    pub(super) until: Duration,
}

impl Swim {
    /// When the first probe failed after the last successful one. While this member can reach any other member,
    /// the next probe of that member resets it to `None`.
    pub fn unanswered_since(&self) -> Option<Duration> {
        self.unanswered_since
    }

    /// Starts, advances and finishes probes.
    pub(super) fn run_probes(&mut self) {
        if self.probe_at <= self.now && self.departure == Departure::Done {
            // A member that has left keeps responding until its process exits, but does not probe.
            self.probe_at = self.now + self.config.probe_interval;
        } else if self.probe_at <= self.now {
            self.probe_at = self.next_turn();
            self.probe_turns += 1;
            let (on_ring, in_rotation) = if self.is_large_and_calm() {
                (true, self.probe_turns.is_multiple_of(CALM_TURNS_PER_ROTATION))
            } else {
                (self.probe_turns.is_multiple_of(2), !self.probe_turns.is_multiple_of(2))
            };
            let targets =
                [on_ring.then(|| self.ring_neighbour()), in_rotation.then(|| self.next_in_rotation())];
            for target in targets.into_iter().flatten().flatten() {
                self.probe(&target);
            }
        }
        let due: Vec<u32> =
            self.probes.iter().filter(|(_, probe)| probe.deadline() <= self.now).map(|(id, _)| *id).collect();
        for sequence in due {
            self.carry_on(sequence);
        }
        let unanswered: Vec<u32> =
            self.relays.iter().filter(|(_, relay)| relay.until <= self.now).map(|(id, _)| *id).collect();
        for sequence in unanswered {
            if let Some(relay) = self.relays.remove(&sequence) {
                self.send(relay.asker, Message::Nack { sequence: relay.sequence }, None);
            }
        }
    }

    fn is_large_and_calm(&self) -> bool {
        self.is_large() && self.suspicions.is_empty()
    }

    /// When the next periodic probe is due, counted from now.
    pub(super) fn next_turn(&self) -> Duration {
        let least = if self.is_large_and_calm() { self.config.calm_probe_interval } else { Duration::ZERO };
        let pause = self.awareness.scale(self.config.probe_interval / 2).max(least);
        self.config.end_at_tick(self.now, pause)
    }

    /// Probes a member unless a probe of it is already in progress.
    pub(super) fn probe(&mut self, name: &str) {
        let Some(record) = self.members.get(name) else { return };
        let busy = self.probes.values().any(|probe| probe.target == name);
        if !record.is_live() || busy || self.probes.len() >= PROBES_MAX {
            return;
        }
        let (address, suspicion) = (record.address, self.accusation_of_suspect(name));
        let sequence = self.sequence();
        let probe = Probe {
            target: name.to_owned(),
            direct_until: Some(self.now + self.awareness.scale(self.config.probe_timeout)),
            until: self.now + self.awareness.scale(self.config.probe_interval),
            helpers: 0,
            nacks: 0,
            evidence: Evidence::Silent,
            has_grace: self.is_large() && suspicion.is_none(),
        };
        self.probes.insert(sequence, probe);
        self.ping(address, sequence, name.to_owned(), suspicion.as_ref());
    }

    fn carry_on(&mut self, sequence: u32) {
        let Some(probe) = self.probes.get_mut(&sequence) else { return };
        let target = probe.target.clone();
        let Some(address) = self.members.get(&target).filter(|record| record.is_live()).map(|r| r.address)
        else {
            // It has left or failed in the meantime.
            self.probes.remove(&sequence);
            return;
        };
        if probe.direct_until.take().is_some() {
            self.ask_others(sequence, &target, address);
            return;
        }
        let may_be_slow = match probe.evidence {
            Evidence::Stalled => true,
            Evidence::Silent => self.awareness.is_starved(),
            Evidence::Refused => false,
        };
        if may_be_slow && std::mem::take(&mut probe.has_grace) {
            probe.until = self.now + self.config.stall_grace;
            self.ping(address, sequence, target, None);
            return;
        }
        let (missing, evidence) = (probe.helpers.saturating_sub(probe.nacks), probe.evidence);
        let lonely = probe.helpers == 0;
        self.probes.remove(&sequence);
        // A stalled target has accepted the connection, so packets do reach it.
        if evidence != Evidence::Stalled {
            self.unanswered_since.get_or_insert(self.now);
        }
        // Missing nacks suggest that this member is not receiving packets, unless the TCP connection showed
        // otherwise.
        if evidence == Evidence::Silent {
            self.awareness.worsen(if lonely { 1 } else { missing });
        }
        let incarnation = self.members.get(&target).map_or(0, |record| record.incarnation);
        let accuser = self.name.clone();
        self.suspect(&Claim::Suspect { name: target.clone(), incarnation, accuser, evidence });
        // Probe the suspect again, so that a single lost refutation does not get it declared dead.
        self.probe(&target);
    }

    fn ping(&mut self, to: SocketAddr, sequence: u32, target: String, suspicion: Option<&Claim>) {
        let digest = self.digest();
        self.send(to, Message::Ping { sequence, target, digest }, suspicion);
    }

    fn ask_others(&mut self, sequence: u32, target: &str, address: SocketAddr) {
        let others = self.members.iter();
        let others = others.filter(|(name, record)| record.state == State::Alive && &***name != target);
        let others: Vec<SocketAddr> = others.map(|(_, record)| record.address).collect();
        let helpers = self.rng.choose(&others, self.config.indirect_probes);
        let timeout =
            self.awareness.scale(self.config.probe_interval.saturating_sub(self.config.probe_timeout));
        if let Some(probe) = self.probes.get_mut(&sequence) {
            probe.helpers = u32::try_from(helpers.len()).unwrap_or(u32::MAX);
        }
        for helper in helpers {
            self.send(*helper, Message::PingRequest { sequence, target: target.to_owned(), address }, None);
        }
        let exchange = self.next_number();
        self.exchanges.insert(exchange, Exchange::Ping { sequence });
        let bytes = encode_frame(&Frame::Ping { target: target.to_owned() });
        self.outputs.push(Output::Exchange { exchange, to: address, bytes, timeout });
    }

    /// Handles an ack for one of our own probes or for an indirect probe.
    pub(super) fn acked(&mut self, sequence: u32) {
        if self.probes.remove(&sequence).is_some() {
            self.unanswered_since = None;
            self.awareness.improve();
        } else if let Some(relay) = self.relays.remove(&sequence) {
            self.send(relay.asker, Message::Ack { sequence: relay.sequence }, None);
        }
    }

    pub(super) fn nacked(&mut self, sequence: u32) {
        if let Some(probe) = self.probes.get_mut(&sequence) {
            probe.nacks += 1;
        }
    }

    /// Records the result of the TCP connection to a probe's target.
    pub(super) fn note_evidence(&mut self, sequence: u32, evidence: Evidence) {
        if let Some(probe) = self.probes.get_mut(&sequence) {
            probe.evidence = evidence;
        }
    }

    /// Whether a probe's target has accepted its TCP connection.
    pub(super) fn was_connected(&self, sequence: u32) -> bool {
        self.probes.get(&sequence).is_some_and(|probe| probe.evidence == Evidence::Stalled)
    }

    /// Performs an indirect probe for another member.
    pub(super) fn relay(&mut self, asker: SocketAddr, sequence: u32, target: String, address: SocketAddr) {
        if self.relays.len() >= RELAYS_MAX {
            return;
        }
        // Only members are probed, so that no datagram can make this agent send to an arbitrary address.
        let Some(record) = self.members.get(&target).filter(|record| record.address == address) else {
            return;
        };
        let address = record.address;
        let suspicion = self.accusation_of_suspect(&target);
        let own = self.sequence();
        let until = self.now + self.config.probe_timeout * NACK_AFTER_PERCENT / 100;
        self.relays.insert(own, Relay { asker, sequence, until });
        self.ping(address, own, target, suspicion.as_ref());
    }

    /// Lifeguard's buddy system: the first packet to a suspect notifies it of the suspicion.
    fn accusation_of_suspect(&self, name: &str) -> Option<Claim> {
        let suspicion = self.suspicions.get(name)?;
        Some(Claim::Suspect {
            name: name.to_owned(),
            incarnation: self.members.get(name)?.incarnation,
            accuser: suspicion.accuser().to_owned(),
            evidence: suspicion.evidence(),
        })
    }

    /// The next unsuspected member on the ring of name hashes, which this member probes.
    fn ring_neighbour(&self) -> Option<String> {
        self.members.after(scatter(&self.name)).map(|next| next.name.to_string())
    }

    /// Whether this member is one of the neighbours that confirm a suspicion of `name`, because few
    /// unsuspected members lie between the two on the ring.
    pub(super) fn is_close_before(&self, name: &str) -> bool {
        let Some(target) = self.members.get(name) else { return false };
        let own = target.place.wrapping_sub(scatter(&self.name));
        let nearer = self.members.before(target.place).take(self.config.confirming_neighbours);
        let nearer = nearer.filter(|(place, _)| *place != target.place);
        nearer.filter(|(place, _)| target.place.wrapping_sub(*place) < own).count()
            < self.config.confirming_neighbours
    }

    /// The next target in SWIM's round robin, which reshuffles the members after each pass.
    fn next_in_rotation(&mut self) -> Option<String> {
        if self.rotation.is_empty() {
            self.rotation = self.members.living().iter().map(|member| member.name.to_string()).collect();
            self.rng.shuffle(&mut self.rotation);
        }
        while let Some(name) = self.rotation.pop() {
            if self.members.get(&name).is_some_and(crate::record::Record::is_live) {
                return Some(name);
            }
        }
        None
    }

    /// The next ping sequence number.
    fn sequence(&mut self) -> u32 {
        let number = self.next_number() & u64::from(u32::MAX);
        u32::try_from(number).unwrap_or_default()
    }
}
