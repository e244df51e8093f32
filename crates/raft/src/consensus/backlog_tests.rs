//! Tests a follower that receives many Raft requests at once, as it does after its process was paused.
//!
//! A snapshot that waited behind other requests made a pre-release of openraft panic (databendlabs/openraft#2116).

use std::sync::Arc;

use corediscover_agent_core::handle::Replica;
use corediscover_catalog::state::{Catalog, Depth};
use corediscover_election::Incarnation;
use corediscover_host::disk::HostDisk;
use corediscover_host::platform::HostPlatform;
use corediscover_host::tasks::Tasks;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, join_all};
use histories::chance::Chance;
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;

use super::service::install_snapshot;
use super::types::{Entry, LogId, Raft, SnapshotMeta, Vote};
use super::{Peer, Server, Settings};
use crate::rpc::{Identity, Router};

const LEADER: u64 = 7;

/// The log of the current leader, which commits entries only through snapshots.
struct Leader {
    term: u64,
    last: Option<LogId>,
}

impl Leader {
    fn next_id(&mut self) -> LogId {
        *self.last.insert(LogId::new_term_index(self.term, self.last.map_or(0, |last| last.index + 1)))
    }

    fn append<'a>(&mut self, follower: &'a Raft, count: usize) -> BoxFuture<'a, bool> {
        let request = AppendEntriesRequest {
            vote: Vote::new_committed(self.term, LEADER),
            prev_log_id: self.last,
            entries: (0..count)
                .map(|_| Entry { log_id: self.next_id(), payload: EntryPayload::Blank })
                .collect(),
            leader_commit: None,
        };
        follower.append_entries(request).map(|response| response.is_ok()).boxed()
    }

    fn snapshot<'a>(&mut self, follower: &'a Raft) -> BoxFuture<'a, bool> {
        let (last, mut catalog) = (self.next_id(), Catalog::default());
        catalog.skip_to(last.index);
        let meta = SnapshotMeta { last_log_id: Some(last), ..SnapshotMeta::default() };
        let (vote, bytes) =
            (Vote::new_committed(self.term, LEADER), catalog.to_bytes(Depth::Full).unwrap().into());
        install_snapshot(follower, vote, meta, bytes).map(|response| response.is_ok()).boxed()
    }
}

/// Sends a new leader's heartbeats for two positions of the log, as it does while it searches for the last match.
fn probes<'a>(leader: &mut Leader, follower: &'a Raft) -> Vec<BoxFuture<'a, bool>> {
    let first = leader.append(follower, 2);
    let mut earlier = Leader { term: leader.term + 1, last: leader.last };
    let second = leader.append(follower, 2);
    leader.term += 1;
    vec![first, second, earlier.append(follower, 0), leader.append(follower, 0)]
}

#[tokio::test]
async fn follower_survives_a_snapshot_in_a_backlog_of_requests() {
    for seed in 0..if histories::soak::is_on() { 2000 } else { 20 } {
        let (tasks, replica, data) =
            (Tasks::default(), Arc::new(Replica::default()), tempfile::tempdir().unwrap());
        let incarnation = Incarnation::from_random(1);
        let peer = Peer {
            name: "m1".to_owned(),
            address: ([127, 0, 0, 1], 8300).into(),
            incarnation: incarnation.to_string(),
        };
        let identity = Identity::new(incarnation.node_id(), peer.name.clone(), None);
        let settings = Settings {
            disk: Arc::new(HostDisk),
            platform: Arc::new(HostPlatform),
            data: Some(data.path().into()),
            peer,
        };
        let router = Arc::new(Router::default());
        let server =
            Server::open(settings, identity, replica.clone(), &router, tasks.spawner()).await.unwrap();
        let (follower, mut leader, mut chance) =
            (&server.state.raft, Leader { term: 1, last: None }, Chance::new(seed));
        for _ in 0..4 {
            let mut backlog = Vec::new();
            for _ in 0..=chance.below(4) {
                match chance.below(3) {
                    0 => backlog.extend(probes(&mut leader, follower)),
                    1 => backlog.push(leader.append(follower, chance.below(3))),
                    _ => backlog.push(leader.snapshot(follower)),
                }
            }
            backlog.push(leader.snapshot(follower));
            assert!(!join_all(backlog).await.contains(&false), "seed {seed}: Raft has stopped");
            assert_eq!(replica.load().index(), leader.last.unwrap().index, "seed {seed}");
        }
        tasks.run_until(async {}).await.unwrap();
    }
}
