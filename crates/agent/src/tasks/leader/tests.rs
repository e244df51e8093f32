//! Tests of the leader's tasks, with a mock log that applies commands at once.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use async_trait::async_trait;
use bytes::Bytes;
use corediscover_agent_core::handle::{
    Consensus, ConsensusState, ConsensusStatus, Freshness, NoLeader, Peer, ProposeError, ReadError, ReadMode,
    Replica, ServerRead,
};
use corediscover_agent_core::testing::poll;
use corediscover_catalog::state::{
    Autopilot, Catalog, Command, Condition, Deregistration, KvDelete, KvWrite, Reply, SERF_HEALTH,
    ServerAnswer, ServersCommand, Status,
};
use corediscover_gossip::{Member, MemberList, MemberStatus};
use corediscover_host::tasks::Tasks;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{Connectivity, Settings, follow_dead_nodes};

#[derive(Default)]
struct OneMachine {
    replica: Arc<Replica>,
    catalog: Mutex<Catalog>,
    fails: AtomicBool,
    proposals: AtomicUsize,
    voters: AtomicUsize,
    unanswered_for: Mutex<Option<Duration>>,
}

impl OneMachine {
    fn write(&self, command: &Command) -> Result<Reply, ProposeError> {
        let mut catalog = self.catalog.lock();
        let index = catalog.index() + 1;
        let outcome = catalog.apply(index, command);
        self.replica.publish(Arc::new(catalog.clone()), &outcome.changes);
        Ok(outcome.result?)
    }

    fn health(&self, node: &str) -> Option<Status> {
        Some(self.replica.snapshot().node(node)?.checks.get(SERF_HEALTH)?.status)
    }
}

#[async_trait]
impl Consensus for OneMachine {
    async fn propose(&self, command: Command) -> Result<Reply, ProposeError> {
        if self.fails.load(Ordering::SeqCst) {
            return Err(ProposeError::Uncertain("leadership lost".to_owned()));
        }
        self.proposals.fetch_add(1, Ordering::SeqCst);
        self.write(&command)
    }

    async fn barrier(&self, _mode: ReadMode) -> Result<Freshness, NoLeader> {
        Ok(self.freshness())
    }

    async fn read(&self, _read: ServerRead) -> Result<(ServerAnswer, Freshness), ReadError> {
        Err(NoLeader.into())
    }

    fn freshness(&self) -> Freshness {
        Freshness { known_leader: true, last_contact: Duration::ZERO }
    }

    async fn status(&self) -> ConsensusStatus {
        let voter = Peer {
            id: 1,
            name: String::new(),
            address: String::new(),
            voter: true,
            leader: false,
            incarnation: String::new(),
        };
        ConsensusStatus {
            state: ConsensusState::Leader,
            term: 1,
            leader_address: None,
            leader_name: None,
            last_log_index: 0,
            last_log_term: None,
            commit_index: 0,
            applied_index: 0,
            peers: vec![voter; self.voters.load(Ordering::SeqCst)],
            storage: None,
        }
    }
}

fn members(states: &[(&str, MemberStatus)]) -> MemberList {
    let member = |(name, status): &(&str, MemberStatus)| Member {
        name: (*name).to_owned(),
        address: "10.0.0.7".parse().unwrap(),
        port: 8301,
        tags: [("role", "consul"), ("id", name), ("protocol", "15")]
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
        status: *status,
        incarnation: 1,
    };
    states.iter().map(member).collect()
}

struct Server {
    machine: Arc<OneMachine>,
    members: watch::Sender<MemberList>,
    leading: watch::Sender<bool>,
    tasks: Tasks,
}

fn server() -> Server {
    server_with(Autopilot::default())
}

fn server_with(autopilot: Autopilot) -> Server {
    let machine = Arc::new(OneMachine::default());
    let (sender, receiver) =
        watch::channel(members(&[("me", MemberStatus::Alive), ("web", MemberStatus::Alive)]));
    let (leading, is_leading) = watch::channel(false);
    let tasks = Tasks::default();
    let settings = Settings { node_name: "me".to_owned(), datacenter: "dc1".to_owned(), autopilot };
    let replica = machine.replica.clone();
    let prober = machine.clone();
    let unanswered_for = move || *prober.unanswered_for.lock();
    super::start(unanswered_for, settings, replica, machine.clone(), receiver, is_leading, &tasks.spawner());
    Server { machine, members: sender, leading, tasks }
}

async fn until(what: &str, probe: impl FnMut() -> bool) {
    poll(Duration::from_secs(2), what, probe).await;
}

#[tokio::test(start_paused = true)]
async fn only_a_leader_writes_members_to_the_catalog() {
    let server = server();
    let machine = &server.machine;
    tokio::time::sleep(Duration::from_mins(5)).await;
    assert_eq!(machine.proposals.load(Ordering::SeqCst), 0);

    server.leading.send_replace(true);
    until("the members are in the catalog", || machine.health("web") == Some(Status::Passing)).await;
    server.members.send_replace(members(&[("me", MemberStatus::Alive), ("web", MemberStatus::Failed)]));
    until("the failed member is critical", || machine.health("web") == Some(Status::Critical)).await;
    server.members.send_replace(members(&[("me", MemberStatus::Alive)]));
    until("the reaped member is removed", || machine.health("web").is_none()).await;
    let proposals = machine.proposals.load(Ordering::SeqCst);
    tokio::time::sleep(Duration::from_mins(5)).await;
    assert_eq!(machine.proposals.load(Ordering::SeqCst), proposals, "nothing changed, so nothing is written");

    server.leading.send_replace(false);
    server.members.send_replace(members(&[("me", MemberStatus::Alive), ("db", MemberStatus::Alive)]));
    tokio::time::sleep(Duration::from_mins(5)).await;
    assert_eq!(machine.proposals.load(Ordering::SeqCst), proposals);
    server.leading.send_replace(true);
    until("the new member is in the catalog", || machine.health("db") == Some(Status::Passing)).await;
    server.tasks.run_until(async {}).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn failed_writes_are_retried_and_removed_members_are_restored() {
    let server = server();
    server.machine.fails.store(true, Ordering::SeqCst);
    server.leading.send_replace(true);
    tokio::time::sleep(Duration::from_secs(3)).await;
    server.machine.fails.store(false, Ordering::SeqCst);
    until("written", || server.machine.health("web") == Some(Status::Passing)).await;
    let removal = Deregistration { node: "web".to_owned(), ..Deregistration::default() };
    server.machine.write(&Command::Deregister(removal)).unwrap();
    until("the member is restored", || server.machine.health("web") == Some(Status::Passing)).await;
    server.tasks.run_until(async {}).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn configured_autopilot_settings_apply_until_an_operator_changes_them() {
    let server = server_with(Autopilot { cleanup_dead_servers: false, ..Autopilot::default() });
    let machine = &server.machine;
    let cleans = || machine.replica.snapshot().servers().autopilot.cleanup_dead_servers;
    server.leading.send_replace(true);
    until("the configuration is applied", || !cleans()).await;
    let autopilot = Autopilot::default();
    machine.write(&Command::Servers(ServersCommand::Configure { autopilot, if_index: None })).unwrap();
    tokio::time::sleep(Duration::from_mins(5)).await;
    assert!(cleans(), "the operator's settings are kept");
    server.tasks.run_until(async {}).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn tombstones_are_reaped_after_15_minutes_of_leadership() {
    let server = server();
    let machine = &server.machine;
    server.leading.send_replace(true);
    until("leads", || machine.health("web").is_some()).await;
    let key = || "k".to_owned();
    let value = Bytes::from_static(b"v");
    let condition = Condition::None;
    machine.write(&Command::KvWrite(KvWrite { key: key(), value, flags: 0, condition })).unwrap();
    let delete = KvDelete { key: key(), recurse: false, modify_index: None };
    machine.write(&Command::KvDelete(delete)).unwrap();
    let tombstones = || machine.replica.snapshot().tombstone_count();
    tokio::time::sleep(Duration::from_mins(14)).await;
    assert_eq!(tombstones(), 1);
    tokio::time::sleep(Duration::from_mins(4)).await;
    assert_eq!(tombstones(), 0);
    server.tasks.run_until(async {}).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn every_agent_tracks_dead_members_and_bumps_the_replica_version() {
    let replica = Arc::new(Replica::default());
    let (sender, receiver) = watch::channel(members(&[("me", MemberStatus::Alive)]));
    let dead: Arc<ArcSwap<BTreeSet<Arc<str>>>> = Arc::default();
    let tasks = Tasks::default();
    follow_dead_nodes(
        || Connectivity::Gossip,
        "me".to_owned(),
        replica.clone(),
        receiver,
        dead.clone(),
        &tasks.spawner(),
    );
    let version = replica.version();
    sender.send_replace(members(&[("me", MemberStatus::Alive), ("Web", MemberStatus::Failed)]));
    until("the failed member is listed", || dead.load().contains("web")).await;
    assert_ne!(replica.version(), version);
    sender.send_replace(members(&[("me", MemberStatus::Alive), ("Web", MemberStatus::Alive)]));
    until("the recovered member is not listed", || dead.load().is_empty()).await;
    tasks.run_until(async {}).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn leader_whose_probes_all_fail_records_failures_only_if_it_is_the_only_voter() {
    for (voters, expected) in [(3, Status::Passing), (1, Status::Critical)] {
        let server = server();
        let machine = &server.machine;
        machine.voters.store(voters, Ordering::SeqCst);
        server.leading.send_replace(true);
        until("the members are in the catalog", || machine.health("web").is_some()).await;
        *machine.unanswered_for.lock() = Some(Duration::from_secs(2));
        server.members.send_replace(members(&[("me", MemberStatus::Alive), ("web", MemberStatus::Failed)]));
        tokio::time::sleep(Duration::from_secs(30)).await;
        assert_eq!(machine.health("web"), Some(expected), "{voters} voters");
        *machine.unanswered_for.lock() = None;
        until("the failure is recorded", || machine.health("web") == Some(Status::Critical)).await;
    }
}
