//! Tests with several servers in one process, using real loopback sockets and real logs on disk.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use corediscover_agent_core::codec::{RemoteError, decode, encode};
use corediscover_agent_core::handle::{
    AutopilotHandle, Blocking, Consensus as _, ConsensusState, Order, OrderError, OrderReply, ProposeError,
    ReadMode, Replica, ServerRead,
};
use corediscover_base::names::ClusterId;
use corediscover_catalog::state::{
    Command, Condition, KvQuery, KvRows, KvWrite, NodeRegistration, Registration, Reply, ServerQuery,
};
use corediscover_election::Incarnation;
use corediscover_host::tasks::Tasks;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::sync::watch;
use tokio::time::Instant;
use uuid::Uuid;

use super::write::Write;
use super::{NodeId, Peer, Server, Settings};
use crate::rpc::messages::{FollowEvent, FollowQuestion};
use crate::rpc::{Channel, Connection, Identity, Listener, Method, Router, RpcError};

const WAIT: Duration = Duration::from_mins(1);

/// Polls until `probe` returns `Some`.
async fn until<T>(what: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + WAIT;
    loop {
        if let Some(found) = probe() {
            return found;
        }
        assert!(Instant::now() < deadline, "not within {WAIT:?}: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

struct Running {
    tasks: Tasks,
    server: Server,
    replica: Arc<Replica>,
}

impl Running {
    async fn stop(self) {
        self.tasks.run_until(async {}).await.unwrap();
    }
}

struct Machine {
    id: NodeId,
    peer: Peer,
    data: PathBuf,
    running: Option<Running>,
}

impl Machine {
    fn server(&self) -> &Server {
        &self.running.as_ref().expect("running").server
    }

    fn replica(&self) -> &Arc<Replica> {
        &self.running.as_ref().expect("running").replica
    }

    async fn start(&mut self, cluster: Option<ClusterId>) {
        let tasks = Tasks::default();
        let identity = Identity::new(self.id, self.peer.name.clone(), cluster);
        let router = Arc::new(Router::default());
        let listener =
            Listener::bind(self.peer.address, Arc::clone(&identity), Arc::clone(&router)).await.unwrap();
        self.peer.address = listener.address().unwrap();
        tasks.start("rpc", listener.run(tasks.spawner()));
        let replica = Arc::new(Replica::default());
        let settings = Settings {
            disk: Arc::new(corediscover_host::disk::HostDisk),
            platform: Arc::new(corediscover_host::platform::HostPlatform),
            data: Some(self.data.clone()),
            peer: self.peer.clone(),
        };
        let server =
            Server::open(settings, identity, Arc::clone(&replica), &router, tasks.spawner()).await.unwrap();
        self.running = Some(Running { tasks, server, replica });
    }

    async fn stop(&mut self) {
        self.running.take().expect("running").stop().await;
    }
}

struct Machines {
    cluster: ClusterId,
    all: Vec<Machine>,
    _data: tempfile::TempDir,
}

impl Machines {
    /// Starts machines that do not belong to a cluster yet.
    async fn blank(host: u8, count: usize) -> Self {
        let data = tempfile::tempdir().unwrap();
        let mut machines = Vec::new();
        for number in 1..=count {
            let incarnation = Incarnation::from_random(Uuid::new_v4().as_u128());
            let address: SocketAddr = format!("127.82.{host}.{number}:0").parse().unwrap();
            let peer = Peer { name: format!("m{number}"), address, incarnation: incarnation.to_string() };
            let mut machine = Machine {
                id: incarnation.node_id(),
                peer,
                data: data.path().join(format!("m{number}")),
                running: None,
            };
            machine.start(None).await;
            machines.push(machine);
        }
        let cluster = ClusterId::from_random(Uuid::new_v4().as_u128());
        Self { cluster, all: machines, _data: data }
    }

    /// A cluster in which all machines are voters; each of them initialises it.
    async fn born(host: u8, count: usize) -> Self {
        let machines = Self::blank(host, count).await;
        let members = machines.members(count);
        for machine in &machines.all {
            machine.server().initialize(&machines.cluster, members.clone()).await.unwrap();
        }
        machines
    }

    fn members(&self, count: usize) -> BTreeMap<NodeId, Peer> {
        self.all.iter().take(count).map(|machine| (machine.id, machine.peer.clone())).collect()
    }

    async fn leader(&self) -> usize {
        until("a leader", || {
            self.all.iter().position(|machine| {
                let Some(running) = &machine.running else { return false };
                running.server.leader_changes().borrow().as_ref().is_some_and(|leader| leader.here)
            })
        })
        .await
    }
}

fn put(key: &str, value: &str) -> Command {
    Command::KvWrite(KvWrite {
        key: key.to_owned(),
        value: Bytes::copy_from_slice(value.as_bytes()),
        flags: 0,
        condition: Condition::None,
    })
}

async fn write(server: &Server, key: &str, value: &str) {
    assert_eq!(server.propose(put(key, value)).await.unwrap(), Reply::Bool(true));
}

fn value(replica: &Replica, key: &str) -> Option<Bytes> {
    let response = replica.load().kv_query(&KvQuery::Get { key: key.to_owned() });
    match response.rows {
        KvRows::Entries(entries) => entries.first().map(|entry| entry.value.clone()),
        KvRows::Keys(_) => None,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_through_any_server_are_readable_on_all() {
    let cluster = Machines::born(1, 3).await;
    for (number, machine) in cluster.all.iter().enumerate() {
        write(machine.server(), &format!("k{number}"), "v").await;
        for reader in &cluster.all {
            for mode in [ReadMode::Default, ReadMode::Consistent] {
                let freshness = reader.server().barrier(mode).await.unwrap();
                assert!(freshness.known_leader);
                assert_eq!(value(reader.replica(), &format!("k{number}")).unwrap(), "v");
            }
        }
    }
    let leader = cluster.leader().await;
    let status = cluster.all[(leader + 1) % 3].server().status().await;
    assert_eq!(status.leader_name, Some(cluster.all[leader].peer.name.clone()));
    assert_eq!(status.state, ConsensusState::Follower);
    assert_eq!(status.last_log_term, Some(status.term));
    assert_eq!(status.peers.iter().filter(|peer| peer.voter).count(), 3);
    assert_eq!(cluster.all[leader].server().status().await.state, ConsensusState::Leader);
    for machine in &cluster.all {
        until("the bootstrap entry is in the log", || {
            (machine.replica().load().cluster() == Some(&cluster.cluster)).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_leader_is_replaced_and_a_retried_write_succeeds() {
    let mut cluster = Machines::born(2, 3).await;
    write(cluster.all[0].server(), "before", "1").await;
    let leader = cluster.leader().await;
    cluster.all[leader].stop().await;
    let other = &cluster.all[(leader + 1) % 3];
    // The write may fail during the election, so this test repeats it, as a client would.
    until_written(other.server(), "after").await;
    cluster.all[leader].start(None).await;
    let back = &cluster.all[leader];
    back.server().barrier(ReadMode::Default).await.unwrap();
    assert_eq!(value(back.replica(), "after").unwrap(), "1");
    assert_eq!(value(back.replica(), "before").unwrap(), "1");
}

async fn until_written(server: &Server, key: &str) {
    let deadline = Instant::now() + WAIT;
    loop {
        match server.propose(put(key, "1")).await {
            Ok(_) => return,
            Err(ProposeError::Rejected(error)) => panic!("{error}"),
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
    }
}

/// Counts Raft's wake-ups during one second.
async fn wakes(server: &Server) -> usize {
    let mut metrics = server.state.raft.metrics();
    let mut count = 0;
    let counting = async {
        while metrics.changed().await.is_ok() {
            count += 1;
        }
    };
    let counted = tokio::time::timeout(Duration::from_secs(1), counting).await;
    assert!(counted.is_err(), "Raft has stopped");
    count
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_servers_wake_only_for_heartbeats_but_still_fail_over() {
    // A leader sends 8 heartbeats a second and gets 16 responses.
    const WAKES_MAX: usize = 34;
    let mut cluster = Machines::born(13, 3).await;
    write(cluster.all[0].server(), "before", "1").await;
    let deadline = Instant::now() + WAIT;
    loop {
        let counting = cluster.all.iter().map(|machine| wakes(machine.server()));
        let counts = futures_util::future::join_all(counting).await;
        if counts.iter().all(|count| *count <= WAKES_MAX) {
            break;
        }
        assert!(Instant::now() < deadline, "raft wakes up {counts:?} times a second");
    }
    let leader = cluster.leader().await;
    cluster.all[leader].stop().await;
    until_written(cluster.all[(leader + 1) % 3].server(), "after").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_server_sleeps_until_it_gets_a_request() {
    let cluster = Machines::born(14, 1).await;
    let server = cluster.all[0].server();
    write(server, "before", "1").await;
    let deadline = Instant::now() + WAIT;
    while wakes(server).await > 1 {
        assert!(Instant::now() < deadline, "Raft keeps waking up while idle");
    }
    write(server, "after", "1").await;
    server.barrier(ReadMode::Default).await.unwrap();
    assert_eq!(value(cluster.all[0].replica(), "after").unwrap(), "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_a_restart_of_all_servers() {
    let mut cluster = Machines::born(3, 3).await;
    for count in 0..50 {
        write(cluster.all[count % 3].server(), &format!("k{count}"), "v").await;
    }
    for machine in &mut cluster.all {
        machine.stop().await;
    }
    for machine in &mut cluster.all {
        machine.start(None).await;
    }
    for machine in &cluster.all {
        machine.server().barrier(ReadMode::Consistent).await.unwrap();
        for count in 0..50 {
            assert_eq!(value(machine.replica(), &format!("k{count}")).unwrap(), "v", "k{count}");
        }
        assert_eq!(machine.replica().load().cluster(), Some(&cluster.cluster));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quickly_restarted_leader_must_be_elected_again() {
    let mut cluster = Machines::born(11, 3).await;
    let leader = cluster.leader().await;
    let old = cluster.all[leader].server().state.status().term;
    write(cluster.all[leader].server(), "k", "1").await;
    // The restart takes less time than electing another server.
    cluster.all[leader].stop().await;
    cluster.all[leader].start(None).await;
    let again = cluster.all[leader].server();
    again.barrier(ReadMode::Default).await.unwrap();
    assert_eq!(value(cluster.all[leader].replica(), "k").unwrap(), "1");
    let term = again.state.status().term;
    assert!(term > old, "the term is still {term}: the commit index from before the restart is unknown");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_reports_the_last_log_term_to_expose_longer_stale_logs() {
    // More entries than elections could add to the other servers' logs.
    const TAIL: u64 = 60;
    let mut cluster = Machines::born(12, 3).await;
    // A leader without followers still appends, but acknowledges nothing. If it is deposed before that, try again.
    let (alone, longer) = loop {
        let leader = cluster.leader().await;
        let others = [(leader + 1) % 3, (leader + 2) % 3];
        write(cluster.all[leader].server(), "k", "v").await;
        for other in others {
            cluster.all[other].stop().await;
        }
        let state = cluster.all[leader].server().state.clone();
        let end = state.status().last_log_index + TAIL;
        let writes =
            (0..TAIL).map(|count| state.propose_here(Write::new(&put(&format!("k{count}"), "v")).unwrap()));
        let appended = tokio::select! {
            _ = futures_util::future::select_all(writes.map(Box::pin)) => false,
            () = until("a tail", || (state.status().last_log_index >= end).then_some(())) => true,
        };
        let status = state.status();
        if appended {
            cluster.all[leader].stop().await;
        }
        for other in others {
            cluster.all[other].start(None).await;
        }
        if appended {
            break (leader, status);
        }
    };
    let leader = cluster.leader().await;
    write(cluster.all[leader].server(), "k", "later").await;
    let later = cluster.all[leader].server().state.status();
    assert_ne!(leader, alone);
    assert!(later.last_log_index < longer.last_log_index);
    assert!(later.last_log_term > longer.last_log_term, "{later:?} {longer:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_voter_does_not_vote_until_the_leader_lease_expires() {
    let mut cluster = Machines::born(10, 3).await;
    let leader = cluster.leader().await;
    let (voter, rival) = ((leader + 1) % 3, (leader + 2) % 3);
    write(cluster.all[leader].server(), "k", "v").await;
    // Stop the leader too, so that the voter receives no heartbeats and can only wait.
    cluster.all[leader].stop().await;
    cluster.all[voter].stop().await;
    let before = Instant::now();
    cluster.all[voter].start(None).await;
    let identity = Identity::new(cluster.all[rival].id, "rival", Some(cluster.cluster.clone()));
    let tasks = Tasks::default();
    let channel =
        Channel::new(cluster.all[voter].peer.address, Some(cluster.all[voter].id), identity, tasks.spawner());
    let vote = super::types::Vote::new(1_000_000, cluster.all[rival].id);
    let wish = super::wire::VoteQuestion { vote, last_log_id: None, leadership_transfer: false };
    let request = encode(&wish).unwrap();
    let deadline = before + WAIT;
    loop {
        match channel.call(Method::RaftVote, request.clone(), WAIT).await {
            Ok(_) => break,
            Err(RpcError::Remote(RemoteError::Unavailable(text))) => {
                assert!(text.contains("just started"), "{text}");
            }
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
    }
    assert!(
        before.elapsed() >= super::timing::ELECTION_MAX,
        "the voter voted before the leader's lease expired"
    );
    until("the remaining servers elect a leader", || {
        let led = |machine: &Machine| machine.server().leader_changes().borrow().is_some();
        (led(&cluster.all[voter]) && led(&cluster.all[rival])).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lagging_server_gets_a_snapshot_and_a_new_server_becomes_a_voter() {
    let mut cluster = Machines::blank(4, 4).await;
    let members = cluster.members(3);
    for machine in &cluster.all[..3] {
        machine.server().initialize(&cluster.cluster, members.clone()).await.unwrap();
    }
    let leader = cluster.leader().await;
    let away = (leader + 1) % 3;
    cluster.all[away].stop().await;
    for count in 0..20 {
        write(cluster.all[leader].server(), &format!("k{count}"), &"x".repeat(200_000)).await;
    }
    let raft = cluster.all[leader].server().state.raft.clone();
    let applied = cluster.all[leader].server().status().await.applied_index;
    raft.trigger().snapshot().await.unwrap();
    let snapshot =
        || raft.metrics().borrow_watched().snapshot.filter(|snapshot| snapshot.index >= applied).map(|_| ());
    until("a snapshot", snapshot).await;
    raft.trigger().purge_log(applied).await.unwrap();
    cluster.all[away].start(None).await;
    cluster.all[away].server().barrier(ReadMode::Consistent).await.unwrap();
    assert_eq!(value(cluster.all[away].replica(), "k19").unwrap().len(), 200_000);

    let (id, peer) = (cluster.all[3].id, cluster.all[3].peer.clone());
    let server = cluster.all[leader].server();
    server.add_learner(id, peer).await.unwrap();
    let caught_up = || server.configuration().0.iter().any(|known| known.id == id && known.caught_up);
    until("the learner has caught up", || caught_up().then_some(())).await;
    server.replace_voter(cluster.all[away].id, id).await.unwrap();
    let voters: Vec<_> = server.status().await.peers.into_iter().filter(|peer| peer.voter).collect();
    assert!(voters.iter().any(|voter| voter.id == id) && voters.len() == 3, "{voters:?}");
    cluster.all[3].server().barrier(ReadMode::Consistent).await.unwrap();
    assert_eq!(value(cluster.all[3].replica(), "k0").unwrap().len(), 200_000);
    assert_eq!(
        cluster.all[3].replica().load().cluster(),
        Some(&cluster.cluster),
        "the new server is bound to the cluster"
    );
    server.remove_server(cluster.all[3].id).await.unwrap();
    assert_eq!(server.status().await.peers.iter().filter(|peer| peer.voter).count(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_transfer_completes_promptly() {
    let cluster = Machines::born(5, 3).await;
    let leader = cluster.leader().await;
    write(cluster.all[leader].server(), "k", "v").await;
    cluster.all[leader].server().transfer_leadership(None).await.unwrap();
    until("another leader", || {
        cluster
            .all
            .iter()
            .enumerate()
            .find(|(number, machine)| {
                let leaders = machine.server().leader_changes();
                *number != leader && leaders.borrow().as_ref().is_some_and(|leader| leader.here)
            })
            .map(|_| ())
    })
    .await;
    until_written(cluster.all[leader].server(), "k").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_accepts_writes_after_a_transfer_to_a_dead_server() {
    let mut cluster = Machines::born(18, 3).await;
    let leader = cluster.leader().await;
    let dead = (leader + 1) % 3;
    cluster.all[dead].stop().await;
    let server = cluster.all[leader].server();
    // This pause overlaps that of the transfer, as one for a full disk does.
    let pause = server.state.candidacy.pause();
    // The third server may or may not take over in time.
    let _late = server.transfer_leadership(Some(cluster.all[dead].id)).await.is_err();
    assert!(!server.state.raft.runtime_config().is_elect_enabled());
    drop(pause);
    assert!(server.state.raft.runtime_config().is_elect_enabled());
    until_written(server, "k").await;
}

/// An autopilot stub that either responds to commands or hangs.
struct StubAutopilot {
    responds: bool,
    was_called: watch::Sender<bool>,
}

#[async_trait]
impl AutopilotHandle for StubAutopilot {
    async fn carry_out(&self, _order: Order) -> Result<OrderReply, OrderError> {
        self.was_called.send_replace(true);
        if !self.responds {
            std::future::pending::<()>().await;
        }
        Ok(OrderReply::Done)
    }

    async fn raise_protocol(&self, _number: u32) -> Result<(), ProposeError> {
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn session_renewal_moves_to_the_next_leader_if_the_first_hangs() {
    let cluster = Machines::born(15, 3).await;
    write(cluster.all[0].server(), "k", "v").await;
    let leader = cluster.leader().await;
    let (was_called, mut silent) = watch::channel(false);
    let autopilots = [0, 1, 2]
        .map(|at| Arc::new(StubAutopilot { responds: at != leader, was_called: was_called.clone() }));
    for (machine, autopilot) in cluster.all.iter().zip(&autopilots) {
        machine.server().set_steward(autopilot);
    }
    let renewing = cluster.all[(leader + 1) % 3].server().order(Order::Renew("a session".to_owned()));
    let replacing = async {
        silent.wait_for(|was_called| *was_called).await.unwrap();
        // On a slow machine the transfer may time out before the next leader is elected.
        let _late = cluster.all[leader].server().transfer_leadership(None).await.is_err();
    };
    let (renewed, ()) = tokio::join!(renewing, replacing);
    // A request that waited for its full timeout at the hung leader would fail, because no time is left for a
    // retry.
    const { assert!(super::to_leader::ORDER_WAIT.as_millis() >= super::write::HOLD.as_millis()) };
    assert_eq!(renewed, Ok(OrderReply::Done));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn former_leader_reads_writes_that_its_successor_acknowledged() {
    let cluster = Machines::born(13, 3).await;
    for value_now in ["1", "2", "3"] {
        let leader = cluster.leader().await;
        let former = &cluster.all[leader];
        // This read gives the leader a lease, on which it would serve further reads locally.
        former.server().barrier(ReadMode::Default).await.unwrap();
        former.server().transfer_leadership(None).await.unwrap();
        write(cluster.all[(leader + 1) % 3].server(), "k", value_now).await;
        former.server().barrier(ReadMode::Default).await.unwrap();
        assert_eq!(value(former.replica(), "k").unwrap(), value_now);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_quorum_writes_fail_and_stale_reads_succeed() {
    let mut cluster = Machines::born(6, 3).await;
    write(cluster.all[0].server(), "k", "v").await;
    cluster.leader().await;
    cluster.all[0].server().barrier(ReadMode::Consistent).await.unwrap();
    cluster.all[1].stop().await;
    cluster.all[2].stop().await;
    let alone = &cluster.all[0];
    let reading = alone.server().barrier(ReadMode::Consistent);
    let writing = alone.server().propose(put("k", "lost"));
    let (read, written) = tokio::join!(reading, writing);
    assert!(read.is_err() && written.is_err(), "{read:?} {written:?}");
    let freshness = alone.server().barrier(ReadMode::Stale).await.unwrap();
    assert_eq!(value(alone.replica(), "k").unwrap(), "v", "{freshness:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_without_followers_reports_no_known_leader() {
    let mut cluster = Machines::born(17, 3).await;
    let leader = cluster.leader().await;
    write(cluster.all[leader].server(), "k", "v").await;
    for other in [(leader + 1) % 3, (leader + 2) % 3] {
        cluster.all[other].stop().await;
    }
    let alone = cluster.all[leader].server();
    until("the leader notices that it has no quorum", || (!alone.freshness().known_leader).then_some(()))
        .await;
    assert!(alone.freshness().last_contact > Duration::ZERO);
    assert_eq!(alone.status().await.leader_address, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocking_kv_read_on_a_follower_wakes_on_a_write() {
    let cluster = Machines::born(7, 3).await;
    write(cluster.all[0].server(), "k", "1").await;
    let reader = cluster.all[1].server();
    let query = ServerQuery::Keys(KvQuery::Get { key: "k".to_owned() });
    let read = ServerRead::new(query, ReadMode::Default);
    let (first, _) = reader.read(read.clone()).await.unwrap();
    let blocking = Some(Blocking { index: first.index, wait: WAIT });
    let (second, ()) = tokio::join!(
        async { reader.read(ServerRead { blocking, ..read }).await.unwrap() },
        write(cluster.all[2].server(), "k", "2")
    );
    assert!(second.0.index > first.index);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_receives_freshness_updates_under_constant_writes() {
    let cluster = Machines::born(16, 1).await;
    let server = cluster.all[0].server();
    write(server, "k", "v").await;
    let tasks = Tasks::default();
    let identity = Identity::new(5, "client", Some(cluster.cluster.clone()));
    let address = cluster.all[0].peer.address;
    let connection = Connection::open(address, &identity, &tasks.spawner()).await.unwrap();
    let request = encode(&FollowQuestion { have: None }).unwrap();
    let mut events = connection.follow(Method::Follow, request).await.unwrap();
    let changes = async {
        // These writes take a minute or more, and are frequent enough that the stream is never idle.
        for number in 0..1200 {
            let node = NodeRegistration { node: format!("n{number}"), ..NodeRegistration::default() };
            let registration = Registration { node, ..Registration::default() };
            server.propose(Command::Register(Box::new(registration))).await.unwrap();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let hearing = async {
        let mut heard = 0;
        while heard < 3 {
            let event = events.recv().await.expect("the stream stays open");
            heard += usize::from(matches!(decode::<FollowEvent>(&event).unwrap(), FollowEvent::Alive { .. }));
        }
    };
    tokio::select! {
        () = changes => panic!("the server does not report its freshness while the catalog changes"),
        () = hearing => {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_messages_and_data_from_another_cluster_or_node() {
    let mut cluster = Machines::born(8, 1).await;
    write(cluster.all[0].server(), "k", "v").await;
    let strangers = ClusterId::from_random(7);
    assert!(cluster.all[0].server().initialize(&strangers, cluster.members(1)).await.is_err());
    let tasks = Tasks::default();
    let stranger = Identity::new(5, "stranger", Some(strangers.clone()));
    let channel = Channel::new(cluster.all[0].peer.address, None, stranger, tasks.spawner());
    let error = channel.call(Method::Status, Bytes::new(), WAIT).await.unwrap_err();
    assert!(matches!(error, RpcError::Refused(_)), "{error}");
    let nobody = Identity::new(5, "nobody", None);
    let channel = Channel::new(cluster.all[0].peer.address, None, nobody, tasks.spawner());
    let error = channel.call(Method::RaftVote, Bytes::new(), WAIT).await.unwrap_err();
    assert!(error.to_string().contains("does not belong to a cluster"), "{error}");
    drop(channel);
    cluster.all[0].stop().await;
    let machine = &cluster.all[0];
    for (node, cluster, text) in
        [(machine.id, Some(strangers), "is configured for cluster"), (99, None, "belongs to node")]
    {
        let router = Router::default();
        let settings = Settings {
            disk: Arc::new(corediscover_host::disk::HostDisk),
            platform: Arc::new(corediscover_host::platform::HostPlatform),
            data: Some(machine.data.clone()),
            peer: machine.peer.clone(),
        };
        let identity = Identity::new(node, "m1", cluster);
        let opened = Server::open(settings, identity, Arc::default(), &router, tasks.spawner()).await;
        let Err(error) = opened else { panic!("opened") };
        assert!(corediscover_host::hint::report(&error).contains(text), "{error:#}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn abandoned_bootstrap_is_discarded_and_the_next_cluster_forms() {
    let mut cluster = Machines::blank(9, 3).await;
    let first = ClusterId::from_random(1);
    let members = cluster.members(3);
    // The bootstrap stopped after one of three servers was initialised, so that server cannot win an election.
    cluster.all[0].server().initialize(&first, members).await.unwrap();
    assert!(cluster.all[0].server().is_initialized().await.unwrap());
    let status = || cluster.all[0].server().state.status().state;
    until("it stands for election", || (status() == ConsensusState::Candidate).then_some(())).await;
    cluster.all[0].stop().await;
    let second = cluster.cluster.clone();
    cluster.all[0].start(Some(second.clone())).await;
    assert!(!cluster.all[0].server().is_initialized().await.unwrap());
    let members = cluster.members(2);
    for machine in &cluster.all[..2] {
        machine.server().initialize(&second, members.clone()).await.unwrap();
    }
    write(cluster.all[0].server(), "k", "v").await;
    // A log with an entry from a leader is never discarded.
    cluster.all[0].stop().await;
    let machine = &cluster.all[0];
    let settings = Settings {
        disk: Arc::new(corediscover_host::disk::HostDisk),
        platform: Arc::new(corediscover_host::platform::HostPlatform),
        data: Some(machine.data.clone()),
        peer: machine.peer.clone(),
    };
    let identity = Identity::new(machine.id, "m1", Some(first));
    let tasks = Tasks::default();
    assert!(
        Server::open(settings, identity, Arc::default(), &Router::default(), tasks.spawner()).await.is_err()
    );
}
