//! Paces the heartbeats of a leader.
//!
//! Heartbeats are most of an idle leader's work. So while nothing is written, this module stops openraft's heartbeat timer, and
//! triggers fewer heartbeats itself, at moments when the process wakes up anyway. A single-server cluster needs no heartbeats.

use std::sync::Arc;
use std::time::Duration;

use corediscover_host::timers::{end_about, next_tick};
use openraft::ServerState as RaftRole;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::sleep_until;

use super::state::ServerState;
use super::timing::HEARTBEAT_QUIET;

/// Wake-up interval of a server that sends no heartbeats. The value is arbitrary, since any change of Raft's state wakes
/// the task.
const IDLE: Duration = Duration::from_hours(1);
/// Interval of the heartbeats that this module triggers while reads need the lease: [`HEARTBEAT`](super::timing::HEARTBEAT), rounded
/// down to a period of [`next_tick`].
const TICK: Duration = Duration::from_millis(128);

impl ServerState {
    /// Starts and stops openraft's heartbeat timer until the server stops.
    pub(super) async fn pace_heartbeats(self: Arc<Self>) {
        let mut changes = self.raft.server_metrics();
        let mut last_entry = None;
        loop {
            let has_followers = {
                let metrics = changes.borrow_and_update();
                metrics.state == RaftRole::Leader
                    && metrics.membership_config.membership().nodes().count() > 1
            };
            let entry = self.raft.data_metrics().borrow_watched().last_log;
            let writes = std::mem::replace(&mut last_entry, entry) != entry;
            // Heartbeats triggered here queue behind writes, so openraft sends them itself while writes are frequent.
            let needs_timer = has_followers && writes;
            let had_timer = self.raft.runtime_config().is_tick_enabled();
            // Setting the switch wakes openraft, even if the value is the same.
            if needs_timer != had_timer {
                self.raft.runtime_config().tick(needs_timer);
            }
            if has_followers && !(had_timer && needs_timer) && self.raft.trigger().heartbeat().await.is_err()
            {
                // Raft has stopped, which the main loop reports.
                return;
            }
            let check_at = if !has_followers {
                end_about(IDLE)
            } else if writes || self.lease.was_used_within(HEARTBEAT_QUIET) {
                next_tick(TICK)
            } else {
                next_tick(HEARTBEAT_QUIET)
            };
            tokio::select! {
                biased;
                changed = changes.changed() => if changed.is_err() { return },
                () = sleep_until(check_at) => {}
            }
        }
    }
}
