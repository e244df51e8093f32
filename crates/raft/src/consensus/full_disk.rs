//! Handles a full disk: the server transfers leadership, rejects writes that it cannot store, and reports the
//! cause.
//!
//! Raft itself never sees the error, because it shuts down permanently when its storage fails. Entries that
//! Raft has accepted wait in the log, in order, and are acknowledged when there is space again. To keep that
//! queue short, large writes are rejected here, before they reach Raft, while there is still space for Raft's
//! own records (see `log/room.rs`). A leader that cannot write transfers leadership; a follower that cannot
//! write is treated like a slow one. Reads continue, and the server recovers by itself as soon as there is
//! space.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use corediscover_agent_core::codec::{RemoteError, decode};
use corediscover_agent_core::handle::{ConsensusStatus, NoLeader, ProposeError, ReadMode};
use corediscover_catalog::state::Holder;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::raft::AppendEntriesRequest;
use tokio::time::Instant;

use super::candidacy::Pause;
use super::log::{Room, Space, weight};
use super::state::{Leader, Server, ServerState};
use super::types::{NodeId, TypeConfig};
use super::write::Write;
use crate::rpc::Method;

/// Maximum size in bytes of a small command, such as a registration with its checks. Small writes are
/// accepted as long as a little space is left, so that service discovery keeps working.
const SMALL_BYTES_MAX: usize = 8 << 10;
/// Maximum lag, in entries, of a server that may take over leadership. It can catch up that far almost at once.
const LAG_ENTRIES_MAX: u64 = 64;
/// How long another server may take to report whether it has space.
const STATUS_WAIT: Duration = Duration::from_millis(500);
/// How long a server with a full disk waits for another server to be elected before it starts an election
/// itself.
const STAND_BACK: Duration = Duration::from_secs(2);
/// Timeout for Raft's response to a message from the leader while a record waits for space.
const STUCK_WAIT: Duration = Duration::from_millis(500);

/// The leader's decision on a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Admission {
    Take,
    /// Another server is about to take over, so the caller should retry.
    Later,
    Refuse,
}

/// Decides whether a leader accepts a write. `alone` means that no other server can take over.
fn admission(room: Room, alone: bool, small: bool) -> Admission {
    match room {
        Room::Enough => Admission::Take,
        Room::Low if small => Admission::Take,
        Room::Low | Room::Full | Room::Stuck if alone => Admission::Refuse,
        Room::Low | Room::Full | Room::Stuck => Admission::Later,
    }
}

/// The leader's view of another voter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct OtherVoter {
    id: NodeId,
    /// The last index that its log shares with the leader's.
    matched: Option<u64>,
    /// Whether it reports enough space; `None` if it does not respond.
    has_room: Option<bool>,
}

/// The server that should take over from a leader whose log ends at `last`.
fn successor(others: &[OtherVoter], last: u64) -> Option<NodeId> {
    let able = others.iter().filter(|other| {
        let matched = other.matched.is_some_and(|matched| matched + LAG_ENTRIES_MAX >= last);
        other.has_room == Some(true) && matched
    });
    able.max_by_key(|other| other.matched).map(|other| other.id)
}

/// Whether a server may stand for election.
fn stands(room: Room, only_voter: bool, leaderless: Duration) -> bool {
    room == Room::Enough || only_voter || leaderless >= STAND_BACK
}

/// The full-disk message for operators, or `None` if there is enough space.
fn text(space: &Space, name: &str, dir: &str) -> Option<String> {
    let what = match space.room {
        Room::Enough => return None,
        Room::Low => "it avoids leadership and accepts only small writes",
        Room::Full => "it avoids leadership and accepts no writes",
        Room::Stuck => "it avoids leadership, and writes are blocked",
    };
    let why = space.why.as_deref().unwrap_or("no space left");
    Some(format!(
        "the disk of server {name} is full ({why}): free up space in {dir}. Until then {what} (no \
         acknowledged write is lost)"
    ))
}

/// State that [`ServerState::handle_disk_space`] keeps between calls.
#[derive(Default)]
pub(super) struct Watch {
    leaderless: Option<Instant>,
    /// Set while this server refrains from starting elections.
    stands_back: Option<Pause>,
}

impl Server {
    /// Watches the message for operators, which is set as long as the disk is full.
    pub fn storage_changes(&self) -> tokio::sync::watch::Receiver<Option<String>> {
        self.state.storage.subscribe()
    }
}

impl ServerState {
    fn room(&self) -> Room {
        self.space.borrow().room
    }

    fn refusal(&self) -> String {
        self.storage_text().unwrap_or_default()
    }

    fn storage_text(&self) -> Option<String> {
        text(&self.space.borrow(), self.identity.name(), &self.dir)
    }

    /// Checks whether this leader can accept a write.
    pub(super) fn admit_write(&self, write: &Write) -> Result<(), ProposeError> {
        let room = self.room();
        if room == Room::Enough {
            return Ok(());
        }
        let small = write.bytes.len() <= SMALL_BYTES_MAX && write.holder == Holder::EveryAgent;
        match admission(room, self.alone.load(Ordering::Relaxed), small) {
            Admission::Take => Ok(()),
            Admission::Later => Err(NoLeader.into()),
            Admission::Refuse => Err(ProposeError::Unavailable(self.refusal())),
        }
    }

    /// Checks whether this follower can accept the leader's entries. Raft's own entries are always accepted.
    pub(super) fn admit_entries(&self, rpc: &AppendEntriesRequest<TypeConfig>) -> Result<(), RemoteError> {
        if self.room() >= Room::Full && rpc.entries.iter().any(|entry| weight(entry) > 0) {
            return Err(RemoteError::Unavailable(self.refusal()));
        }
        Ok(())
    }

    /// Checks whether this server can vote, which requires an immediate write to disk.
    pub(super) fn admit_vote(&self) -> Result<(), RemoteError> {
        if self.room() == Room::Stuck { Err(RemoteError::Unavailable(self.refusal())) } else { Ok(()) }
    }

    /// Checks whether this server has enough space to become the leader.
    pub(super) fn admit_lead(&self) -> Result<(), RemoteError> {
        if self.room() == Room::Enough { Ok(()) } else { Err(RemoteError::Unavailable(self.refusal())) }
    }

    /// The leader, if fresh reads must be forwarded to it because this server is out of space and falls behind.
    pub(super) fn read_instead(&self, mode: ReadMode) -> Option<Leader> {
        if mode == ReadMode::Stale || self.room() < Room::Full {
            return None;
        }
        self.leader.borrow().clone().filter(|leader| !leader.here)
    }

    /// Checks whether a snapshot of this size fits on the disk.
    pub(super) fn admit_snapshot(&self, bytes: u64) -> Result<(), RemoteError> {
        if self.store.fits(bytes) {
            return Ok(());
        }
        let text =
            format!("a snapshot of {bytes} bytes does not fit on the disk of {}", self.identity.name());
        Err(RemoteError::Unavailable(text))
    }

    /// Waits for Raft's response to the leader, with a short timeout while a record waits for space.
    pub(super) async fn timeout_if_stuck<T>(
        &self,
        response: impl Future<Output = T>,
    ) -> Result<T, RemoteError> {
        if self.room() != Room::Stuck {
            return Ok(response.await);
        }
        tokio::time::timeout(STUCK_WAIT, response).await.map_err(|_| RemoteError::Unavailable(self.refusal()))
    }

    /// Reacts to the free disk space: updates the message for operators, and gives up leadership if needed.
    pub(super) fn handle_disk_space(self: &Arc<Self>, watch: &mut Watch) {
        let room = self.room();
        let text = self.storage_text();
        self.storage.send_if_modified(|present| {
            let changed = *present != text;
            present.clone_from(&text);
            changed
        });
        if self.freshness().known_leader {
            watch.leaderless = None;
        }
        let leaderless = watch.leaderless.get_or_insert_with(Instant::now).elapsed();
        let only_voter = self.raft.voter_ids().count() <= 1;
        if stands(room, only_voter, leaderless) {
            watch.stands_back = None;
        } else {
            watch.stands_back.get_or_insert_with(|| self.candidacy.pause());
        }
        if room == Room::Enough {
            self.alone.store(false, Ordering::Relaxed);
            return;
        }
        let leads = self.leader.borrow().as_ref().is_some_and(|leader| leader.here);
        if leads && !self.handing_over.swap(true, Ordering::Relaxed) {
            self.spawner.start_short("hand over", Arc::clone(self).hand_over());
        }
    }

    async fn hand_over(self: Arc<Self>) {
        let (others, last) = self.others().await;
        let to = successor(&others, last);
        self.alone.store(to.is_none(), Ordering::Relaxed);
        if let Some(to) = to {
            tracing::warn!(
                to = format!("{to:016x}"),
                "transferring Raft leadership because the disk is full"
            );
            let server = Server { state: Arc::clone(&self) };
            if let Err(error) = server.transfer_leadership(Some(to)).await {
                tracing::warn!("cannot transfer Raft leadership: {error:#}");
            }
        }
        self.handing_over.store(false, Ordering::Relaxed);
    }

    /// The other voters, and the last index in this server's own log.
    async fn others(&self) -> (Vec<OtherVoter>, u64) {
        let (peers, last) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            let membership = metrics.membership_config.membership();
            let voters: Vec<NodeId> = membership.voter_ids().filter(|id| *id != metrics.id).collect();
            let matched = |id| metrics.replication.as_ref().and_then(|all| all.get(id).copied()).flatten();
            let peers: Vec<_> = membership
                .nodes()
                .filter(|(id, _)| voters.contains(id))
                .map(|(id, peer)| (*id, peer.clone(), matched(id).map(|log_id| log_id.index)))
                .collect();
            (peers, metrics.last_log_index.unwrap_or(0))
        };
        let requests = peers.into_iter().map(|(id, peer, matched)| async move {
            let channel = self.channels.to(id, &peer);
            let response = channel.call(Method::Status, bytes::Bytes::new(), STATUS_WAIT).await;
            let status = response.ok().and_then(|response| decode::<ConsensusStatus>(&response).ok());
            OtherVoter { id, matched, has_room: status.map(|status| status.storage.is_none()) }
        });
        (futures_util::future::join_all(requests).await, last)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Admission, OtherVoter, STAND_BACK, admission, stands, successor, text};
    use crate::consensus::log::{Room, Space};

    #[test]
    fn full_leader_rejects_writes_only_if_no_other_server_can_lead() {
        for small in [true, false] {
            assert_eq!(admission(Room::Enough, true, small), Admission::Take);
        }
        assert_eq!(
            admission(Room::Low, true, true),
            Admission::Take,
            "registrations are accepted for as long as possible"
        );
        assert_eq!(admission(Room::Low, false, false), Admission::Later);
        assert_eq!(admission(Room::Low, true, false), Admission::Refuse);
        for room in [Room::Full, Room::Stuck] {
            assert_eq!(admission(room, false, true), Admission::Later);
            assert_eq!(admission(room, true, true), Admission::Refuse);
        }
    }

    #[test]
    fn leadership_goes_to_the_most_up_to_date_server_with_space() {
        let other = |id, matched, has_room| OtherVoter { id, matched, has_room };
        let all = [
            other(1, Some(100), Some(false)),
            other(2, Some(90), Some(true)),
            other(3, Some(95), Some(true)),
            other(4, Some(99), None),
            other(5, None, Some(true)),
        ];
        assert_eq!(successor(&all, 100), Some(3));
        assert_eq!(successor(&all[..1], 100), None, "the only other server has no space either");
        assert_eq!(successor(&all, 10_000), None, "all other servers lag too far");
    }

    #[test]
    fn a_server_without_space_stands_for_election_only_when_no_other_does() {
        assert!(stands(Room::Enough, false, Duration::ZERO));
        assert!(!stands(Room::Low, false, Duration::ZERO) && !stands(Room::Stuck, false, Duration::ZERO));
        assert!(stands(Room::Full, false, STAND_BACK), "a leader that only reads is better than none");
        assert!(stands(Room::Full, true, Duration::ZERO), "the only voter always stands");
    }

    #[test]
    fn message_names_the_server_the_cause_and_the_fix() {
        assert_eq!(text(&Space::default(), "m1", "/data"), None);
        let space = Space { room: Room::Full, why: Some("No space left on device".into()) };
        let text = text(&space, "m1", "/data/raft").unwrap();
        for word in ["m1", "No space left on device", "accepts no writes", "free up space in /data/raft"] {
            assert!(text.contains(word), "{text}");
        }
    }
}
