//! Raft timeouts and limits.
//!
//! The heartbeat, election and lease times are part of the protocol: a leader can serve reads on its lease
//! only because every other server waits at least that long before it votes for another leader.

use std::time::Duration;

use openraft::{Config, SnapshotPolicy};

/// The leader's heartbeat interval. Three intervals (390 ms) fit into the lease ([`ELECTION_MAX`], 400 ms), and four (520 ms)
/// into the shortest election timeout (560 ms, see [`ELECTION_MIN`]). So a heartbeat may be two intervals late before the lease
/// ends, and three before an election. A follower gets its next heartbeat only once the last one was answered or has failed.
pub(super) const HEARTBEAT: Duration = Duration::from_millis(130);
/// The heartbeat interval while nothing is written and no read needs the lease. It is longer because
/// heartbeats are most of an idle leader's work. It is still shorter than the lease (400 ms), and a heartbeat
/// may be about 300 ms late before the shortest election timeout (560 ms) expires.
pub(super) const HEARTBEAT_QUIET: Duration = Duration::from_millis(256);
/// The lower limit of the random part of the election timeout. A follower starts an election when it has not
/// heard from the leader for [`ELECTION_MAX`] (400 ms) plus a random time between `ELECTION_MIN` and
/// `ELECTION_MAX`, which makes 560 to 800 ms in total.
///
/// The leader may die up to [`HEARTBEAT_QUIET`] (256 ms) after its last heartbeat, so the election starts
/// about 300 to 800 ms after its death. A split vote adds another random delay of at most 400 ms. The sum,
/// 1.2 s, is the time within which writes must succeed again (`docs/guarantees.md`).
pub(super) const ELECTION_MIN: Duration = Duration::from_millis(160);
/// See [`ELECTION_MIN`]. Also how long a leader may serve reads on its lease.
pub(super) const ELECTION_MAX: Duration = Duration::from_millis(400);
/// Number of entries between snapshots. Replaying this many takes a fraction of a second.
const SNAPSHOT_ENTRIES: u64 = 16_384;
/// Entries kept in the log after a snapshot, so that a server that was briefly away needs no snapshot.
const ENTRIES_KEPT: u64 = 10_000;
/// A server that lags more than this gets a snapshot; must exceed [`SNAPSHOT_ENTRIES`].
const LAG_ENTRIES_MAX: u64 = 40_000;
/// How long sending a snapshot may take.
const SNAPSHOT_WAIT: Duration = Duration::from_mins(1);
/// Maximum number of entries in one `AppendEntries` request. The log reader limits their total size.
const ENTRIES_TOGETHER_MAX: u64 = 512;
/// A follower that has no contact with the leader for this long reports that there is no leader. Longer than
/// the election timeout.
pub(super) const LEADER_SILENCE_MAX: Duration = Duration::from_secs(1);

pub(super) fn raft_config() -> Config {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let config = Config {
        cluster_name: "corediscover".to_owned(),
        heartbeat_interval: millis(HEARTBEAT),
        election_timeout_min: millis(ELECTION_MIN),
        election_timeout_max: millis(ELECTION_MAX),
        install_snapshot_timeout: millis(SNAPSHOT_WAIT),
        max_payload_entries: ENTRIES_TOGETHER_MAX,
        replication_lag_threshold: LAG_ENTRIES_MAX,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_ENTRIES),
        max_in_snapshot_log_to_keep: ENTRIES_KEPT,
        enable_pre_vote: Some(true),
        // Otherwise a leader that restarts would ask for votes at once, before its elections can be paused (`candidacy.rs`).
        enable_leader_restore: Some(false),
        ..Config::default()
    };
    // Simulation runs last only seconds, but must include snapshots and followers that need one.
    #[cfg(any(test, feature = "testing"))]
    let config = if corediscover_host::simulation::running::is_on() {
        Config {
            snapshot_policy: SnapshotPolicy::LogsSinceLast(48),
            max_in_snapshot_log_to_keep: 24,
            replication_lag_threshold: 64,
            ..config
        }
    } else {
        config
    };
    config
}
