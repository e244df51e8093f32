//! The Raft transport: sends Raft messages to the other servers over the agent RPC protocol.

use std::collections::BTreeMap;
use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use corediscover_agent_core::codec::{decode, encode};
use corediscover_catalog::sync::servers::ServerMember;
use corediscover_gossip::{MemberList, MemberStatus};
use corediscover_host::tasks::Spawner;
use futures_util::Stream;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use openraft::RaftNetworkV2;
use openraft::error::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};

use super::commit_notices;
use super::types::{NodeId, Peer, SnapshotMeta, TypeConfig, Vote};
use super::wire::{AppendAnswer, Sent, VoteQuestion};
use crate::rpc::{Channel, Identity, Method, RpcError};

/// Timeout for the response to `AppendEntries`, which the follower sends after its fdatasync. On timeout the
/// connection is reset. Longer than a write on a slow disk, shorter than an election.
const APPEND_WAIT: Duration = Duration::from_millis(500);
/// Maximum number of snapshot bytes in one message, which bounds how long a heartbeat can be delayed.
const SNAPSHOT_PIECE_BYTES: usize = 1 << 20;
/// Timeout for the response to one snapshot piece. The response to the last piece is sent once the snapshot
/// is installed.
const SNAPSHOT_PIECE_WAIT: Duration = Duration::from_secs(30);
/// Retry delays for an unreachable server.
const BACKOFF: [Duration; 4] = [
    Duration::from_millis(20),
    Duration::from_millis(50),
    Duration::from_millis(100),
    Duration::from_millis(200),
];

/// Channels to the other servers, shared between Raft and forwarded requests.
pub(super) struct Channels {
    identity: Arc<Identity>,
    spawner: Spawner,
    known: Mutex<BTreeMap<NodeId, Arc<Channel>>>,
    /// All channels in use, including those that are not shared.
    opened: Mutex<Vec<(NodeId, Weak<Channel>)>>,
    book: Mutex<AddressBook>,
    /// See [`Channels::send_commits_now`].
    urgent: Arc<Notify>,
}

/// The addresses of the servers according to gossip. The Raft configuration learns a new address only from a
/// leader, so without gossip the servers could not elect one after a majority of them has changed addresses.
#[derive(Default)]
struct AddressBook {
    members: Option<watch::Receiver<MemberList>>,
    known: BTreeMap<NodeId, SocketAddr>,
}

impl AddressBook {
    /// The address of a live server. A wrong address is harmless: the server there must prove that it is
    /// `node`.
    fn find(&mut self, node: NodeId, identity: &Identity) -> Option<SocketAddr> {
        #[cfg(any(test, feature = "testing"))]
        if histories::mutants::is(histories::mutants::Mutant::AddressesNotFollowed) {
            return None;
        }
        self.refresh(identity);
        self.known.get(&node).copied()
    }

    fn refresh(&mut self, identity: &Identity) {
        let Some(members) = &mut self.members else { return };
        if members.has_changed().unwrap_or(false) {
            let members = members.borrow_and_update();
            let servers = members.servers().filter_map(ServerMember::of);
            let ours = servers.filter(|server| {
                // A leaving server still helps to commit its own removal.
                matches!(server.status, MemberStatus::Alive | MemberStatus::Leaving | MemberStatus::Left)
                    && server.cluster.as_ref().is_none_or(|cluster| identity.is_of(cluster))
            });
            let mut ours: Vec<ServerMember> = ours.collect();
            // A renamed server is listed twice until gossip forgets its old name. The alive entry takes
            // precedence.
            ours.sort_by_key(|server| server.status == MemberStatus::Alive);
            self.known = ours.iter().map(|server| (server.id, server.address)).collect();
        }
    }
}

impl Channels {
    pub(super) fn new(identity: Arc<Identity>, spawner: Spawner) -> Arc<Self> {
        Arc::new(Self {
            identity,
            spawner,
            known: Mutex::default(),
            opened: Mutex::default(),
            book: Mutex::default(),
            urgent: Arc::default(),
        })
    }

    /// Flushes the delayed commit notices, because a read on a follower is waiting for them.
    pub(super) fn send_commits_now(&self) {
        self.urgent.notify_waiters();
    }

    /// Takes the addresses of servers from `members` from now on. Requests that wait for a server at its old address
    /// then fail at once.
    pub(super) fn follow(self: &Arc<Self>, mut members: watch::Receiver<MemberList>) {
        members.mark_changed();
        self.book.lock().members = Some(members.clone());
        let this = Arc::clone(self);
        self.spawner.start_short("addresses of servers", async move {
            while members.changed().await.is_ok() {
                this.abandon_old_addresses();
            }
        });
    }

    fn abandon_old_addresses(&self) {
        self.opened.lock().retain(|(node, channel)| {
            let Some(channel) = channel.upgrade() else { return false };
            let address = self.book.lock().find(*node, &self.identity);
            let moved = address.is_some_and(|address| address != channel.address());
            if moved {
                tracing::debug!(
                    from = %channel.address(),
                    to = address.map(tracing::field::display),
                    "a server's address has changed"
                );
                channel.abandon();
            }
            !moved
        });
    }

    /// The shared channel to a server; replaced when the address of the server has changed.
    pub(super) fn to(&self, node: NodeId, peer: &Peer) -> Arc<Channel> {
        let address = self.address_of(node, peer);
        let mut known = self.known.lock();
        let channel = known.entry(node).or_insert_with(|| self.open(node, address));
        if is_stale(channel, address) {
            channel.abandon();
            *channel = self.open(node, address);
        }
        Arc::clone(channel)
    }

    /// Whether gossip knows a live server at `address`.
    pub(super) fn knows_server_at(&self, address: IpAddr) -> bool {
        let mut book = self.book.lock();
        book.refresh(&self.identity);
        book.known.values().any(|known| known.ip() == address)
    }

    fn address_of(&self, node: NodeId, peer: &Peer) -> SocketAddr {
        self.book.lock().find(node, &self.identity).unwrap_or(peer.address)
    }

    fn open(&self, node: NodeId, address: SocketAddr) -> Arc<Channel> {
        let identity = Arc::clone(&self.identity);
        let channel = Arc::new(Channel::new(address, Some(node), identity, self.spawner.clone()));
        let mut opened = self.opened.lock();
        opened.retain(|(_, channel)| channel.strong_count() > 0);
        opened.push((node, Arc::downgrade(&channel)));
        channel
    }
}

/// Whether a channel must be replaced: the server has moved, or is back at an address where its channel was abandoned.
fn is_stale(channel: &Channel, address: SocketAddr) -> bool {
    channel.address() != address || channel.is_abandoned()
}

/// Creates a [`Network`] for each peer of openraft.
pub(super) struct Networks(pub(super) Arc<Channels>);

impl RaftNetworkFactory<TypeConfig> for Networks {
    type Network = Network;

    async fn new_client(&mut self, target: NodeId, node: &Peer) -> Network {
        self.network(target, node, None)
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, node: &Peer) -> Network {
        self.network(target, node, Some(self.0.open(target, self.0.address_of(target, node))))
    }

    async fn new_snapshot_client(&mut self, target: NodeId, node: &Peer) -> Network {
        self.network(target, node, Some(self.0.open(target, self.0.address_of(target, node))))
    }
}

impl Networks {
    fn network(&self, target: NodeId, peer: &Peer, own: Option<Arc<Channel>>) -> Network {
        Network { channels: Arc::clone(&self.0), target, peer: peer.clone(), own }
    }
}

/// Raft's client for one other server.
pub(super) struct Network {
    channels: Arc<Channels>,
    target: NodeId,
    peer: Peer,
    /// A channel that is not shared.
    own: Option<Arc<Channel>>,
}

/// A piece of a snapshot on the wire.
#[derive(Serialize, Deserialize)]
pub(super) struct SnapshotPiece {
    pub(super) vote: Vote,
    pub(super) meta: SnapshotMeta,
    /// Offset of the piece in the snapshot.
    pub(super) offset: u64,
    /// Length of the whole snapshot.
    pub(super) total: u64,
    pub(super) bytes: Bytes,
}

/// The response to a piece: `None` until the last one.
pub(super) type SnapshotReply = Option<SnapshotResponse<TypeConfig>>;

type AppendResults<'s> = BoxStream<'s, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>;

impl Network {
    /// The channel to the current address of the server.
    fn channel(&mut self) -> Arc<Channel> {
        let Some(own) = &mut self.own else { return self.channels.to(self.target, &self.peer) };
        let address = self.channels.address_of(self.target, &self.peer);
        if is_stale(own, address) {
            own.abandon();
            *own = self.channels.open(self.target, address);
        }
        Arc::clone(own)
    }

    async fn send_request<Q: Serialize, A: DeserializeOwned>(
        &mut self,
        method: Method,
        query: &Q,
        wait: Duration,
    ) -> Result<A, RPCError<TypeConfig>> {
        let unreachable = |error: &RpcError| RPCError::Unreachable(Unreachable::from_string(error));
        let body = encode(query).map_err(|error| RPCError::Network(NetworkError::new(&error)))?;
        let channel = self.channel();
        match channel.call(method, body, wait).await {
            Ok(response) => decode(&response).map_err(|error| RPCError::Network(NetworkError::new(&error))),
            Err(error) => {
                if matches!(error, RpcError::Timeout(_)) {
                    channel.reset().await;
                }
                if matches!(error, RpcError::Refused(_)) {
                    tracing::warn!(address = %channel.address(), %error, "another server rejected this server's Raft connection");
                }
                Err(unreachable(&error))
            }
        }
    }
}

impl RaftNetworkV2<TypeConfig> for Network {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let sent = Sent { previous: rpc.prev_log_id, last: rpc.last_log_id() };
        let answer: AppendAnswer = self.send_request(Method::RaftAppend, &rpc, APPEND_WAIT).await?;
        let impossible =
            || NetworkError::from_string("the follower reports a conflict at the start of the log");
        answer.into_result(sent).ok_or_else(|| RPCError::Network(impossible()))
    }

    fn stream_append<S>(
        &mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'_, Result<AppendResults<'_>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        let input = commit_notices::merged(input, Arc::clone(&self.channels.urgent));
        stream_append_sequential(self, input, option)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.send_request(Method::RaftVote, &VoteQuestion::from(rpc), option.soft_ttl()).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.send_request(Method::RaftPreVote, &VoteQuestion::from(rpc), option.soft_ttl()).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: openraft::type_config::alias::SnapshotOf<TypeConfig, Bytes>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let sending = async {
            let total = snapshot.snapshot.len();
            let mut offset = 0;
            loop {
                let end = total.min(offset + SNAPSHOT_PIECE_BYTES);
                let piece = SnapshotPiece {
                    vote,
                    meta: snapshot.meta.clone(),
                    offset: offset as u64,
                    total: total as u64,
                    bytes: snapshot.snapshot.slice(offset..end),
                };
                let response: SnapshotReply =
                    self.send_request(Method::RaftSnapshot, &piece, SNAPSHOT_PIECE_WAIT).await?;
                if let Some(response) = response {
                    return Ok(response);
                }
                if end == total {
                    let text = "the response to the last snapshot piece has no result";
                    return Err(StreamingError::Network(NetworkError::from_string(text)));
                }
                offset = end;
            }
        };
        tokio::select! {
            biased;
            sent = sending => sent,
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.send_request(Method::RaftTransfer, &request, option.soft_ttl()).await
    }

    fn backoff(&self) -> Option<Backoff> {
        let last = BACKOFF[BACKOFF.len() - 1];
        Some(Backoff::new(BACKOFF.into_iter().chain(std::iter::repeat(last))))
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::time::Duration;

    use corediscover_gossip::{Member, MemberList, MemberStatus};
    use corediscover_host::tasks::Tasks;
    use tokio::sync::watch;

    use super::Channels;
    use crate::consensus::types::Peer;
    use crate::rpc::Identity;

    /// The gossip member for the server with Raft id 2.
    fn server(name: &str, address: SocketAddr, status: MemberStatus) -> Member {
        let tags = [("role", "consul"), ("rid", "2"), ("port", "8300"), ("id", "i"), ("dc", "dc1")];
        Member {
            name: name.to_owned(),
            address: address.ip(),
            port: 8301,
            tags: tags.map(|(tag, value)| (tag.to_owned(), value.to_owned())).into(),
            status,
            incarnation: 0,
        }
    }

    fn seen_at(address: SocketAddr) -> MemberList {
        [server("two", address, MemberStatus::Alive)].into_iter().collect()
    }

    #[tokio::test]
    async fn renamed_server_is_found_at_its_new_address() {
        let [old, new] = ["127.0.0.1:8300", "127.0.0.2:8300"].map(|text| text.parse::<SocketAddr>().unwrap());
        let tasks = Tasks::default();
        let seen = [server("new", new, MemberStatus::Alive), server("old", old, MemberStatus::Left)];
        let (_gossip, members) = watch::channel(seen.into_iter().collect());
        let channels = Channels::new(Identity::new(1, "one", None), tasks.spawner());
        channels.follow(members);
        let peer = Peer { name: "old".to_owned(), address: old, incarnation: "i".to_owned() };
        assert_eq!(channels.to(2, &peer).address(), new);
    }

    #[tokio::test]
    async fn server_that_moves_away_and_back_gets_a_working_channel() {
        let [here, there] =
            ["127.0.0.1:8300", "127.0.0.2:8300"].map(|text| text.parse::<SocketAddr>().unwrap());
        let tasks = Tasks::default();
        let (gossip, members) = watch::channel(seen_at(here));
        let channels = Channels::new(Identity::new(1, "one", None), tasks.spawner());
        channels.follow(members);
        let peer = Peer { name: "two".to_owned(), address: here, incarnation: "i".to_owned() };
        let before = channels.to(2, &peer);
        gossip.send_replace(seen_at(there));
        tokio::time::timeout(Duration::from_mins(1), async {
            while !before.is_abandoned() {
                tokio::task::yield_now().await;
            }
        })
        .await
        .expect("the channel to the old address is abandoned");
        gossip.send_replace(seen_at(here));
        let again = channels.to(2, &peer);
        assert_eq!((again.address(), again.is_abandoned()), (here, false));
    }
}
