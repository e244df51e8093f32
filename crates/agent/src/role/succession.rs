//! Recovery from permanent loss of quorum: an operator makes this machine form a successor cluster, or the
//! machine joins a successor that it discovers. The successor has a new cluster id, so machines of the old
//! cluster cannot take part in its Raft group.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::handle::OrderError;
use corediscover_base::names::ClusterId;
use corediscover_catalog::state::Catalog;
use corediscover_catalog::sync::servers::ServerMember;
use corediscover_gossip::{MemberStatus, TAG_EPOCH};
use corediscover_host::hint::causes;
use corediscover_host::timers::next_tick;
use corediscover_raft::consensus::{self, Peer};
use corediscover_raft::rpc::{Identity, Listener, Router};

use super::parts::{self, RunningClient, RunningServer};
use super::switch::{BROKE_OFF, Recovery};
use super::{Part, Roles, Running};
use crate::tasks::cluster_report;

/// Polling interval for servers that may belong to a successor. They are also queried whenever the members
/// change.
const POLL_INTERVAL: Duration = Duration::from_millis(1024);
/// The polling interval while there are no such servers.
const CALM_INTERVAL: Duration = Duration::from_millis(4096);

/// The ancestry of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Lineage {
    /// The cluster itself.
    pub(super) cluster: ClusterId,
    /// The number of times that the cluster was recovered.
    epoch: u64,
    /// The clusters that it was recovered from, oldest first.
    pub(super) predecessors: Vec<ClusterId>,
}

impl Lineage {
    /// Whether this cluster takes precedence over ours and is related to it: as its successor, or as another
    /// successor of the same cluster, if two servers that could not reach each other both formed one. `self`
    /// may also be our own cluster, since addresses can move between machines.
    fn succeeds(&self, ours: &Self) -> bool {
        let related = |theirs: &ClusterId| *theirs == ours.cluster || ours.predecessors.contains(theirs);
        goes_before(self.rank(), ours.rank()) && self.predecessors.iter().any(related)
    }

    fn rank(&self) -> (u64, &ClusterId) {
        (self.epoch, &self.cluster)
    }
}

/// Whether `theirs` takes precedence over `ours`, each given as epoch and cluster id. The cluster that was
/// recovered more often wins, and on a tie the one with the smaller id. The machines of the other cluster
/// join it, and their writes since the split are lost.
fn goes_before(theirs: (u64, &ClusterId), ours: (u64, &ClusterId)) -> bool {
    theirs.0 > ours.0 || (theirs.0 == ours.0 && theirs.1 < ours.1)
}

impl Roles {
    /// Waits until a successor of this machine's cluster is found, and its leader has confirmed it with a
    /// majority.
    pub(super) async fn until_succeeded(&self, identity: &Identity) -> ClusterId {
        let mut members = self.gossip.changes();
        let mut pause = POLL_INTERVAL;
        loop {
            // Check at once when gossip shows a new member: a lost majority that comes back would otherwise
            // continue as the old cluster for a while.
            let somebody_new = async {
                if members.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            };
            let _timed_out = tokio::time::timeout_at(next_tick(pause), somebody_new).await.is_err();
            pause = POLL_INTERVAL;
            // An agent that has just joined a successor still has the old cluster's catalog. An agent that
            // lost contact right after bootstrap has no cluster in its catalog, only in its bootstrap
            // certificate.
            let bound =
                identity.cluster().or_else(|| self.cluster()).or_else(|| self.machine.known_cluster.clone());
            let Some(own) = bound else { continue };
            let catalog = self.machine.replica.load();
            let (epoch, predecessors) = match catalog.cluster() {
                Some(cluster) if *cluster == own => {
                    (catalog.servers().epoch, catalog.servers().predecessors.clone())
                }
                _ => (0, Vec::new()),
            };
            drop(catalog);
            let ours = Lineage { cluster: own, epoch, predecessors };
            let strangers = self.strangers(&ours);
            if strangers.is_empty() {
                pause = CALM_INTERVAL;
            }
            for address in strangers {
                match self.fetch_lineage(address).await {
                    Ok(theirs) if theirs.succeeds(&ours) => return theirs.cluster,
                    Ok(theirs) => {
                        let cluster = theirs.cluster;
                        tracing::debug!(%cluster, "found an unrelated cluster");
                    }
                    Err(error) => {
                        tracing::debug!(%address, error = format!("{error:#}"), "cannot get the predecessors of another cluster");
                    }
                }
            }
        }
    }

    /// Servers of other clusters that would take precedence if they were related to ours ([`goes_before`]).
    fn strangers(&self, ours: &Lineage) -> Vec<SocketAddr> {
        let members = self.gossip.members();
        let strangers = members.servers().filter_map(|member| {
            let theirs = member.tags.get(TAG_EPOCH)?.parse().ok()?;
            let server = ServerMember::of(member)?;
            let cluster = server.cluster.as_ref()?;
            let first = *cluster != ours.cluster && goes_before((theirs, cluster), ours.rank());
            (member.status == MemberStatus::Alive && first).then_some(server.address)
        });
        strangers.collect()
    }

    /// Fetches the ancestry of the cluster that the server at `address` belongs to, as reported by its leader.
    pub(super) async fn fetch_lineage(&self, address: SocketAddr) -> anyhow::Result<Lineage> {
        let requester = self.machine.identity(0, None);
        let (cluster, report) = cluster_report::fetch(address, &requester, &self.machine.spawner).await?;
        Ok(Lineage { cluster, epoch: report.epoch, predecessors: report.predecessors })
    }

    /// Becomes a client of the successor. This machine's Raft directory is archived.
    pub(super) async fn join_successor(
        &self,
        running: &Running,
        successor: ClusterId,
    ) -> anyhow::Result<RunningClient> {
        tracing::warn!(%successor, "audit: the cluster was recovered: this machine joins its successor as a client");
        self.switch.close().await;
        self.drop_nominee().await?;
        self.show(Part::client(0));
        match running {
            Running::Server(server) => {
                server.group.end().await;
                self.end_life()?;
            }
            Running::Client(client) => client.group.end().await,
        }
        self.open_client(Some(successor))
    }

    /// The successor of `cluster`, if it has already been formed. This makes a recovery request idempotent,
    /// so it can be retried when the response was lost.
    fn successor_of(&self, cluster: &ClusterId) -> Option<ClusterId> {
        let catalog = self.machine.replica.load();
        let is_it = catalog.servers().predecessors.last() == Some(cluster);
        if is_it { catalog.cluster().cloned() } else { None }
    }

    /// Returns the command if this client may form a successor from its replica; otherwise replies to the
    /// command.
    pub(super) async fn allow_at_client(
        &self,
        client: &RunningClient,
        recovery: Recovery,
    ) -> Option<Recovery> {
        let outcome = match self.successor_of(&recovery.cluster) {
            Some(successor) => Ok(successor),
            None => match self.may_recover_replica(client, &recovery).await {
                Ok(()) => return Some(recovery),
                Err(refusal) => Err(OrderError::Refused(refusal)),
            },
        };
        recovery.respond(outcome);
        None
    }

    /// Forms a successor from this machine's data. On a client, [`Self::allow_at_client`] has already
    /// approved it.
    pub(super) async fn recover(&self, running: Running, recovery: Recovery) -> anyhow::Result<Running> {
        if let Some(successor) = self.successor_of(&recovery.cluster) {
            recovery.respond(Ok(successor));
            return Ok(running);
        }
        let attempt = self.machine.promises.begin();
        if let Running::Server(server) = &running {
            // Querying servers that hang can take longer than the shutdown timeout.
            let stop = self.machine.spawner.stop_token();
            let checked = stop.run_until_cancelled(self.may_recover(server, &recovery, &attempt)).await;
            if let Err(refusal) = checked.unwrap_or_else(|| Err("the agent is stopping".to_owned())) {
                recovery.respond(Err(OrderError::Refused(refusal)));
                return Ok(running);
            }
        }
        let successor = ClusterId::from_random(self.machine.site.platform.random_bits());
        tracing::warn!(old = %recovery.cluster, new = %successor, "audit: recovering the cluster from this machine");
        self.switch.close().await;
        let replica = match &running {
            Running::Server(_) => None,
            Running::Client(_) => {
                self.drop_nominee().await?;
                Some(self.machine.replica.snapshot().of_every_agent())
            }
        };
        running.group().end().await;
        let opened = match self.found(successor.clone(), replica).await {
            Ok(opened) => opened,
            Err(error) => {
                // The successor may or may not exist. The agent stops, and the next start determines which
                // from the disk.
                let text = format!(
                    "{BROKE_OFF}: {}; run the command here again when the agent has restarted",
                    causes(&error)
                );
                recovery.respond(Err(OrderError::Refused(text)));
                return Err(error);
            }
        };
        self.show(Part {
            server: Some(opened.server.clone()),
            raft_id: opened.identity.node(),
            nomination: Some(0),
            is_nominee: false,
        });
        self.switch.set(Arc::new(opened.server.clone()));
        drop(attempt);
        recovery.respond(Ok(successor));
        Ok(Running::Server(opened))
    }

    /// Forms the successor from the log, or from the `replica` of a client.
    async fn found(&self, successor: ClusterId, replica: Option<Catalog>) -> anyhow::Result<RunningServer> {
        let machine = &self.machine;
        let settings = &machine.settings;
        let Some(data) = settings.data_dir.clone() else { anyhow::bail!("there is no data directory") };
        let life = *self.life.lock();
        let id = machine.incarnation.node_id_in_life(life + 1);
        let peer = Peer {
            name: settings.node_name.clone(),
            address: SocketAddr::new(settings.advertise, settings.ports.server),
            incarnation: machine.incarnation.to_string(),
        };
        let (disk, dir, cluster) = (machine.site.disk.clone(), data.clone(), successor.clone());
        let prepared = machine.site.platform.blocking_steps(async move {
            match replica {
                Some(replica) => {
                    let prepare = consensus::prepare_successor_of_replica;
                    prepare(&disk, &dir, replica, &cluster, id, peer).await?
                }
                None => consensus::prepare_successor(&disk, &dir, &cluster, id, peer).await?,
            };
            super::disk::succeed(&*disk, &dir, life)
        });
        *self.life.lock() = Box::pin(prepared).await??;
        let identity = machine.identity(id, Some(successor));
        let router = Arc::new(Router::default());
        let listener = Listener::bind(parts::rpc_address(settings), identity.clone(), router.clone()).await?;
        let listener = listener.limited(settings.rpc_connections_per_client);
        RunningServer::open(machine, &self.gossip, identity, listener, router, machine.replica.clone()).await
    }
}

#[cfg(test)]
mod tests {
    use corediscover_base::names::ClusterId;

    use super::{Lineage, goes_before};

    #[test]
    fn exactly_one_of_two_successors_yields_and_unrelated_clusters_never_do() {
        let [first, one, other, stranger] = [1, 2, 3, 4].map(ClusterId::from_random);
        let (smaller, larger) = if one < other { (&one, &other) } else { (&other, &one) };
        assert!(goes_before((1, smaller), (1, larger)) && !goes_before((1, larger), (1, smaller)));
        assert!(goes_before((2, larger), (1, smaller)) && !goes_before((1, smaller), (2, larger)));
        assert!(!goes_before((1, smaller), (1, smaller)), "a cluster does not take precedence over itself");
        let of = |cluster: &ClusterId, epoch, before: &[&ClusterId]| Lineage {
            cluster: cluster.clone(),
            epoch,
            predecessors: before.iter().copied().cloned().collect(),
        };
        let (small, large) = (of(smaller, 1, &[&first]), of(larger, 1, &[&first]));
        assert!(small.succeeds(&large) && !large.succeeds(&small), "they have the same predecessor");
        assert!(small.succeeds(&of(&first, 0, &[])), "it is our successor");
        assert!(!small.succeeds(&of(larger, 1, &[&stranger])) && !small.succeeds(&of(larger, 1, &[])));
        assert!(!small.succeeds(&small), "a cluster does not succeed itself");
    }
}
