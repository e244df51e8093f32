//! Keeps openraft's clock off while nothing depends on it.
//!
//! Openraft looks at its clock five times per heartbeat: as the leader, to send the next one, and otherwise to see whether the
//! leader has been silent for so long that this server must ask for votes. On an idle server that is most of the work. So the
//! clock of a server that hears its leader is off, and a leader that writes nothing gets its heartbeats from here. The only server
//! of a cluster needs none.

use std::sync::Arc;
use std::time::Duration;

use corediscover_host::timers::{end_about, next_tick};
use openraft::ServerState as RaftRole;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::{Instant, sleep_until};

use super::state::ServerState;
use super::timing::{ELECTION_MAX, HEARTBEAT, HEARTBEAT_QUIET};

/// When to look again if nothing depends on time. Its length does not matter, since a change of the servers wakes the task.
const IDLE: Duration = Duration::from_hours(1);
/// Time between heartbeats from here: [`HEARTBEAT`], shortened to a period of [`next_tick`].
const TICK: Duration = Duration::from_millis(128);

impl ServerState {
    /// A message of the leader was accepted that had arrived at this time.
    pub(super) fn heard_leader(&self, arrived: Instant) {
        // The clock's task looks by itself when the leader may have become silent. Heartbeats put that off while the process is
        // awake anyway; writes are too many for it.
        self.heard.send_if_modified(|heard| {
            let before = heard.replace(arrived);
            before.is_some_and(|before| arrived.saturating_duration_since(before) > TICK / 2)
        });
    }

    /// The leader lets another server ask for votes: if that one fails, this server may have to do so at once.
    pub(super) fn expect_election(&self) {
        self.heard.send_replace(None);
    }

    /// Turns the clock on and off until the server stops.
    pub(super) async fn mind_the_clock(self: Arc<Self>) {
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
            let (on, look_at) = if leads && is_alone {
                (false, end_about(IDLE))
            } else if leads {
                let is_quiet = !writes && !self.lease.was_used_within(HEARTBEAT_QUIET);
                (writes, next_tick(if is_quiet { HEARTBEAT_QUIET } else { TICK }))
            } else {
                let (on, pause) = follow(since.map(|at| at.elapsed()));
                (on, end_about(pause))
            };
            self.raft.runtime_config().tick(on);
            // Heartbeats from here wait behind writes, so while there are many, they are left to openraft.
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
                () = sleep_until(look_at) => {}
            }
        }
    }
}

/// Whether the clock of a server that does not lead must be on, and when to look again. `silence`: how long ago it heard its
/// leader, if it has one. It may ask for votes after [`ELECTION_MAX`] and a further random time.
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
    fn the_clock_is_on_before_a_silent_leader_may_be_replaced() {
        assert_eq!(follow(None), (true, HEARTBEAT), "an election may be under way");
        let mut silence = HEARTBEAT;
        while let (false, pause) = follow(Some(silence)) {
            silence += pause.max(Duration::from_millis(1));
        }
        // Openraft's first look at its clock is up to a fifth of a heartbeat later.
        assert!(silence + HEARTBEAT / 5 < ELECTION_MAX + ELECTION_MIN, "{silence:?}");
    }
}
