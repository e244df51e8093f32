//! Tests replication between servers and clients: clients receive the discovery data, and their requests
//! reach the leader.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use corediscover_agent_core::handle::{Consensus, ReadMode, Replica, ServerRead};
use corediscover_base::names::ClusterId;
use corediscover_catalog::state::{
    Command, Condition, KvQuery, KvRows, KvWrite, NodeRegistration, Registration, Reply, ServerQuery,
};
use corediscover_election::Incarnation;
use corediscover_host::disk::HostDisk;
use corediscover_host::platform::HostPlatform;
use corediscover_host::tasks::Tasks;
use corediscover_raft::consensus::{Peer, Server, Settings};
use corediscover_raft::replica::{self, Client};
use corediscover_raft::rpc::{Identity, Listener, Router};
use tokio::sync::watch;
use uuid::Uuid;

use crate::support::{TIMEOUT, loopback};

struct Member {
    tasks: Tasks,
    server: Server,
    id: u64,
    peer: Peer,
}

async fn server(name: &str) -> Member {
    let incarnation = Incarnation::from_random(Uuid::new_v4().as_u128());
    let id = incarnation.node_id();
    let tasks = Tasks::default();
    let identity = Identity::new(id, name, None);
    let router = Arc::new(Router::default());
    let listener =
        Listener::bind((loopback(), 0).into(), Arc::clone(&identity), Arc::clone(&router)).await.unwrap();
    let address = listener.address().unwrap();
    tasks.start("rpc", listener.run(tasks.spawner()));
    let peer = Peer { name: name.to_owned(), address, incarnation: incarnation.to_string() };
    let settings = Settings {
        disk: Arc::new(HostDisk),
        platform: Arc::new(HostPlatform),
        data: None,
        peer: peer.clone(),
    };
    let server = Server::open(settings, identity, Arc::default(), &router, tasks.spawner()).await.unwrap();
    Member { tasks, server, id, peer }
}

async fn servers() -> Vec<Member> {
    let mut members = Vec::new();
    for name in ["one", "two", "three"] {
        members.push(server(name).await);
    }
    let voters: BTreeMap<_, _> = members.iter().map(|member| (member.id, member.peer.clone())).collect();
    let cluster = ClusterId::from_random(Uuid::new_v4().as_u128());
    for member in &members {
        member.server.initialize(&cluster, voters.clone()).await.unwrap();
    }
    members
}

fn client(tasks: &Tasks, servers: &watch::Receiver<Vec<SocketAddr>>) -> (Client, Arc<Replica>) {
    let replica = Arc::new(Replica::default());
    let identity = Identity::new(7, "client", None);
    let settings =
        replica::Settings { disk: Arc::new(HostDisk), platform: Arc::new(HostPlatform), data: None };
    let client =
        Client::open(settings, identity, Arc::clone(&replica), servers.clone(), tasks.spawner()).unwrap();
    (client, replica)
}

fn node(name: &str) -> Command {
    let node = NodeRegistration {
        node: name.to_owned(),
        address: "10.0.0.1".to_owned(),
        ..NodeRegistration::default()
    };
    Command::Register(Box::new(Registration { node, ..Registration::default() }))
}

fn names(replica: &Replica) -> Vec<String> {
    replica.load().nodes().map(|row| row.node.node.clone()).collect()
}

async fn until(what: &str, mut look: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !look() {
        assert!(Instant::now() < deadline, "not within {TIMEOUT:?}: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Registers a node. Retries on failure, which can happen when the leader changes.
async fn register(consensus: &impl Consensus, name: String) {
    let deadline = Instant::now() + TIMEOUT;
    while let Err(error) = consensus.propose(node(&name)).await {
        assert!(Instant::now() < deadline, "{name} was not registered within {TIMEOUT:?}: {error:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_writes_through_any_server_and_keeps_its_replica_without_servers() {
    let mut members = servers().await;
    let tasks = Tasks::default();
    let addresses = members.iter().map(|member| member.peer.address).collect();
    let (_known, known) = watch::channel(addresses);
    let (client, replica) = client(&tasks, &known);

    assert_eq!(client.propose(node("a")).await.unwrap(), Reply::Done);
    client.barrier(ReadMode::Default).await.unwrap();
    assert_eq!(names(&replica), ["a"], "a client reads its own writes");
    members[1].server.propose(node("b")).await.unwrap();
    client.barrier(ReadMode::Consistent).await.unwrap();
    assert_eq!(names(&replica), ["a", "b"], "a client reads the writes of other agents");

    let write = KvWrite {
        key: "k".to_owned(),
        value: Bytes::from("v"),
        flags: 0,
        condition: Condition::ModifyIndex(0),
    };
    assert_eq!(client.propose(Command::KvWrite(write.clone())).await.unwrap(), Reply::Bool(true));
    assert_eq!(client.propose(Command::KvWrite(write)).await.unwrap(), Reply::Bool(false));
    let query = KvQuery::Get { key: "k".to_owned() };
    let read = ServerRead::new(ServerQuery::Keys(query.clone()), ReadMode::Default);
    let (response, freshness) = client.read(read).await.unwrap();
    assert!(
        matches!(&response.rows.clone().into_keys(), KvRows::Entries(entries) if entries[0].value == "v"),
        "{response:?}"
    );
    assert!(freshness.known_leader);
    assert!(replica.load().kv_query(&query).rows.is_empty(), "KV entries must not be replicated to clients");
    assert_eq!(client.status().await.peers.len(), 3);

    // Stop the server that the client follows.
    let followed = client.followed().unwrap();
    let position = members.iter().position(|member| member.peer.address == followed).unwrap();
    members.remove(position).tasks.run_until(async {}).await.unwrap();
    until("the client follows another server", || client.followed().is_some_and(|now| now != followed)).await;
    register(&client, "c".to_owned()).await;
    client.barrier(ReadMode::Default).await.unwrap();
    assert_eq!(names(&replica), ["a", "b", "c"]);

    for member in members {
        member.tasks.run_until(async {}).await.unwrap();
    }
    until("no server is left", || client.followed().is_none()).await;
    assert_eq!(names(&replica), ["a", "b", "c"], "the replica must keep its data without servers");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_starts_later_gets_all_data() {
    let members = servers().await;
    let many = 3000;
    let writes = (0..many).map(|number| register(&members[number % 3].server, format!("n{number}")));
    futures_util::future::join_all(writes).await;
    let tasks = Tasks::default();
    let (_known, known) = watch::channel(vec![members[0].peer.address]);
    let (client, replica) = client(&tasks, &known);
    client.barrier(ReadMode::Default).await.unwrap();
    assert_eq!(names(&replica).len(), many);
}
