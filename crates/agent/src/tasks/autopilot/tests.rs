//! Tests of autopilot on a single server, with a replica that lags behind the log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::handle::{
    AutopilotHandle, Consensus as _, Order, OrderError, OrderReply, Replica,
};
use corediscover_agent_core::testing::poll;
use corediscover_base::names::ClusterId;
use corediscover_catalog::state::{Command, ServersCommand};
use corediscover_catalog::sync::servers::{Mode, Policy};
use corediscover_election::Incarnation;
use corediscover_gossip::MemberList;
use corediscover_host::disk::HostDisk;
use corediscover_host::platform::HostPlatform;
use corediscover_host::tasks::Tasks;
use corediscover_raft::consensus::{Peer, Server, Settings};
use corediscover_raft::rpc::{Identity, Router};
use tokio::sync::watch;

use super::{AutopilotTask, Context};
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

#[tokio::test]
async fn server_commands_are_rejected_until_the_whole_log_is_applied() {
    let (tasks, current) = (Tasks::default(), Arc::new(Replica::default()));
    let server = single_server(&tasks, &current).await;
    let lagging = Arc::new(Replica::default());
    lagging.replace(current.snapshot());
    let autopilot = AutopilotTask::new(Context {
        server: server.clone(),
        replica: lagging.clone(),
        members: watch::channel(MemberList::default()).1,
        policy: Policy { mode: Mode::Auto, replace_after: TIMEOUT },
        begun: None,
        platform: Arc::new(HostPlatform),
        scheduler: crate::tasks::scheduler::Scheduler::new(server.clone(), lagging.clone()),
        sessions: SessionClock::new(server.clone(), lagging.clone(), Arc::new(HostPlatform)),
    });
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
