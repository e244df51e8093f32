//! The RPC service of a server.

use std::net::IpAddr;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use corediscover_agent_core::codec::{RemoteError, decode, encode};
use corediscover_agent_core::handle::{Order, ServerRead};
use corediscover_agent_core::large_message::LargeMessage as _;
use corediscover_base::names::ClusterId;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::raft::VoteRequest;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::follow;
use super::network::{SnapshotPiece, SnapshotReply};
use super::state::ServerState;
use super::types::{Raft, SnapshotMeta, TypeConfig, Vote};
use super::wire::{AppendAnswer, VoteQuestion};
use super::write::Write;
use crate::rpc::messages::{FollowQuestion, ReadIndex, ReadIndexAnswer, ReadIndexQuestion};
use crate::rpc::{Answer, Handler, Hello, Method, Request};

/// Maximum number of events queued for a slow follower.
const EVENTS_WAITING_MAX: usize = 16;
/// Maximum size in bytes of a snapshot from a leader. The limit exists because the snapshot is assembled in
/// memory.
const SNAPSHOT_BYTES_MAX: u64 = 4 << 30;

/// Dispatches RPC requests to a server.
pub(super) struct Service {
    state: Arc<ServerState>,
    /// The snapshot that is being received: the vote of its leader, and the bytes so far.
    incoming: Mutex<Option<(Vote, BytesMut)>>,
}

impl Service {
    pub(super) fn new(state: Arc<ServerState>) -> Self {
        Self { state, incoming: Mutex::default() }
    }

    async fn one(&self, peer: &Hello, request: Request) -> Result<Bytes, RemoteError> {
        let (state, body) = (&self.state, request.body);
        if request.method.is_raft() {
            state.admit(peer, request.method)?;
        }
        match request.method {
            Method::RaftAppend => {
                let rpc = decode::<openraft::raft::AppendEntriesRequest<TypeConfig>>(&body)?;
                state.admit_entries(&rpc)?;
                let answer: AppendAnswer =
                    raft(state.timeout_if_stuck(state.raft.append_entries(rpc)).await?)?.into();
                if !matches!(answer, AppendAnswer::HigherVote(_)) {
                    *state.contact.lock() = Some(Instant::now());
                }
                encode(&answer)
            }
            Method::RaftVote => {
                state.admit_vote()?;
                // Suspend the lease before the candidate learns of the vote.
                let _no_lease = state.lease.pause();
                encode(&raft(state.raft.vote(self.vote_request(&body)?).await)?)
            }
            Method::RaftPreVote => {
                state.admit_vote()?;
                encode(&raft(state.raft.pre_vote(self.vote_request(&body)?).await)?)
            }
            Method::RaftTransfer => {
                let request: openraft::raft::TransferLeaderRequest<TypeConfig> = decode(&body)?;
                if *request.to_node_id() == state.identity.node() {
                    state.admit_lead()?;
                }
                encode(&raft(state.raft.handle_transfer_leader(request).await)?)
            }
            Method::RaftSnapshot => encode(&self.take_piece(decode(&body)?).await?),
            Method::Propose | Method::ProposeHere => {
                let write = Write::received(&body)?;
                let response = match request.method {
                    Method::Propose => state.propose(write).await,
                    _ => state.propose_here(write).await,
                };
                response.encode()
            }
            Method::ReadIndex => {
                let query: ReadIndexQuestion = decode(&body)?;
                encode(&state.fresh_index(query.mode).await)
            }
            Method::ReadIndexHere => {
                let query: ReadIndexQuestion = decode(&body)?;
                state.channels.send_commits_now();
                let response: ReadIndexAnswer =
                    state.read_index_here(query.mode).await.map(|index| ReadIndex { index, discovery: 0 });
                encode(&response)
            }
            Method::Read => {
                let read = ServerRead::decode(&body)?;
                state.admit_read(peer, &read.query)?;
                state.read(read).await.encode()
            }
            Method::Status => encode(&state.status()),
            Method::Order => state.order(Order::decode(&body)?).await.encode(),
            Method::OrderHere => state.order_here(Order::decode(&body)?).await.encode(),
            Method::Follow
            | Method::Birth
            | Method::Promise
            | Method::FederatedRead
            | Method::FederatedWrite => Err(RemoteError::Unavailable(format!("{:?}", request.method))),
        }
    }

    fn vote_request(&self, body: &[u8]) -> Result<VoteRequest<TypeConfig>, RemoteError> {
        // An outdated vote is harmless: it differs from Raft's, so the lease stays in force.
        let own = self.state.raft.server_metrics().borrow_watched().vote;
        Ok(decode::<VoteQuestion>(body)?.into_request(own))
    }

    /// Assembles the pieces of a snapshot and installs it.
    async fn take_piece(&self, piece: SnapshotPiece) -> Result<SnapshotReply, RemoteError> {
        if piece.total > SNAPSHOT_BYTES_MAX {
            return Err(RemoteError::Malformed(format!("a snapshot of {} bytes is too large", piece.total)));
        }
        self.state.admit_snapshot(piece.total)?;
        let whole = {
            let mut incoming = self.incoming.lock();
            if piece.offset == 0 {
                *incoming = Some((piece.vote, BytesMut::new()));
            }
            match &mut *incoming {
                Some((vote, bytes)) if *vote == piece.vote && bytes.len() as u64 == piece.offset => {
                    bytes.extend_from_slice(&piece.bytes);
                    if (bytes.len() as u64) < piece.total {
                        return Ok(None);
                    }
                }
                _ => {
                    return Err(RemoteError::Failed(
                        "the pieces of the snapshot arrived out of sequence".to_owned(),
                    ));
                }
            }
            incoming.take()
        };
        let Some((vote, bytes)) = whole else { return Ok(None) };
        install_snapshot(&self.state.raft, vote, piece.meta, bytes.freeze()).await
    }

    fn follow(&self, speaks: u32, body: &Bytes) -> Result<mpsc::Receiver<Bytes>, RemoteError> {
        let query: FollowQuestion = decode(body)?;
        let (events, stream) = mpsc::channel(EVENTS_WAITING_MAX);
        let state = Arc::clone(&self.state);
        self.state.spawner.start_short("replica stream", async move {
            if let Err(error) = follow::stream(state, query.have, speaks, events).await {
                tracing::debug!(%error, "a replica stream ended");
            }
        });
        Ok(stream)
    }
}

/// Installs a leader's snapshot.
pub(super) async fn install_snapshot(
    follower: &Raft,
    vote: Vote,
    meta: SnapshotMeta,
    snapshot: Bytes,
) -> Result<SnapshotReply, RemoteError> {
    let snapshot = openraft::type_config::alias::SnapshotOf::<TypeConfig, Bytes> { meta, snapshot };
    raft(follower.install_full_snapshot(vote, snapshot).await).map(Some)
}

fn raft<T, E: std::fmt::Display>(result: Result<T, E>) -> Result<T, RemoteError> {
    result.map_err(|error| RemoteError::Failed(error.to_string()))
}

#[async_trait]
impl Handler for Service {
    async fn call(&self, peer: &Hello, request: Request) -> Answer {
        if request.method == Method::Follow {
            return match self.follow(peer.protocol, &request.body) {
                Ok(stream) => Answer::Many(stream),
                Err(error) => Answer::One(Err(error)),
            };
        }
        Answer::One(self.one(peer, request).await)
    }

    fn knows_server_at(&self, address: IpAddr) -> bool {
        self.state.knows_server_at(address)
    }

    fn formed(&self) -> Option<ClusterId> {
        self.state.identity.cluster().filter(|_| self.state.status().commit_index > 0)
    }
}
