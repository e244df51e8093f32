//! Disables openraft's tick timer (its "clock") while nothing depends on it.
//!
//! Openraft ticks five times per heartbeat interval: on the leader to send the next heartbeat, and on other
//! servers to check for an election timeout. On an idle server, that is most of the work. So ticks are
//! disabled on a follower that is in contact with its leader, and this module triggers the heartbeats of an
//! idle leader. A single-server cluster needs no heartbeats.

use std::sync::Arc;
use std::time::Duration;

use corediscover_host::timers::{end_about, next_tick};
use openraft::ServerState as RaftRole;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::{Instant, sleep_until};

use super::state::ServerState;
use super::timing::{ELECTION_MAX, HEARTBEAT, HEARTBEAT_QUIET};

/// Wake-up interval when no timeout is pending. The value is arbitrary, since a membership change wakes the
/// task.
const IDLE: Duration = Duration::from_hours(1);
/// Interval of the heartbeats that this module triggers: [`HEARTBEAT`], rounded down to a period of
/// [`next_tick`].
const TICK: Duration = Duration::from_millis(128);

impl ServerState {
    /// Records the arrival time of an accepted message from the leader.
    pub(super) fn heard_leader(&self, arrived: Instant) {
        // The clock task wakes up by itself when the leader may have timed out. Heartbeats notify it so that
        // it postpones that wake-up while the process is awake anyway. Writes are too frequent to notify it
        // each time.
        self.heard.send_if_modified(|heard| {
            let before = heard.replace(arrived);
            before.is_some_and(|before| arrived.saturating_duration_since(before) > TICK / 2)
        });
    }

    /// Prepares for a leadership transfer to another server. If that server's election fails, this one may
    /// have to start its own at once.
    pub(super) fn expect_election(&self) {
        self.heard.send_replace(None);
    }

    /// Enables and disables openraft's ticks until the server stops.
    pub(super) async fn manage_ticks(self: Arc<Self>) {
        let mut changes = self.raft.server_metrics();
        let mut heard = self.heard.subscribe();
        // Openraft starts with its clock on.
        let mut was_on = true;
        let mut last_entry = None;
        loop {
            let (leads, knows_leader, is_alone) = {
                let metrics = changes.borrow_and_update();
                let servers = metrics.membership_config.membership().nodes().count();
                (metrics.state == RaftRole::Leader, metrics.current_leader.is_some(), servers <= 1)
            };
            let entry = self.raft.data_metrics().borrow_watched().last_log;
            let writes = std::mem::replace(&mut last_entry, entry) != entry;
            let since = heard.borrow_and_update().filter(|_| knows_leader);
            let (on, check_at) = if leads && is_alone {
                (false, end_about(IDLE))
            } else if leads {
                let is_quiet = !writes && !self.lease.was_used_within(HEARTBEAT_QUIET);
                (writes, next_tick(if is_quiet { HEARTBEAT_QUIET } else { TICK }))
            } else {
                let (on, pause) = follow(since.map(|at| at.elapsed()));
                (on, end_about(pause))
            };
            self.raft.runtime_config().tick(on);
            // Heartbeats triggered here queue behind writes, so openraft sends them itself while writes are
            // frequent.
            let left_to_openraft = was_on && on;
            if leads && !is_alone && !left_to_openraft && self.raft.trigger().heartbeat().await.is_err() {
                // Raft has stopped, which the main loop reports.
                return;
            }
            was_on = on;
            tokio::select! {
                biased;
                changed = changes.changed() => if changed.is_err() { return },
                changed = heard.changed() => if changed.is_err() { return },
                () = sleep_until(check_at) => {}
            }
        }
    }
}

/// Returns whether a non-leader needs ticks, and the delay until the next check. `silence` is the time since
/// the last contact with the leader, if there is one. An election may start after [`ELECTION_MAX`] plus a
/// random delay.
fn follow(silence: Option<Duration>) -> (bool, Duration) {
    let rest = silence.map_or(Duration::ZERO, |silence| ELECTION_MAX.saturating_sub(silence));
    if rest.is_zero() { (true, HEARTBEAT) } else { (false, rest) }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{ELECTION_MAX, HEARTBEAT, follow};
    use crate::consensus::timing::ELECTION_MIN;

    #[test]
    fn ticks_are_enabled_before_the_election_timeout() {
        assert_eq!(follow(None), (true, HEARTBEAT), "an election may be under way");
        let mut silence = HEARTBEAT;
        while let (false, pause) = follow(Some(silence)) {
            silence += pause.max(Duration::from_millis(1));
        }
        // Openraft's first tick comes up to a fifth of a heartbeat interval later.
        assert!(silence + HEARTBEAT / 5 < ELECTION_MAX + ELECTION_MIN, "{silence:?}");
    }
}
