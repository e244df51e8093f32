//! Tests of a client against a fake server: the stream, its interruptions, and the requests sent to the server.
//!
//! A client and a real server are tested together in `tests/it`, because the agent's components do not depend
//! on each other.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use corediscover_agent_core::codec::{RemoteError, decode, encode};
use corediscover_agent_core::handle::{
    Blocking, Consensus as _, Freshness, Order, OrderReply, ProposeError, ReadMode, Replica, ServerRead,
};
use corediscover_agent_core::testing::poll;
use corediscover_base::names::ClusterId;
use corediscover_catalog::state::{
    Catalog, CatalogError, Command, Condition, Depth, KvQuery, KvRows, KvWrite, NodeRegistration,
    Registration, Reply, ServerQuery,
};
use corediscover_host::tasks::Tasks;
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use super::{Client, Settings};
use crate::rpc::messages::{
    FollowEvent, FollowQuestion, OrderAnswer, ProposeAnswer, ReadIndex, ReadIndexAnswer, ServerReadAnswer,
};
use crate::rpc::{Answer, FRAME_BYTES_MAX, Handler, Hello, Identity, Listener, Method, Request, Router};

const WAIT: Duration = Duration::from_mins(1);
/// The wait time of a blocking read. The fake server responds at once to a read with a shorter one.
const BLOCKING_WAIT: Duration = Duration::from_mins(5);
const FRESH: Freshness = Freshness { known_leader: true, last_contact: Duration::ZERO };

fn cluster() -> ClusterId {
    ClusterId::from_random(3)
}

fn node(name: &str) -> Command {
    let node = NodeRegistration {
        node: name.to_owned(),
        address: "10.0.0.1".to_owned(),
        ..NodeRegistration::default()
    };
    Command::Register(Box::new(Registration { node, ..Registration::default() }))
}

#[derive(Default)]
struct State {
    catalog: Catalog,
    questions: Vec<Option<u64>>,
    proposed: usize,
    /// Number of reads of server-only data.
    read: usize,
    /// The wait time of the latest blocking read.
    last_wait: Option<Duration>,
    /// Number of operator commands. The first one never gets a response.
    ordered: usize,
    followers: Vec<mpsc::Sender<Bytes>>,
}

/// A fake server. `reply` is its response to writes.
#[derive(Clone)]
struct FakeServer {
    state: Arc<Mutex<State>>,
    reply: Arc<Mutex<Result<ProposeAnswer, RemoteError>>>,
}

impl FakeServer {
    fn new() -> Self {
        let mut catalog = Catalog::default();
        catalog.apply(1, &Command::ClusterBorn { cluster_id: cluster() });
        catalog.apply(5, &node("first"));
        let state = Arc::new(Mutex::new(State { catalog, ..State::default() }));
        Self { state, reply: Arc::new(Mutex::new(Ok(Ok((9, Reply::Done))))) }
    }

    async fn send_event(&self, event: &FollowEvent) {
        let followers = self.state.lock().followers.clone();
        for follower in followers {
            let _gone = follower.send(encode(event).unwrap()).await.is_err();
        }
    }

    async fn start(&self, tasks: &Tasks, own: ClusterId) -> SocketAddr {
        let router = Arc::new(Router::default());
        router.set_consensus(self.clone());
        let identity = Identity::new(1, "server", Some(own));
        let listener = Listener::bind("127.83.0.1:0".parse().unwrap(), identity, router).await.unwrap();
        let address = listener.address().unwrap();
        tasks.start("rpc", listener.run(tasks.spawner()));
        address
    }
}

#[async_trait]
impl Handler for FakeServer {
    async fn call(&self, _peer: &Hello, request: Request) -> Answer {
        match request.method {
            Method::Follow => {
                let message: FollowQuestion = decode(&request.body).unwrap();
                let (events, stream) = mpsc::channel(16);
                let mut state = self.state.lock();
                state.questions.push(message.have);
                if message.have.is_none() {
                    let bytes = Bytes::from(state.catalog.to_bytes(Depth::Discovery).unwrap());
                    let total = bytes.len() as u64;
                    for piece in [bytes.slice(..20), bytes.slice(20..)] {
                        events.try_send(encode(&FollowEvent::Snapshot { total, piece }).unwrap()).unwrap();
                    }
                }
                let alive = FollowEvent::Alive { index: state.catalog.index(), freshness: FRESH };
                events.try_send(encode(&alive).unwrap()).unwrap();
                state.followers.push(events);
                Answer::Many(stream)
            }
            Method::Propose => {
                self.state.lock().proposed += 1;
                let reply = self.reply.lock().clone();
                Answer::One(reply.and_then(|reply| encode(&reply)))
            }
            Method::ReadIndex => {
                let index = self.state.lock().catalog.index();
                let response: ReadIndexAnswer = Ok(ReadIndex { index: index + 100, discovery: index });
                Answer::One(encode(&response))
            }
            Method::Read => {
                let read: ServerRead = decode(&request.body).unwrap();
                self.state.lock().read += 1;
                if matches!(&read.query, ServerQuery::Keys(KvQuery::List { prefix }) if prefix == "oversized")
                {
                    // The pages are never touched, so they take no memory.
                    return Answer::One(Ok(vec![0; (1 << 30) + 1].into()));
                }
                if let Some(blocking) = read.blocking {
                    self.state.lock().last_wait = Some(blocking.wait);
                    if blocking.wait >= BLOCKING_WAIT {
                        // Nothing changes meanwhile.
                        tokio::time::sleep(blocking.wait).await;
                    }
                }
                let response: ServerReadAnswer =
                    Ok((self.state.lock().catalog.server_query(&read.query), FRESH));
                Answer::One(encode(&response))
            }
            Method::Order => {
                let ordered = {
                    let mut state = self.state.lock();
                    state.ordered += 1;
                    state.ordered
                };
                if ordered == 1 {
                    std::future::pending::<()>().await;
                }
                let response: OrderAnswer = Ok(OrderReply::Done);
                Answer::One(encode(&response))
            }
            _ => Answer::One(Err(RemoteError::Unavailable("not implemented".to_owned()))),
        }
    }
}

async fn until(what: &str, probe: impl FnMut() -> bool) {
    poll(WAIT, what, probe).await;
}

fn open(
    tasks: &Tasks,
    data: Option<&std::path::Path>,
    own: Option<ClusterId>,
    servers: Vec<SocketAddr>,
) -> (Client, Arc<Replica>, watch::Sender<Vec<SocketAddr>>) {
    let replica = Arc::new(Replica::default());
    let (sender, receiver) = watch::channel(servers);
    let settings = Settings {
        disk: Arc::new(corediscover_host::disk::HostDisk),
        platform: Arc::new(corediscover_host::platform::HostPlatform),
        data: data.map(ToOwned::to_owned),
    };
    let identity = Identity::new(8, "client", own);
    let client = Client::open(settings, identity, Arc::clone(&replica), receiver, tasks.spawner()).unwrap();
    (client, replica, sender)
}

fn names(replica: &Replica) -> Vec<String> {
    replica.load().nodes().map(|row| row.node.node.clone()).collect()
}

#[tokio::test]
async fn client_applies_the_snapshot_then_commands_and_resumes_after_reconnecting() {
    let (tasks, stage) = (Tasks::default(), FakeServer::new());
    let first = Tasks::default();
    let address = stage.start(&first, cluster()).await;
    let (client, replica, servers) = open(&tasks, None, None, vec![]);
    assert!(!client.freshness().known_leader);
    servers.send_replace(vec![address]);
    until("the snapshot", || names(&replica) == ["first"]).await;
    until("a keep-alive", || client.freshness().known_leader).await;
    let commands = vec![(4, encode(&node("old")).unwrap()), (7, encode(&node("second")).unwrap())];
    stage.state.lock().catalog.apply(7, &node("second"));
    stage.send_event(&FollowEvent::Commands(commands)).await;
    // The barrier waits until the stream has delivered all discovery changes.
    until("a server to ask", || client.followed().is_some()).await;
    client.barrier(ReadMode::Default).await.unwrap();
    assert_eq!(names(&replica), ["first", "second"], "old commands are not applied again");
    stage.send_event(&FollowEvent::Alive { index: 50, freshness: FRESH }).await;
    until("the index of a keep-alive", || replica.load().index() == 50).await;

    first.run_until(async {}).await.unwrap();
    until("the client notices that the server is gone", || client.followed().is_none()).await;
    assert_eq!(names(&replica), ["first", "second"], "the replica serves reads without servers");
    let address = stage.start(&tasks, cluster()).await;
    servers.send_replace(vec![address]);
    until("another server", || client.followed() == Some(address)).await;
    assert_eq!(stage.state.lock().questions, [None, Some(50)]);
}

#[tokio::test]
async fn status_does_not_wait_when_no_server_is_reachable() {
    let (tasks, server) = (Tasks::default(), Tasks::default());
    let (client, _replica, servers) = open(&tasks, None, None, vec![]);
    assert_eq!(client.status().now_or_never().unwrap().leader_address, None);
    servers.send_replace(vec![FakeServer::new().start(&server, cluster()).await]);
    assert!(client.status().now_or_never().is_none(), "it waits for a server that was not tried yet");
    until("a server", || client.followed().is_some()).await;
    server.run_until(async {}).await.unwrap();
    until("the client notices that the server is gone", || client.followed().is_none()).await;
    assert_eq!(client.status().now_or_never().unwrap().leader_address, None);
}

#[tokio::test]
async fn restarted_client_serves_its_saved_replica_and_never_mixes_clusters() {
    let data = tempfile::tempdir().unwrap();
    let (tasks, stage) = (Tasks::default(), FakeServer::new());
    let address = stage.start(&tasks, cluster()).await;
    let first = Tasks::default();
    let (_client, replica, _servers) = open(&first, Some(data.path()), None, vec![address]);
    until("the snapshot", || names(&replica) == ["first"]).await;
    first.run_until(async {}).await.unwrap();

    let second = Tasks::default();
    let (client, replica, _servers) = open(&second, Some(data.path()), None, vec![]);
    assert_eq!(names(&replica), ["first"]);
    assert!(client.barrier(ReadMode::Stale).await.is_ok());
    second.run_until(async {}).await.unwrap();

    // The same data directory, but the machine was put into another cluster.
    let other = ClusterId::from_random(99);
    let mut catalog = Catalog::default();
    catalog.apply(1, &Command::ClusterBorn { cluster_id: other.clone() });
    let strange = FakeServer::new();
    strange.state.lock().catalog = catalog;
    let elsewhere = strange.start(&tasks, other.clone()).await;
    let (_client, replica, _servers) = open(&tasks, Some(data.path()), Some(other), vec![address, elsewhere]);
    std::assert_matches!(names(&replica)[..], []);
    until("the snapshot of the other cluster", || replica.load().cluster().is_some()).await;
    std::assert_matches!(names(&replica)[..], []);
    assert_eq!(strange.state.lock().questions, [None]);
}

#[tokio::test]
async fn write_is_retried_only_if_it_definitely_was_not_applied() {
    let (tasks, stage) = (Tasks::default(), FakeServer::new());
    let address = stage.start(&tasks, cluster()).await;
    let (client, _replica, _servers) = open(&tasks, None, None, vec![address]);
    assert_eq!(client.propose(node("x")).await.unwrap(), Reply::Done);
    *stage.reply.lock() = Ok(Err(ProposeError::Rejected(CatalogError::MissingNode)));
    assert_eq!(client.propose(node("x")).await, Err(ProposeError::Rejected(CatalogError::MissingNode)));
    *stage.reply.lock() = Err(RemoteError::Failed("broke in the middle".to_owned()));
    let response = client.propose(node("x")).await;
    assert!(matches!(response, Err(ProposeError::Uncertain(_))), "{response:?}");
    assert_eq!(stage.state.lock().proposed, 3);
    *stage.reply.lock() = Err(RemoteError::Busy);
    let (response, ()) = tokio::join!(client.propose(node("x")), async {
        until("a second try", || stage.state.lock().proposed > 4).await;
        *stage.reply.lock() = Ok(Ok((9, Reply::Done)));
    });
    assert_eq!(response, Ok(Reply::Done));
}

#[tokio::test]
async fn concurrent_kv_reads_share_requests_and_get_their_own_results() {
    const READERS: usize = 200;
    let (tasks, stage) = (Tasks::default(), FakeServer::new());
    // The first values are too long for one response.
    let value = |number: usize| Bytes::from(vec![b'v'; if number < 4 { 3 << 20 } else { number }]);
    for (index, number) in (10..).zip(0..READERS) {
        let key = format!("k{number}");
        let write = KvWrite { key, value: value(number), flags: 0, condition: Condition::None };
        stage.state.lock().catalog.apply(index, &Command::KvWrite(write));
    }
    let address = stage.start(&tasks, cluster()).await;
    let (client, _replica, _servers) = open(&tasks, None, None, vec![address]);
    let reads = (0..READERS).map(async |number| {
        let query = ServerQuery::Keys(KvQuery::Get { key: format!("k{number}") });
        let mode = if number % 3 == 0 { ReadMode::Default } else { ReadMode::Stale };
        let (response, _) = client.read(ServerRead::new(query, mode)).await.unwrap();
        let KvRows::Entries(entries) = response.rows.into_keys() else { panic!("k{number} is not an entry") };
        assert!(entries[0].value == value(number), "k{number}");
    });
    join_all(reads).await;
    let requests = stage.state.lock().read;
    assert!(requests < READERS / 4, "{requests} requests");
}

#[tokio::test]
async fn kv_list_may_exceed_a_frame_but_not_the_response_limit() {
    let (tasks, stage) = (Tasks::default(), FakeServer::new());
    let value = vec![b'v'; FRAME_BYTES_MAX].into();
    let write = KvWrite { key: "long".to_owned(), value, flags: 0, condition: Condition::None };
    stage.state.lock().catalog.apply(10, &Command::KvWrite(write));
    let address = stage.start(&tasks, cluster()).await;
    let (client, _replica, _servers) = open(&tasks, None, None, vec![address]);
    let query = ServerQuery::Keys(KvQuery::List { prefix: String::new() });
    let expected = stage.state.lock().catalog.server_query(&query);
    let (found, _) = client.read(ServerRead::new(query, ReadMode::Default)).await.unwrap();
    assert!(found == expected, "the value arrives intact");
    let query = ServerQuery::Keys(KvQuery::List { prefix: "oversized".to_owned() });
    let error = client.read(ServerRead::new(query, ReadMode::Default)).await.unwrap_err();
    assert!(error.to_string().ends_with(" bytes is too long"), "{error}");
    // On a slow machine the replica stream times out, and the client sends its pending read again after it reconnects.
    let state = stage.state.lock();
    let reconnections = state.questions.len() - 1;
    assert!(state.read <= 2 + reconnections, "two reads took {} requests", state.read);
}

#[tokio::test]
async fn kv_reads_in_quick_succession_share_requests() {
    const READERS: usize = 50;
    let (tasks, stage) = (Tasks::default(), FakeServer::new());
    let address = stage.start(&tasks, cluster()).await;
    let (client, _replica, _servers) = open(&tasks, None, None, vec![address]);
    until("a server to ask", || client.followed().is_some()).await;
    let read = async || {
        let query = ServerQuery::Keys(KvQuery::Get { key: "none".to_owned() });
        client.read(ServerRead::new(query, ReadMode::Stale)).await.unwrap();
    };
    // The first request opens the connection.
    read().await;
    let before = stage.state.lock().read;
    let reads = (0..READERS).map(async |turns| {
        for _ in 0..turns {
            tokio::task::yield_now().await;
        }
        read().await;
    });
    join_all(reads).await;
    let requests = stage.state.lock().read - before;
    assert!(requests < READERS / 5, "{requests} requests");
}

#[tokio::test]
async fn blocking_read_continues_on_the_next_server_with_its_remaining_wait() {
    let (tasks, stage) = (Tasks::default(), FakeServer::new());
    let address = stage.start(&tasks, cluster()).await;
    let (client, _replica, _servers) = open(&tasks, None, None, vec![address]);
    let query = ServerQuery::Keys(KvQuery::Get { key: "none".to_owned() });
    let blocking = Some(Blocking { index: 9, wait: BLOCKING_WAIT });
    let silence = Duration::from_secs(8);
    let read = client.read(ServerRead { query, mode: ReadMode::Default, blocking });
    let losing = async {
        until("the read waits at the server", || stage.state.lock().read >= 1).await;
        // The server sends no keep-alive during this time.
        tokio::time::pause();
        tokio::time::advance(silence).await;
        tokio::time::resume();
    };
    let both = async { tokio::join!(read, losing) };
    let (response, ()) =
        tokio::time::timeout(silence + WAIT, both).await.expect("the wait time is shortened");
    assert!(response.unwrap().0.rows.into_keys().is_empty());
    let rest = stage.state.lock().last_wait.unwrap();
    assert!(rest + silence <= BLOCKING_WAIT && rest + silence + WAIT >= BLOCKING_WAIT, "{rest:?}");
}

#[tokio::test]
async fn session_renewal_is_retried_on_the_next_server_if_the_first_dies() {
    let (first, tasks, stage) = (Tasks::default(), Tasks::default(), FakeServer::new());
    let dying = stage.start(&first, cluster()).await;
    let next = stage.start(&tasks, cluster()).await;
    let (client, _replica, servers) = open(&tasks, None, None, vec![dying]);
    let renewing = client.order(Order::Renew("a session".to_owned()));
    let death = async {
        until("the request is there", || stage.state.lock().ordered == 1).await;
        servers.send_replace(vec![next]);
        first.run_until(async {}).await.unwrap();
    };
    let (renewed, ()) = tokio::join!(renewing, death);
    assert_eq!(renewed, Ok(OrderReply::Done));
}

#[tokio::test]
async fn client_switches_away_from_a_server_without_a_leader() {
    let (tasks, lost, led) = (Tasks::default(), FakeServer::new(), FakeServer::new());
    let servers = [lost.start(&tasks, cluster()).await, led.start(&tasks, cluster()).await];
    let (client, replica, _servers) = open(&tasks, None, None, servers.to_vec());
    until("the first server", || client.followed() == Some(servers[0])).await;
    let freshness = Freshness { known_leader: false, last_contact: Duration::ZERO };
    for index in 100..130 {
        lost.send_event(&FollowEvent::Alive { index, freshness }).await;
        until("the event", || replica.load().index() == index).await;
        if client.followed() != Some(servers[0]) {
            break;
        }
        tokio::time::pause();
        // Much less than the stream's idle timeout.
        tokio::time::advance(Duration::from_millis(500)).await;
        tokio::time::resume();
    }
    assert_ne!(client.followed(), Some(servers[0]), "the client still follows the server without a leader");
    until("the other server", || client.followed() == Some(servers[1])).await;
    assert!(client.freshness().known_leader);
}

#[tokio::test]
async fn kv_writes_alone_do_not_cause_the_replica_to_be_saved() {
    let data = tempfile::tempdir().unwrap();
    let (tasks, stage) = (Tasks::default(), FakeServer::new());
    let address = stage.start(&tasks, cluster()).await;
    let mut saved = Vec::new();
    for index in [50, 60] {
        let process = Tasks::default();
        let (client, replica, _servers) = open(&process, Some(data.path()), None, vec![address]);
        until("a server", || client.followed().is_some()).await;
        stage.send_event(&FollowEvent::Alive { index, freshness: FRESH }).await;
        until("the index", || replica.load().index() == index).await;
        process.run_until(async {}).await.unwrap();
        saved.push(std::fs::read(data.path().join("replica/discovery.snapshot")).unwrap());
    }
    assert!(saved[0] == saved[1], "the replica file was rewritten");
}
