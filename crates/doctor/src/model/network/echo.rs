//! Encodes ICMP echo requests (RFC 792), and searches for the largest packet that passes a tunnel.
//!
//! Every large request is followed by a small control request. The large one counts as lost only if the control
//! request gets a reply, so a slow machine or an interrupted link is not mistaken for a wrong MTU.

use std::net::Ipv4Addr;

const IP_HEADER_BYTES: usize = 20;
const ICMP_HEADER_BYTES: usize = 8;
const ECHO_REQUEST: u8 = 8;
const ECHO_REPLY: u8 = 0;
/// The size of a control request, which is the smallest MTU that IPv4 allows.
const CONTROL_BYTES: u16 = 68;
/// The number of losses after which a size counts as too large.
const LOSSES_MAX: u8 = 4;

/// An echo request, or its reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Echo {
    /// The size of the whole IP packet.
    size: u16,
    /// The size that was being tested when the request was sent. It is encoded as the sequence number.
    candidate: u16,
}

impl Echo {
    /// Encodes the request without the IP header, which the kernel adds.
    pub fn encode(self, identifier: u16) -> Vec<u8> {
        let kind = u16::from_be_bytes([ECHO_REQUEST, 0]);
        // The payload consists of zeros, which do not change the checksum.
        let sum = [identifier, self.candidate].into_iter().fold(kind, |sum, word| {
            let (sum, carry) = sum.overflowing_add(word);
            sum + u16::from(carry)
        });
        let mut message = [kind, !sum, identifier, self.candidate].map(u16::to_be_bytes).concat();
        message.resize(usize::from(self.size) - IP_HEADER_BYTES, 0);
        message
    }

    /// Decodes an IP packet and its sender. Returns `None` unless it is an echo reply with this identifier.
    pub fn decode(packet: &[u8], identifier: u16) -> Option<(Ipv4Addr, Self)> {
        let sender: [u8; 4] = *packet.get(12..)?.first_chunk()?;
        let message = packet.get(usize::from(packet.first()? & 0x0f) * 4..)?;
        let header: &[u8; ICMP_HEADER_BYTES] = message.first_chunk()?;
        let size =
            u16::try_from(IP_HEADER_BYTES + message.len()).ok().filter(|size| *size >= CONTROL_BYTES)?;
        let candidate = u16::from_be_bytes([header[6], header[7]]);
        (header[0] == ECHO_REPLY && header[4..6] == identifier.to_be_bytes())
            .then_some((sender.into(), Self { size, candidate }))
    }
}

/// The result of probing one peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// No request got a reply.
    Silent,
    /// There were too few replies to determine the largest size.
    Inconclusive,
    /// Packets pass only up to this size, which is below the device's MTU.
    Limited(u16),
    /// Packets of the device's MTU pass.
    Healthy,
}

/// A binary search for the largest request to which one peer replies.
#[derive(Debug, Clone, Copy)]
pub struct Search {
    mtu: u16,
    largest_passed: Option<u16>,
    smallest_lost: Option<u16>,
    /// The losses of the current candidate.
    losses: u8,
}

impl Search {
    pub fn new(mtu: u16) -> Self {
        Self { mtu: mtu.max(CONTROL_BYTES), largest_passed: None, smallest_lost: None, losses: 0 }
    }

    /// The requests of the next round. Every round repeats the full size, which corrects random losses.
    pub fn requests(&self) -> Vec<Echo> {
        let candidate = self.candidate();
        let mut sizes = match self.outcome() {
            Outcome::Silent => vec![CONTROL_BYTES],
            Outcome::Inconclusive => vec![self.mtu, candidate, CONTROL_BYTES],
            Outcome::Limited(_) | Outcome::Healthy => Vec::new(),
        };
        sizes.dedup();
        sizes.into_iter().map(|size| Echo { size, candidate }).collect()
    }

    /// Records a reply, which may belong to any earlier round.
    pub fn record(&mut self, reply: Echo) {
        if Some(reply.size) > self.largest_passed {
            self.largest_passed = Some(reply.size);
            self.smallest_lost = self.smallest_lost.filter(|lost| *lost > reply.size);
            self.losses = 0;
        } else if reply.size == CONTROL_BYTES && reply.candidate == self.candidate() && !self.is_finished() {
            self.losses += 1;
            if self.losses == LOSSES_MAX {
                self.smallest_lost = Some(reply.candidate);
                self.losses = 0;
            }
        }
    }

    pub fn outcome(&self) -> Outcome {
        match self.largest_passed {
            None => Outcome::Silent,
            Some(size) if size >= self.mtu => Outcome::Healthy,
            Some(size) if self.smallest_lost == Some(size + 1) => Outcome::Limited(size),
            Some(_) => Outcome::Inconclusive,
        }
    }

    pub fn is_finished(&self) -> bool {
        matches!(self.outcome(), Outcome::Limited(_) | Outcome::Healthy)
    }

    fn candidate(&self) -> u16 {
        match (self.largest_passed, self.smallest_lost) {
            (None, _) => CONTROL_BYTES,
            (Some(_), None) => self.mtu,
            (Some(passed), Some(lost)) => passed.midpoint(lost),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::{Echo, Outcome, Search};

    /// Searches a path that delays replies by `delay` rounds. `passes` gets the round and the packet's size.
    fn search(delay: usize, passes: impl Fn(usize, u16) -> bool) -> Outcome {
        let mut search = Search::new(1420);
        let mut in_flight = VecDeque::from(vec![Vec::new(); delay]);
        for round in 0..120 {
            in_flight
                .push_back(search.requests().into_iter().filter(|echo| passes(round, echo.size)).collect());
            for reply in in_flight.pop_front().unwrap() {
                search.record(reply);
            }
        }
        search.outcome()
    }

    #[test]
    fn finds_the_exact_limit_even_if_replies_are_late() {
        for limit in 68..1420 {
            assert_eq!(search(usize::from(limit % 6), |_, size| size <= limit), Outcome::Limited(limit));
        }
    }

    #[test]
    fn delays_and_losses_are_not_mistaken_for_a_wrong_mtu() {
        assert_eq!(search(50, |_, _| true), Outcome::Healthy);
        assert_eq!(search(0, |round, _| round > 100), Outcome::Healthy);
        assert_eq!(search(0, |round, size| size < 100 || round > 15), Outcome::Healthy);
        assert_eq!(search(0, |round, _| round == 0), Outcome::Inconclusive);
        assert_eq!(search(0, |_, _| false), Outcome::Silent);
    }

    #[test]
    fn decodes_only_replies_to_its_own_requests() {
        let echo = Echo { size: 101, candidate: 0x0102 };
        let request = echo.encode(0xff00);
        assert_eq!(request[..8], [8, 0, 0xf7, 0xfc, 0xff, 0, 1, 2]);
        let header = [0x45, 0, 0, 101, 0, 0, 0, 0, 64, 1, 0, 0, 10, 188, 0, 65, 10, 188, 0, 1];
        let mut packet = [&header, &request[..]].concat();
        assert_eq!(Echo::decode(&packet, 0xff00), None);
        packet[20] = 0;
        assert_eq!(Echo::decode(&packet, 0xff00), Some(([10, 188, 0, 65].into(), echo)));
        assert_eq!(Echo::decode(&packet, 7), None);
        assert!((0..68).all(|length| Echo::decode(&packet[..length], 0xff00).is_none()));
    }
}
