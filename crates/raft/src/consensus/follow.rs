//! The stream that keeps the replica of another agent up to date.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use corediscover_agent_core::codec::encode;
use corediscover_agent_core::large_message::LargeMessage as _;
use corediscover_base::pace;
use corediscover_catalog::state::{Command, Depth};
use corediscover_host::timers::next_tick;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use super::feed::{AppliedCommand, CatchUp};
use super::state::ServerState;
use crate::rpc::messages::FollowEvent;

/// Time between keep-alive events.
const ALIVE_PAUSE: Duration = Duration::from_millis(512);
/// Time between keep-alive events in a large cluster: about half of the 2 s after which a follower gives up
/// on a silent stream (`SILENCE_MAX` in `replica/stream.rs`).
const ALIVE_PAUSE_LARGE: Duration = Duration::from_millis(1024);
/// Delay after sending commands, per follower of this server. Each write costs work on every follower, so
/// writes are batched. A write after an idle period is sent at once.
const FOLLOWER_PACE: Duration = Duration::from_micros(300);
/// Maximum delay under a light write load, so that a registration is visible everywhere within 250 ms.
const PAUSE_MAX: Duration = Duration::from_millis(150);
/// Two consecutive events with this many commands indicate a heavy write load, as when a large cluster starts.
const COMMANDS_OF_MANY: usize = 4;
/// Multiplier of the delay under a heavy write load. It lets hundreds of machines start faster, but a fresh
/// read on a client may wait for 0.6 s.
const PAUSES_OF_MANY: u32 = 4;
/// Maximum number of snapshot bytes in one event.
const PIECE_BYTES: usize = 256 << 10;

/// Sends the changes that the follower lacks, then each new one, until the follower disconnects. `speaks` is
/// its protocol version: commands that it cannot decode are omitted, so that agents of an earlier release
/// stay connected.
pub(super) async fn stream(
    state: Arc<ServerState>,
    have: Option<u64>,
    speaks: u32,
    events: mpsc::Sender<Bytes>,
) -> anyhow::Result<()> {
    let mut discovery = state.feed.discovery();
    let send = async |event: &FollowEvent| -> anyhow::Result<()> {
        events.send(encode(event)?).await.map_err(|_| anyhow::anyhow!("the follower disconnected"))
    };
    let mut alive = true;
    let mut have = have;
    let mut rested = Instant::now();
    let mut many_write = false;
    let mut alive_at = Instant::now();
    loop {
        discovery.borrow_and_update();
        let missed = have.map_or(CatchUp::TooMuch, |have| state.feed.since(have));
        match missed {
            CatchUp::TooMuch if !shows_all(&state) => {
                tokio::select! {
                    biased;
                    changed = discovery.changed() => changed?,
                    // The replica is updated just after the feed and does not wake this task, so poll.
                    () = sleep_until(next_tick(ALIVE_PAUSE)) => {}
                    () = events.closed() => return Ok(()),
                }
                continue;
            }
            CatchUp::TooMuch => {
                let (index, bytes) = snapshot(&state).await?;
                let total = bytes.len() as u64;
                for start in (0..bytes.len()).step_by(PIECE_BYTES) {
                    let piece = bytes.slice(start..bytes.len().min(start + PIECE_BYTES));
                    send(&FollowEvent::Snapshot { total, piece }).await?;
                }
                have = Some(index);
                continue;
            }
            CatchUp::Commands(commands, upto) => {
                have = have.max(Some(upto));
                if !commands.is_empty() {
                    let given = commands.len();
                    let readable = readable(commands, speaks)?;
                    // The follower must also learn the index of an omitted command, because fresh reads wait for it.
                    alive |= readable.len() < given;
                    if !readable.is_empty() {
                        send(&FollowEvent::Commands(readable)).await?;
                        let pause = pace::pause(state.feed.followers(), FOLLOWER_PACE).min(PAUSE_MAX);
                        let many_wrote = std::mem::replace(&mut many_write, given >= COMMANDS_OF_MANY);
                        let pauses = if many_wrote && many_write { PAUSES_OF_MANY } else { 1 };
                        rested = Instant::now() + pause * pauses;
                    }
                    // More commands may remain than fit into one event.
                    continue;
                }
            }
        }
        let is_large = state.replica.load().node_count() > pace::MEMBERS_WITHOUT_PAUSE;
        let alive_pause = if is_large { ALIVE_PAUSE_LARGE } else { ALIVE_PAUSE };
        // Under constant writes the stream is never idle, so keep-alives are also sent on a timer.
        if alive || alive_at.elapsed() >= alive_pause {
            let event = FollowEvent::Alive { index: have.unwrap_or(0), freshness: state.freshness() };
            send(&event).await?;
            alive_at = Instant::now();
        }
        alive = tokio::select! {
            biased;
            changed = discovery.changed() => {
                changed?;
                if Instant::now() < rested {
                    sleep_until(rested).await;
                }
                false
            }
            () = sleep_until(next_tick(alive_pause)) => true,
            () = events.closed() => return Ok(()),
        };
    }
}

/// The commands for a follower with the protocol version `speaks`, each with its index.
///
/// A cluster can skip versions. The follower would then never see a raise to its own version, and would reject
/// the commands of that version. Such a raise therefore takes the place of each command of a later version.
fn readable(commands: Vec<AppliedCommand>, speaks: u32) -> anyhow::Result<Vec<(u64, Bytes)>> {
    let mut readable = Vec::with_capacity(commands.len());
    for command in commands {
        if command.protocol <= speaks {
            readable.push((command.index, command.bytes));
        } else {
            readable.push((command.index, Command::Protocol { number: speaks }.encode()?));
        }
    }
    Ok(readable)
}

/// Whether this server's replica is complete enough to be sent as a snapshot. The snapshot of a new server
/// that is still receiving the log would empty the follower's replica, and that of a server that is still
/// installing a snapshot would roll it back.
fn shows_all(state: &ServerState) -> bool {
    let shown = state.replica.load();
    shown.cluster().is_some() && shown.index() >= state.feed.floor()
}

/// Returns a snapshot of the discovery data from which the commands in the feed continue.
async fn snapshot(state: &ServerState) -> anyhow::Result<(u64, Bytes)> {
    // Concurrent followers share one snapshot.
    let _making = state.feed.making_snapshot.lock().await;
    if let Some(kept) = state.feed.snapshot() {
        return Ok(kept);
    }
    let catalog = state.replica.snapshot();
    let index = catalog.index();
    let encoded = state.platform.blocking(move || catalog.to_bytes(Depth::Discovery)).await??;
    let bytes = Bytes::from(encoded);
    state.feed.keep_snapshot(index, bytes.clone());
    Ok((index, bytes))
}

#[cfg(test)]
mod tests {
    use super::{AppliedCommand, Command, encode, readable};

    #[test]
    fn follower_reaches_its_own_protocol_version_when_the_cluster_skips_it() {
        let raise = |number| encode(&Command::Protocol { number }).unwrap();
        let sent = |speaks| {
            readable(vec![AppliedCommand { index: 7, protocol: 4, bytes: raise(4) }], speaks).unwrap()
        };
        for speaks in 2..=4 {
            assert_eq!(sent(speaks), [(7, raise(speaks))]);
        }
    }
}
