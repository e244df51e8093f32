//! Round-trip times to other members, for the components that estimate network distance.

use corediscover_gossip::{Note, RoundTrip};
use tokio::sync::{broadcast, watch};

/// Number of measurements buffered for a slow subscriber. There is one every few seconds.
const MEASUREMENTS_WAITING_MAX: usize = 64;

/// Gossip's round-trip measurements, and the note (a small payload) that gossip attaches to probes. Clones
/// share both.
#[derive(Debug, Clone)]
pub struct RoundTrips {
    note: watch::Sender<Note>,
    measured: broadcast::Sender<RoundTrip>,
}

impl Default for RoundTrips {
    /// Creates a handle that is not connected to gossip, so nothing is measured.
    fn default() -> Self {
        Self { note: watch::Sender::default(), measured: broadcast::Sender::new(MEASUREMENTS_WAITING_MAX) }
    }
}

impl RoundTrips {
    /// Replaces the note that other members receive with every probe, whichever side sends it.
    pub fn set_note(&self, note: Note) {
        self.note.send_replace(note);
    }

    /// Subscribes to the round trips that this agent measures from now on.
    pub fn subscribe(&self) -> broadcast::Receiver<RoundTrip> {
        self.measured.subscribe()
    }

    /// Watches the note. Used by gossip.
    pub fn notes(&self) -> watch::Receiver<Note> {
        self.note.subscribe()
    }

    /// Sends a measurement to the subscribers, if any. Used by gossip.
    pub fn publish(&self, round_trip: RoundTrip) {
        drop(self.measured.send(round_trip));
    }
}
