//! User events: small messages that gossip delivers to every member at most once.
//!
//! A member forwards each new event a few times to random members. A member that is down while an event
//! spreads misses it.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use corediscover_base::rng::Rng;

use super::Swim;
use crate::format_2::{self, Message};
use crate::interface::{Event, Output};
use crate::user_event::{UserEvent, UserEventId};

/// Number of ids remembered for deduplication. Far more than the number of events that can be in flight at
/// once.
const IDS_MAX: usize = 4096;
/// Maximum number of events queued for forwarding. Beyond it, the most-forwarded events are dropped.
const WAITING_MAX: usize = 256;

/// An event queued for forwarding.
#[derive(Debug)]
struct QueuedEvent {
    encoded: Vec<u8>,
    sent: u32,
}

/// A member's state for user events.
#[derive(Debug)]
pub(super) struct UserEvents {
    /// The latest logical time.
    time: u64,
    heard: BTreeSet<UserEventId>,
    /// The ids in `heard`, oldest first.
    order: VecDeque<UserEventId>,
    waiting: Vec<QueuedEvent>,
    next_at: Duration,
    /// A separate RNG, so that events do not change the failure detector's behaviour.
    rng: Rng,
}

impl UserEvents {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            // In Consul the first event of a cluster, which users do not see, has the time 1.
            time: 1,
            heard: BTreeSet::new(),
            order: VecDeque::new(),
            waiting: Vec::new(),
            next_at: Duration::ZERO,
            rng: Rng::new(seed.rotate_left(32)),
        }
    }

    pub(super) fn deadline(&self) -> Option<Duration> {
        (!self.waiting.is_empty()).then_some(self.next_at)
    }

    /// Records an id. Returns `false` if it was already known.
    fn is_new(&mut self, id: UserEventId) -> bool {
        if !self.heard.insert(id) {
            return false;
        }
        self.order.push_back(id);
        if self.order.len() > IDS_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.heard.remove(&oldest);
        }
        true
    }

    /// Sorts the queue, least-forwarded events first, and truncates it.
    fn sort(&mut self) {
        self.waiting.sort_by_key(|event| event.sent);
        self.waiting.truncate(WAITING_MAX);
    }
}

impl Swim {
    /// Fires an event from this member, and delivers it locally too.
    pub(super) fn fire(&mut self, mut event: UserEvent) {
        event.time = self.user_events.time.saturating_add(1);
        self.hear_event(event);
    }

    /// Delivers an event and queues it for forwarding, unless it is a duplicate.
    pub(super) fn hear_event(&mut self, event: UserEvent) {
        let state = &mut self.user_events;
        if !state.is_new(event.id) {
            return;
        }
        state.time = state.time.max(event.time);
        let encoded = format_2::encode_message(&Message::Event(event.clone()));
        state.waiting.push(QueuedEvent { encoded, sent: 0 });
        state.sort();
        self.emit(Event::User(event));
    }

    /// Forwards queued events to a few members, as many as fit into one datagram each.
    pub(super) fn run_user_events(&mut self) {
        if self.user_events.deadline().is_none_or(|at| at > self.now) {
            return;
        }
        let limit = self.retransmit_limit();
        let length_max = self.security.datagram_bytes_max();
        let members = self.members.iter().filter(|(_, one)| one.is_live());
        let receivers: Vec<_> = members.map(|(_, one)| one.address).collect();
        let state = &mut self.user_events;
        state.next_at = self.now + self.config.gossip_interval;
        if receivers.is_empty() {
            state.waiting.clear();
        }
        for to in state.rng.choose(&receivers, self.config.gossip_fanout) {
            let mut bytes = format_2::encode_head("", &self.name);
            state.sort();
            for event in &mut state.waiting {
                if bytes.len() + event.encoded.len() <= length_max {
                    bytes.extend(&event.encoded);
                    event.sent += 1;
                }
            }
            state.waiting.retain(|event| event.sent < limit);
            self.outputs.push(Output::Datagram { to: *to, bytes });
            if state.waiting.is_empty() {
                break;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{IDS_MAX, UserEvents};
    use crate::simulator::Simulation;
    use crate::user_event::{USER_EVENT_BYTES_MAX, UserEvent, UserEventId};
    use crate::{Event, Input};

    fn event(number: u8) -> UserEvent {
        let (id, name) = (UserEventId([number; 16]), format!("e{number}"));
        UserEvent { id, name, payload: vec![number; 300], ..UserEvent::default() }
    }

    fn cluster(count: usize) -> Simulation {
        let mut simulation = Simulation::cluster(9, count);
        simulation.run(Duration::from_secs(2));
        simulation.events.clear();
        simulation
    }

    /// The delivered events as (receiver, event name, logical time).
    fn heard(simulation: &Simulation) -> Vec<(&str, &str, u64)> {
        let heard = simulation.events.iter().filter_map(|(by, event)| match event {
            Event::User(event) => Some((by.as_str(), event.name.as_str(), event.time)),
            _ => None,
        });
        let mut heard: Vec<_> = heard.collect();
        heard.sort_unstable();
        heard
    }

    #[test]
    fn members_receive_each_event_exactly_once() {
        let mut simulation = cluster(5);
        simulation.loss = 0.1;
        simulation.input("n1", Input::Fire(event(1)));
        simulation.run(Duration::from_secs(3));
        simulation.input("n2", Input::Fire(event(2)));
        simulation.run(Duration::from_secs(30));
        let everybody = ["n1", "n2", "n3", "n4", "n5"];
        let wanted: Vec<_> = everybody.iter().flat_map(|by| [(*by, "e1", 2), (*by, "e2", 3)]).collect();
        assert_eq!(heard(&simulation), wanted);
    }

    #[test]
    fn many_events_at_once_reach_a_large_cluster_within_seconds() {
        let mut simulation = cluster(60);
        for number in 1..=40 {
            simulation.input("n7", Input::Fire(event(number)));
        }
        simulation.run(Duration::from_secs(5));
        assert_eq!(heard(&simulation).len(), 60 * 40);
        simulation.run(Duration::from_secs(10));
        let before = simulation.datagrams;
        simulation.run(Duration::from_secs(1));
        assert!(simulation.datagrams - before < 60 * 20, "events are forwarded only for a limited time");
    }

    #[test]
    fn lone_member_receives_its_own_event_and_sends_nothing() {
        let mut simulation = cluster(1);
        simulation.input("n1", Input::Fire(event(1)));
        let before = simulation.datagrams;
        simulation.run(Duration::from_secs(5));
        assert_eq!(heard(&simulation), [("n1", "e1", 2)]);
        assert_eq!(simulation.datagrams, before);
    }

    #[test]
    fn deduplication_set_is_bounded() {
        let mut events = UserEvents::new(1);
        let id = |number: usize| UserEventId((number as u128).to_be_bytes());
        assert!((0..=IDS_MAX).all(|number| events.is_new(id(number))));
        assert!(!events.is_new(id(IDS_MAX)) && !events.is_new(id(1)));
        assert_eq!((events.heard.len(), events.order.len()), (IDS_MAX, IDS_MAX));
    }

    #[test]
    fn size_and_index_match_consul() {
        let id: uuid::Uuid = "b54fe110-7af5-cafc-d1fb-afc8ba432b1c".parse().unwrap();
        let id = UserEventId(id.into_bytes());
        assert_eq!(id.to_string(), "b54fe110-7af5-cafc-d1fb-afc8ba432b1c");
        assert_eq!(id.index(), 0xb54f_e110_7af5_cafc ^ 0xd1fb_afc8_ba43_2b1c);
        let small = UserEvent { name: "deploy".to_owned(), ..UserEvent::default() };
        // 13 + 6 for the name with its prefix; 1 for the map; 41, 9 and 3 for the fields ID, n and v.
        assert_eq!(small.size(), 73);
        let full = |length| UserEvent { payload: vec![0; length], ..small.clone() };
        assert_eq!(full(USER_EVENT_BYTES_MAX - 73 - 5).size(), USER_EVENT_BYTES_MAX);
    }
}
