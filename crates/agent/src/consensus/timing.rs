//! Raft timeouts and limits.
//!
//! The heartbeat, election and lease times are part of the protocol: a leader can serve reads on its lease
//! only because every other server waits at least that long before it votes for another leader.

use std::time::Duration;

use openraft::{Config, SnapshotPolicy};

/// The leader's heartbeat interval. Two of three heartbeats may be lost or late before its lease expires, and
/// three of four before a follower starts an election. While ticks are enabled, openraft ticks five times as
/// often (`clock.rs`).
pub(super) const HEARTBEAT: Duration = Duration::from_millis(130);
/// The heartbeat interval while nothing is written and no read needs the lease, since heartbeats are most of
/// an idle leader's work. The lease still lasts from one heartbeat to the next, and each may be 0.3 s late
/// before a follower starts an election.
pub(super) const HEARTBEAT_QUIET: Duration = Duration::from_millis(256);
/// A follower suspects the leader after [`ELECTION_MAX`] of silence. It starts an election after a further
/// random time between `ELECTION_MIN` and `ELECTION_MAX`, so the next leader is elected 0.3 to 0.8 s after
/// the old one dies. After a split vote the candidates retry after another such delay, and the first write
/// still meets its 1.2 s target.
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
        // Otherwise a leader that was killed and restarts at once would continue in its old term, which is
        // unsafe for two reasons. Without a new entry it does not know the commit index, so its reads could
        // miss writes that it acknowledged. And entries go to the followers before they are on the leader's
        // own disk, so it could write different entries in place of those that it lost.
        enable_leader_restore: Some(false),
        ..Config::default()
    };
    // Simulation runs last only seconds, but must include snapshots and followers that need one.
    #[cfg(test)]
    let config = if corediscover_host::simulation::running::is_on() {
        Config {
            snapshot_policy: SnapshotPolicy::LogsSinceLast(48),
            max_in_snapshot_log_to_keep: 24,
            replication_lag_threshold: 64,
            enable_leader_restore: histories::mutants::is(histories::mutants::Mutant::LeaderResumesTerm)
                .then_some(true)
                .or(config.enable_leader_restore),
            ..config
        }
    } else {
        config
    };
    config
}
