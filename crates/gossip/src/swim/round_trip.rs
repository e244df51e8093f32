//! Measures round-trip times by sending a probe to one random member every few seconds.
//!
//! SWIM's own pings cannot be used: they have no room for a note.

use std::net::SocketAddr;
use std::time::Duration;

use corediscover_base::rng::Rng;

use super::Swim;
use super::departure::Departure;
use crate::config::Config;
use crate::format_2::{self, Message, Packet, Unreadable};
use crate::interface::{Event, Output};
use crate::member::TAG_NODE_ID;
use crate::message::State;
use crate::round_trip::{Note, RoundTrip};

/// The factor by which the interval grows in a large cluster, where probes are less frequent too.
const SLOWER_WHEN_LARGE: u32 = 3;
/// Minimum interval between reports of datagrams with a later format version.
const NEWER_REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// A probe that is waiting for its response.
#[derive(Debug)]
struct Pending {
    number: u32,
    target: String,
    sent: Duration,
}

/// The state of the measurements.
#[derive(Debug)]
pub(super) struct RoundTrips {
    note: Note,
    next_at: Duration,
    pending: Option<Pending>,
    /// A separate RNG, so that measurements do not change the failure detector's behaviour.
    rng: Rng,
    newer_datagrams: u64,
    newer_report_at: Duration,
}

impl RoundTrips {
    pub(super) fn new(config: &Config, seed: u64) -> Self {
        // Any transformation of the seed gives a different sequence from the main RNG's.
        let mut rng = Rng::new(!seed);
        Self {
            note: Note::default(),
            next_at: config.round_trip_interval.mul_f64(rng.fraction()),
            pending: None,
            rng,
            newer_datagrams: 0,
            newer_report_at: Duration::ZERO,
        }
    }

    pub(super) fn set_note(&mut self, note: Note) {
        self.note = note;
    }

    /// Discards the pending measurement, whose time would include a period in which this process was stopped
    /// or starved.
    pub(super) fn discard_pending(&mut self) {
        self.pending = None;
    }
}

impl Swim {
    /// Starts the next measurement if it is due. A previous measurement that is still pending has failed.
    pub(super) fn run_round_trips(&mut self) {
        if self.round_trips.next_at > self.now {
            return;
        }
        let interval = self.config.round_trip_interval * if self.is_large() { SLOWER_WHEN_LARGE } else { 1 };
        let state = &mut self.round_trips;
        state.pending = None;
        state.next_at = self.now + interval.mul_f64(0.75 + state.rng.fraction() / 2.0);
        if self.departure != Departure::No || !self.tags.are_supported() {
            return;
        }
        // Take the first eligible member after a random position. Counting the eligible members would touch
        // every record.
        let (before, after) = self.members.living().split_at(state.rng.below(self.members.living().len()));
        let mut living =
            after.iter().chain(before).filter_map(|one| Some((&one.name, self.members.get(&one.name)?)));
        let found = living.find(|(_, one)| one.state == State::Alive && !one.leaving);
        let Some((target, record)) = found else { return };
        let to = record.address;
        let number = u32::try_from(state.rng.next_u64() >> 32).unwrap_or_default();
        state.pending = Some(Pending { number, target: target.to_string(), sent: self.now });
        let probe = Message::Probe { number, target: target.to_string(), note: state.note.clone() };
        self.send_format_2(to, probe);
    }

    fn send_format_2(&mut self, to: SocketAddr, message: Message) {
        let packet = Packet { datacenter: String::new(), from: self.name.clone(), messages: vec![message] };
        self.outputs.push(Output::Datagram { to, bytes: format_2::encode(&packet) });
    }

    /// Handles a format 2 datagram.
    pub(super) fn datagram_of_format_2(&mut self, from: SocketAddr, bytes: &[u8]) {
        let packet = match format_2::decode(bytes) {
            Ok(packet) => packet,
            Err(Unreadable::Newer) => {
                self.count_newer_datagram(from);
                return;
            }
            // Arbitrary bytes can arrive on an open port.
            Err(Unreadable::Malformed) => return,
        };
        // Respond only to members, all of which are in this datacenter.
        let Some(sender) = self.members.get(&packet.from).filter(|record| record.is_live()) else { return };
        if !packet.datacenter.is_empty() {
            return;
        }
        let node_id = sender.tags.as_map().get(TAG_NODE_ID).map(str::to_owned);
        for message in packet.messages {
            match message {
                Message::Probe { number, target, .. } if target == self.name => {
                    let note = self.round_trips.note.clone();
                    self.send_format_2(from, Message::Answer { number, note });
                }
                Message::Event(event) => self.hear_event(event),
                Message::Ring(ring) => self.hear_ring(ring),
                // The probe is for an agent that previously had this address.
                Message::Probe { .. } => {}
                Message::Answer { number, note } => {
                    let answered =
                        |pending: &mut Pending| pending.number == number && pending.target == packet.from;
                    if let Some(pending) = self.round_trips.pending.take_if(answered) {
                        let time = self.now.saturating_sub(pending.sent);
                        let node_id = node_id.clone();
                        self.emit(Event::RoundTrip(RoundTrip { name: pending.target, node_id, time, note }));
                    }
                }
            }
        }
    }

    fn count_newer_datagram(&mut self, from: SocketAddr) {
        let state = &mut self.round_trips;
        state.newer_datagrams += 1;
        if state.newer_report_at <= self.now {
            state.newer_report_at = self.now + NEWER_REPORT_INTERVAL;
            let count = state.newer_datagrams;
            self.emit(Event::NewerDatagrams { from, count });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use corediscover_base::protocol;

    use crate::round_trip::{Note, RoundTrip};
    use crate::simulator::Simulation;
    use crate::tags::Tags;
    use crate::{Event, Input};

    /// Three members, which use their name as their note.
    fn cluster() -> Simulation {
        let mut simulation = Simulation::cluster(3, 3);
        let version = protocol::CURRENT.to_string();
        for name in ["n1", "n2", "n3"] {
            let tags = [(protocol::TAG, version.as_str()), ("id", name)];
            let tags = tags.map(|(tag, value)| (tag.to_owned(), value.to_owned()));
            simulation.input(name, Input::SetTags(Tags::try_from(BTreeMap::from(tags)).unwrap()));
            simulation.input(name, Input::SetNote(Note::try_from(name.as_bytes()).unwrap()));
        }
        simulation.run(Duration::from_secs(2));
        simulation.events.clear();
        simulation
    }

    fn measured(simulation: &Simulation) -> Vec<(&str, &RoundTrip)> {
        let measured = simulation.events.iter().filter_map(|(by, event)| match event {
            Event::RoundTrip(round_trip) => Some((by.as_str(), round_trip)),
            _ => None,
        });
        measured.collect()
    }

    #[test]
    fn members_measure_round_trips_and_exchange_notes() {
        let mut simulation = cluster();
        simulation.run(Duration::from_mins(2));
        let measured = measured(&simulation);
        for by in ["n1", "n2", "n3"] {
            for other in ["n1", "n2", "n3"].into_iter().filter(|other| *other != by) {
                let times = measured.iter().filter(|(who, trip)| *who == by && trip.name == other).count();
                assert!(times >= 5, "{by} has measured {other} {times} times in two minutes");
            }
        }
        for (_, trip) in measured {
            assert_eq!(trip.note.as_bytes(), trip.name.as_bytes());
            assert_eq!(trip.node_id.as_ref(), Some(&trip.name));
            // Each direction takes 0.2 to 2.2 ms.
            let possible = Duration::from_micros(400)..=Duration::from_micros(4400);
            assert!(possible.contains(&trip.time), "{trip:?}");
        }
    }

    #[test]
    fn packet_loss_drops_measurements_without_corrupting_them() {
        let mut simulation = cluster();
        simulation.loss = 0.1;
        simulation.run(Duration::from_mins(3));
        let measured = measured(&simulation);
        // Three members start 60 measurements each, and one in five loses the probe or the response.
        assert!((110..=175).contains(&measured.len()), "{}", measured.len());
        assert!(measured.iter().all(|(_, trip)| trip.time < Duration::from_millis(5)), "{measured:?}");
    }

    #[test]
    fn newer_datagrams_are_counted_and_reports_are_rate_limited() {
        let mut simulation = cluster();
        let from = Simulation::address(2);
        for _ in 0..40 {
            simulation.input("n1", Input::Datagram { from, bytes: b"\x02\x09from the future".to_vec() });
            simulation.run(Duration::from_secs(1));
        }
        let reported = simulation.events.iter().filter_map(|(_, event)| match event {
            Event::NewerDatagrams { count, .. } => Some(*count),
            _ => None,
        });
        assert_eq!(reported.collect::<Vec<u64>>(), [1, 31]);
    }
}
