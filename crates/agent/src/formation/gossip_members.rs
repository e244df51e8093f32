//! Implements [`Members`] on top of gossip. An attempt to join another cluster is rejected with a comparison
//! of both clusters, so that the operator can decide which one to keep.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use corediscover_agent_core::handle::{
    Consensus, JoinReport, Members, NoSuchMember, Order, OrderReply, Replica, RoundTrips, UserEvents,
};
use corediscover_base::count::counted;
use corediscover_catalog::state::SERF_HEALTH;
use corediscover_catalog::sync::servers::DataSummary;
use corediscover_gossip::{Locked, MemberList, OtherCluster, UserEvent};
use corediscover_host::tasks::Spawner;
use corediscover_raft::rpc::{Identity, RpcError};
use tokio::sync::watch;

use crate::membership::Gossip;
use crate::tasks::cluster_report;

/// The default server RPC port, assumed for an agent that rejects our gossip and so cannot report its port.
const SERVER_PORT: u16 = 8300;

/// An adapter that implements [`Members`] for [`Gossip`].
pub(crate) struct GossipMembers {
    pub(crate) gossip: Gossip,
    pub(crate) consensus: Arc<dyn Consensus>,
    pub(crate) replica: Arc<Replica>,
    /// An identity that belongs to no cluster, for requests to servers of any cluster.
    pub(crate) requester: Arc<Identity>,
    pub(crate) spawner: Spawner,
}

impl GossipMembers {
    /// Updates the size of this agent's cluster in `others` to include members that are down, because only a
    /// machine that is alone may be advised to abandon its cluster. Gossip forgets failed members on restart;
    /// Raft and the catalog do not.
    async fn with_own_members(&self, mut others: Vec<OtherCluster>) -> Vec<OtherCluster> {
        if others.is_empty() {
            return others;
        }
        let known = self.known_members().await;
        for other in &mut others {
            other.own_members = other.own_members.max(known);
        }
        others
    }

    /// How many members our cluster has according to Raft and the catalog.
    async fn known_members(&self) -> usize {
        let servers = self.consensus.status().await.peers.len();
        let catalog = self.replica.snapshot();
        let agents = catalog.nodes().filter(|row| row.checks.get(SERF_HEALTH).is_some()).count();
        servers.max(agents)
    }

    /// A summary of our own cluster's data.
    async fn own_holdings(&self) -> Option<DataSummary> {
        match self.consensus.order(Order::Report).await {
            Ok(OrderReply::Report(report)) => report.holds,
            _ => None,
        }
    }

    /// The cluster id of an agent that rejects our gossip. Servers reveal no more than that to peers without
    /// the key.
    async fn cluster_there(&self, locked: &Locked) -> Option<String> {
        let server = SocketAddr::new(locked.address.ip(), SERVER_PORT);
        let result = cluster_report::fetch(server, &self.requester, &self.spawner);
        match tokio::time::timeout(cluster_report::RESPONSE_TIMEOUT, result).await.ok()? {
            Ok((cluster, _)) => Some(cluster.to_string()),
            Err(error) => match error.downcast_ref::<RpcError>()? {
                RpcError::Unproven { cluster, .. } => cluster.as_ref().map(ToString::to_string),
                _ => None,
            },
        }
    }

    /// Explains the join failures that are due to a missing or different encryption key.
    async fn report_clusters(&self, report: &mut JoinReport) {
        for locked in &mut report.locked {
            locked.own_members = locked.own_members.max(self.known_members().await);
            locked.cluster = self.cluster_there(locked).await;
            let Some(own) = &locked.own else { continue };
            let there = match &locked.cluster {
                Some(cluster) if cluster == own => "this agent's own cluster".to_owned(),
                Some(cluster) => format!("another cluster, {cluster},"),
                None => "a cluster".to_owned(),
            };
            let key =
                if locked.has_key { "whose key this machine does not have" } else { "which has no key" };
            let ours = size(locked.own_members, self.own_holdings().await);
            let address = locked.address.to_string();
            for (_, reason) in report.failures.iter_mut().filter(|(failed, _)| *failed == address) {
                *reason = format!("it is in {there} {key}; this agent's cluster is {own} ({ours})");
            }
        }
    }

    /// Describes this agent's cluster and `other` for the error message of a failed join.
    async fn compare(&self, other: &OtherCluster) -> String {
        let mut theirs = None;
        for server in &other.servers {
            if let Ok((_, report)) = cluster_report::fetch(*server, &self.requester, &self.spawner).await {
                theirs = report.holds;
                break;
            }
        }
        let ours = self.own_holdings().await;
        format!(
            "it is in another cluster, {} ({}); this agent's cluster is {} ({}). Clusters cannot be merged",
            other.cluster,
            size(other.members, theirs),
            other.own,
            size(other.own_members, ours)
        )
    }
}

fn size(members: usize, holds: Option<DataSummary>) -> String {
    let members = counted(members, "member");
    match holds {
        Some(holds) => format!("{members}, {holds}"),
        None => format!("{members}, amount of data unknown"),
    }
}

#[async_trait]
impl Members for GossipMembers {
    fn members(&self) -> MemberList {
        self.gossip.members()
    }

    fn changes(&self) -> watch::Receiver<MemberList> {
        self.gossip.changes()
    }

    fn round_trips(&self) -> RoundTrips {
        self.gossip.round_trips()
    }

    fn silent_for(&self) -> Duration {
        self.gossip.silent_for()
    }

    fn unanswered_for(&self) -> Option<Duration> {
        self.gossip.unanswered_for()
    }

    async fn answers(&self, address: SocketAddr) -> bool {
        self.gossip.answers(address).await
    }

    fn user_events(&self) -> UserEvents {
        self.gossip.user_events()
    }

    async fn fire(&self, event: UserEvent) {
        self.gossip.fire(event).await;
    }

    async fn join(&self, addresses: &[String]) -> JoinReport {
        let mut report = self.gossip.join(addresses).await;
        report.other_clusters = self.with_own_members(report.other_clusters).await;
        for other in &report.other_clusters {
            report.failures.push((other.address.to_string(), self.compare(other).await));
        }
        self.report_clusters(&mut report).await;
        report
    }

    async fn other_clusters(&self) -> Vec<OtherCluster> {
        self.with_own_members(self.gossip.other_clusters()).await
    }

    async fn leave(&self) {
        self.gossip.leave().await;
    }

    async fn force_leave(&self, name: &str, prune: bool) -> Result<(), NoSuchMember> {
        self.gossip.force_leave(name, prune).await
    }
}
