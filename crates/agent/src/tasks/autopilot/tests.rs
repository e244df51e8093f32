//! Tests of autopilot on a single server.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::handle::{
    AutopilotHandle, Consensus as _, Order, OrderError, OrderReply, Replica,
};
use corediscover_agent_core::testing::poll;
use corediscover_base::names::ClusterId;
use corediscover_base::protocol::{self, CURRENT};
use corediscover_catalog::state::{Command, ServersCommand};
use corediscover_catalog::sync::servers::{Mode, Policy, TAG_RAFT_ID, TAG_RPC_PORT};
use corediscover_election::Incarnation;
use corediscover_gossip::{Member, MemberList, MemberStatus, ROLE_SERVER, TAG_NODE_ID, TAG_ROLE};
use corediscover_host::disk::HostDisk;
use corediscover_host::platform::HostPlatform;
use corediscover_host::tasks::Tasks;
use corediscover_raft::consensus::{Peer, Server, Settings};
use corediscover_raft::rpc::{Identity, Router};
use tokio::sync::watch;

use super::{AutopilotTask, CommandHandler, Context};
use crate::tasks::sessions::SessionClock;

const TIMEOUT: Duration = Duration::from_mins(1);

async fn single_server(tasks: &Tasks, replica: &Arc<Replica>) -> Server {
    let incarnation = Incarnation::from_random(1);
    let address = "127.0.0.1:8300".parse().unwrap();
    let peer = Peer { name: "m1".to_owned(), address, incarnation: incarnation.to_string() };
    let identity = Identity::new(incarnation.node_id(), peer.name.clone(), None);
    let settings = Settings {
        disk: Arc::new(HostDisk),
        platform: Arc::new(HostPlatform),
        data: None,
        peer: peer.clone(),
    };
    let router = Arc::new(Router::default());
    let server = Server::open(settings, identity, replica.clone(), &router, tasks.spawner()).await.unwrap();
    let members = BTreeMap::from([(incarnation.node_id(), peer)]);
    server.initialize(&ClusterId::from_random(2), members).await.unwrap();
    poll(TIMEOUT, "the cluster is formed", || replica.load().cluster().is_some()).await;
    server
}

fn autopilot(
    server: &Server,
    replica: &Arc<Replica>,
    members: watch::Receiver<MemberList>,
) -> Arc<AutopilotTask> {
    AutopilotTask::new(Context {
        server: server.clone(),
        replica: replica.clone(),
        members,
        policy: Policy { mode: Mode::Auto, replace_after: TIMEOUT },
        begun: None,
        platform: Arc::new(HostPlatform),
        scheduler: crate::tasks::scheduler::Scheduler::new(server.clone(), replica.clone()),
        sessions: SessionClock::new(server.clone(), replica.clone(), Arc::new(HostPlatform)),
    })
}

/// The member list in which the single server announces this protocol version.
fn announcing(version: u32) -> MemberList {
    let tags = [
        (TAG_ROLE, ROLE_SERVER.to_owned()),
        (TAG_NODE_ID, Incarnation::from_random(1).to_string()),
        (TAG_RAFT_ID, Incarnation::from_random(1).node_id().to_string()),
        (TAG_RPC_PORT, "8300".to_owned()),
        (protocol::TAG, version.to_string()),
    ];
    let member = Member {
        name: "m1".to_owned(),
        address: [127, 0, 0, 1].into(),
        port: 8301,
        tags: tags.map(|(name, value)| (name.to_owned(), value)).into(),
        status: MemberStatus::Alive,
        incarnation: 0,
    };
    std::iter::once(member).collect()
}

#[tokio::test]
async fn protocol_version_is_raised_only_once_every_server_supports_it() {
    let (tasks, replica) = (Tasks::default(), Arc::new(Replica::default()));
    let server = single_server(&tasks, &replica).await;
    let (members, receiver) = watch::channel(announcing(CURRENT - 1));
    let autopilot = autopilot(&server, &replica, receiver);
    server.propose(Command::Servers(ServersCommand::Want { servers: 1 })).await.unwrap();
    let raise = || CommandHandler::raise_protocol(&*autopilot, CURRENT);

    let refusal = raise().await.unwrap_err().to_string();
    assert!(refusal.contains("m1 runs an earlier version"), "{refusal}");
    assert_eq!(replica.load().protocol(), protocol::FIRST);

    members.send_replace(announcing(CURRENT));
    raise().await.unwrap();
    poll(TIMEOUT, "the version is raised", || replica.load().protocol() == CURRENT).await;
    tasks.run_until(async {}).await.unwrap();
}

#[tokio::test]
async fn server_commands_are_rejected_until_the_whole_log_is_applied() {
    let (tasks, current) = (Tasks::default(), Arc::new(Replica::default()));
    let server = single_server(&tasks, &current).await;
    let lagging = Arc::new(Replica::default());
    lagging.replace(current.snapshot());
    let autopilot = autopilot(&server, &lagging, watch::channel(MemberList::default()).1);
    server.propose(Command::Servers(ServersCommand::Want { servers: 3 })).await.unwrap();

    let refused = AutopilotHandle::carry_out(&*autopilot, Order::Want(5)).await;
    assert!(
        matches!(&refused, Err(OrderError::Refused(why)) if why.contains("has not applied")),
        "{refused:?}"
    );
    assert_eq!(current.load().servers().wanted, Some(3));

    lagging.replace(current.snapshot());
    assert_eq!(AutopilotHandle::carry_out(&*autopilot, Order::Want(5)).await, Ok(OrderReply::Done));
    assert_eq!(current.load().servers().wanted, Some(5));
    tasks.run_until(async {}).await.unwrap();
}
