//! The times and limits of raft.
//!
//! Heartbeat, election and lease times belong to the protocol: a leader answers reads on its lease because every other
//! server waits at least that long before it votes for another leader.

use std::time::Duration;

use openraft::{Config, SnapshotPolicy};

/// Time between heartbeats of the leader. Two of three may be lost or late before its lease ends, and three of four before a
/// follower asks for votes. Openraft looks at its clock five times as often while that is on (`clock.rs`).
pub(super) const HEARTBEAT: Duration = Duration::from_millis(130);
/// The same while nothing is written and no read needs the lease: heartbeats are most of what an idle leader does. The lease still
/// lasts from one to the next, and each may be 0.3 s late before a follower asks for votes.
pub(super) const HEARTBEAT_QUIET: Duration = Duration::from_millis(256);
/// A follower suspects the leader after [`ELECTION_MAX`] of silence. It then asks for votes after a further random time
/// between `ELECTION_MIN` and `ELECTION_MAX`, so the next leader is elected 0.3 to 0.8 s after the death of the old
/// one. If two followers ask at the same moment and neither wins, they ask again after another such time, and the first
/// write still meets its goal of 1.2 s.
pub(super) const ELECTION_MIN: Duration = Duration::from_millis(160);
/// See [`ELECTION_MIN`]. Also how long a leader may answer reads on its lease.
pub(super) const ELECTION_MAX: Duration = Duration::from_millis(400);
/// Entries after which a snapshot is made: replaying this many takes a fraction of a second.
const SNAPSHOT_ENTRIES: u64 = 16_384;
/// Entries kept in the log after a snapshot, so that a server that was briefly away needs no snapshot.
const ENTRIES_KEPT: u64 = 10_000;
/// A server that lags more than this gets a snapshot; must exceed [`SNAPSHOT_ENTRIES`].
const LAG_ENTRIES_MAX: u64 = 40_000;
/// How long sending a snapshot may take.
const SNAPSHOT_WAIT: Duration = Duration::from_mins(1);
/// Entries in one message of replication; their bytes are limited by the log's reader.
const ENTRIES_TOGETHER_MAX: u64 = 512;
/// A follower that hears nothing from the leader for this long reports that it knows no leader. Longer than the time
/// after which it would ask for votes.
pub(super) const LEADER_SILENCE_MAX: Duration = Duration::from_secs(1);

/// The settings of raft.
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
        // Otherwise a leader that was killed and restarts at once would continue in its old term, which is unsafe for
        // two reasons. Without a new entry it does not know how far the majority is, so its reads could miss writes
        // that it acknowledged. And entries go to the followers before they are on the leader's own disk: it could
        // write other entries in place of those that it lost.
        enable_leader_restore: Some(false),
        ..Config::default()
    };
    // Simulated histories last only seconds, but must include snapshots and followers that need one.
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
