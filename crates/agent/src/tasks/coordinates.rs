//! Maintains this machine's network coordinate. The coordinate is updated with the round-trip times that
//! gossip measures, and written to the catalog when it has moved.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use corediscover_agent_core::codec::{decode, encode};
use corediscover_agent_core::handle::AgentHandle;
use corediscover_catalog::state::tables::coordinates::vivaldi::{Coordinate, Estimator};
use corediscover_catalog::state::tables::coordinates::{CoordinateUpdate, Coordinates};
use corediscover_catalog::state::{Command, Table as _, TableCommand};
use corediscover_gossip::{Note, RoundTrip};
use tokio::sync::broadcast::error::RecvError;
use tokio::time::MissedTickBehavior;

/// Minimum interval between two writes.
const WRITE_INTERVAL: Duration = Duration::from_secs(15);
/// Above this cluster size, agents skip some writes to keep the total at about four per second, because every
/// write costs work on every agent. The writes are also aligned in time; see [`until_common_turn`].
const NODES_AT_FULL_PACE: usize = 64;
/// Minimum change of the coordinate that is written. Smaller changes are noise within a datacenter, and every
/// write costs work on every server.
const MOVE_MIN: Duration = Duration::from_micros(500);

/// Runs until the agent stops.
pub(super) async fn run(agent: AgentHandle) -> anyhow::Result<()> {
    let round_trips = agent.members.round_trips();
    let mut measured = round_trips.subscribe();
    // The seed only has to differ between the machines.
    let seed =
        agent.identity.node_id.bytes().fold(0, |sum: u64, byte| sum.wrapping_mul(31) + u64::from(byte));
    let mut estimator = Estimator::new(seed);
    round_trips.set_note(note(estimator.coordinate()));
    let mut due = tokio::time::interval(WRITE_INTERVAL);
    // The first tick would be immediate, when nothing has been measured yet.
    due.reset();
    due.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            round_trip = measured.recv() => match round_trip {
                Ok(round_trip) => {
                    learn(&mut estimator, &round_trip);
                    round_trips.set_note(note(estimator.coordinate()));
                }
                // Missed measurements are harmless, because later ones are just as useful.
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return Ok(()),
            },
            _ = due.tick() => {
                write(&agent, estimator.coordinate()).await;
                if agent.replica.load().node_count() > NODES_AT_FULL_PACE {
                    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
                    due.reset_after(until_common_turn(now));
                }
            }
        }
    }
}

/// Encodes a coordinate as the note that gossip carries with each measurement.
fn note(coordinate: &Coordinate) -> Note {
    encode(coordinate).ok().and_then(|bytes| Note::try_from(&bytes[..]).ok()).unwrap_or_default()
}

fn learn(estimator: &mut Estimator, round_trip: &RoundTrip) {
    let Ok(other) = decode::<Coordinate>(round_trip.note.as_bytes()) else { return };
    if let Err(error) = estimator.update(&round_trip.name, &other, round_trip.time) {
        tracing::debug!(node = round_trip.name, %error, "discarding a round-trip measurement");
    }
}

/// Whether this agent may write now. The choice is random, because all agents may have started together.
fn has_turn(nodes: usize) -> bool {
    rand::random_range(0..nodes.div_ceil(NODES_AT_FULL_PACE).max(1)) == 0
}

/// Returns the time until the next write slot. Slots are aligned to the wall clock (`now` is the time since
/// the Unix epoch), so that servers can send simultaneous writes to the other agents in one batch.
fn until_common_turn(now: Duration) -> Duration {
    let passed = Duration::new(now.as_secs() % WRITE_INTERVAL.as_secs(), now.subsec_nanos());
    WRITE_INTERVAL.saturating_sub(passed)
}

/// Writes the coordinate, unless the catalog has nearly the same one. Skips the write during a cluster
/// upgrade, because it would raise the protocol version and prevent a rollback.
async fn write(agent: &AgentHandle, coordinate: &Coordinate) {
    let node = &agent.identity.node_name;
    {
        let catalog = agent.replica.load();
        if !has_turn(catalog.node_count()) {
            return;
        }
        let written = catalog.table::<Coordinates>().of(node);
        let has_moved = written.is_none_or(|written| written.moved_to(coordinate) >= MOVE_MIN);
        if catalog.protocol() < Coordinates::PROTOCOL || catalog.node(node).is_none() || !has_moved {
            return;
        }
    }
    let update = CoordinateUpdate { node: node.clone(), coordinate: coordinate.clone() };
    if let Err(error) = agent.consensus.propose(Command::Table(TableCommand::Coordinates(update))).await {
        tracing::debug!(%error, "cannot write the network coordinate");
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::until_common_turn;

    #[test]
    fn write_slots_are_aligned_regardless_of_start_time() {
        for (now, wait) in
            [(0, 15_000), (1, 14_999), (14_999, 1), (15_000, 15_000), (1_800_000_007_250, 7_750)]
        {
            let found = until_common_turn(Duration::from_millis(now));
            assert_eq!(found, Duration::from_millis(wait), "{now}");
        }
    }
}
