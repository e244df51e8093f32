//! Round trips to other members, for the parts that need to know how far apart the machines are.

use corediscover_model::membership::{Note, RoundTrip};
use tokio::sync::{broadcast, watch};

/// Measurements kept for a subscriber that is slow; there is one every few seconds.
const MEASUREMENTS_WAITING_MAX: usize = 64;

/// What gossip measures, and the note that it sends along. Clones share both.
#[derive(Debug, Clone)]
pub struct RoundTrips {
    note: watch::Sender<Note>,
    measured: broadcast::Sender<RoundTrip>,
}

impl Default for RoundTrips {
    /// Without gossip: nothing is measured.
    fn default() -> Self {
        Self { note: watch::Sender::default(), measured: broadcast::Sender::new(MEASUREMENTS_WAITING_MAX) }
    }
}

impl RoundTrips {
    /// Replaces the note that other members get with every measurement, theirs and ours.
    pub fn set_note(&self, note: Note) {
        self.note.send_replace(note);
    }

    /// All round trips that this agent measures from now on. Members of release 0.1 are never measured.
    pub fn subscribe(&self) -> broadcast::Receiver<RoundTrip> {
        self.measured.subscribe()
    }

    /// For gossip: the note and its changes.
    pub fn notes(&self) -> watch::Receiver<Note> {
        self.note.subscribe()
    }

    /// For gossip: tells the subscribers, if there are any.
    pub fn publish(&self, round_trip: RoundTrip) {
        drop(self.measured.send(round_trip));
    }
}
