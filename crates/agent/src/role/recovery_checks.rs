//! Safety checks before a successor cluster is formed. Each remaining server is queried and must agree.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use corediscover_agent_core::codec::{RemoteError, decode, encode};
use corediscover_agent_core::handle::{Consensus as _, ConsensusStatus};
use corediscover_base::names::ClusterId;
use corediscover_catalog::state::CONSUL_SERVICE;
use corediscover_catalog::sync::servers::ServerMember;
use corediscover_gossip::{MemberStatus, TAG_CLUSTER, TAG_EPOCH};
use corediscover_raft::consensus::LogEnd;
use corediscover_raft::rpc::messages::{PromiseAnswer, PromiseQuestion};
use corediscover_raft::rpc::{Connection, Identity, Method, RpcError};

use super::Roles;
use super::parts::{RunningClient, RunningServer};
use super::recovery_promise::OwnAttempt;
use super::succession::Lineage;
use super::switch::Recovery;
use crate::tasks::cluster_report::RESPONSE_TIMEOUT;

/// Hint for a server that does not respond.
const ADVICE_SILENT: &str =
    "Wait a moment and try again. If that machine never responds, stop its agent or use --force";

/// A server of our cluster that responds.
struct Survivor {
    address: SocketAddr,
    connection: Connection,
    status: ConsensusStatus,
}

impl Survivor {
    fn name(&self) -> &str {
        &self.connection.peer().name
    }
}

impl Roles {
    /// Returns the reason if this server must not recover the cluster now. On success, all servers that
    /// responded have agreed.
    pub(super) async fn may_recover(
        &self,
        server: &RunningServer,
        recovery: &Recovery,
        attempt: &OwnAttempt<'_>,
    ) -> Result<(), String> {
        let own = self.cluster_to_recover(recovery)?;
        let mine = server.server.status().await;
        if server.server.is_in_touch() {
            let leader = mine.leader_name.as_deref().unwrap_or("a server");
            return Err(format!(
                "the cluster has a leader, so there is nothing to recover. If you believe that the leader \
                 ({leader}) has lost its quorum, run the recovery there"
            ));
        }
        #[cfg(test)]
        if histories::mutants::is(histories::mutants::Mutant::RecoveredTwice) {
            return Ok(());
        }
        let survivors = self.survivors(server, &own, recovery.force).await?;
        if let Some(ahead) = survivors.iter().find(|other| is_ahead(&other.status, &mine)) {
            return Err(format!(
                "the log of the server at {} is more up to date ({}; this server has {}): run the recovery there",
                ahead.address,
                last_entry(&ahead.status),
                last_entry(&mine)
            ));
        }
        let outcome = self.gather_promises(&survivors, recovery, server.server.log_state().committed).await;
        for survivor in &survivors {
            survivor.connection.close();
        }
        outcome?;
        attempt.settle().map_err(|first| {
            format!("{first} is recovering the cluster at the same time and takes precedence; this server will join it")
        })
    }

    /// Returns this machine's cluster, if it is the one that the command names and this machine can persist a
    /// log.
    fn cluster_to_recover(&self, recovery: &Recovery) -> Result<ClusterId, String> {
        let named = &recovery.cluster;
        let Some(own) = self.cluster() else { return Err("the cluster never formed".to_owned()) };
        if own != *named {
            return Err(format!("this machine is in cluster {own}, not in {named}"));
        }
        if self.machine.settings.data_dir.is_none() {
            return Err("this machine has no data directory".to_owned());
        }
        Ok(own)
    }

    /// Returns the reason if this client must not form a successor from its replica. That loses all KV
    /// entries, so it requires `force` and that no server is left.
    pub(super) async fn may_recover_replica(
        &self,
        client: &RunningClient,
        recovery: &Recovery,
    ) -> Result<(), String> {
        if !recovery.force {
            return Err("this machine is a client and has no Raft log: recover the cluster on a server. If \
                every server is permanently lost, repeat the command here with --force. That keeps the \
                nodes, services and checks, but loses the KV entries"
                .to_owned());
        }
        let own = self.cluster_to_recover(recovery)?;
        if client.client.freshness().known_leader {
            return Err("the cluster has a leader, so there is nothing to recover".to_owned());
        }
        if let Some(later) = self.later_client(&own) {
            return Err(format!(
                "cluster {own} may have been recovered already, because {later} is in a cluster that has \
                 had more recoveries. If so, this machine will join that cluster"
            ));
        }
        let alive = self.other_servers();
        for address in self.known_servers() {
            match self.fetch_status(address, &client.identity).await {
                // This machine was about to become a server when the last one was lost.
                Ok((connection, _)) if connection.peer().node == self.raft_id() => connection.close(),
                Ok((connection, status)) => {
                    connection.close();
                    // A server with a new disk has no data and is waiting for a cluster.
                    if status.last_log_index > 0 {
                        return Err(format!(
                            "{} at {address} still responds and may have the KV entries: recover the cluster there",
                            connection.peer().name
                        ));
                    }
                }
                Err(RpcError::Refused(_)) => self.check_stranger(address, &own, true).await?,
                // That server may have a leader and the KV entries, and would abandon them for a successor
                // without KV entries.
                Err(error)
                    if alive.contains(&address)
                        || error.is_lasting()
                        || matches!(error, RpcError::Remote(_)) =>
                {
                    return Err(format!(
                        "the server at {address} is alive but does not respond ({error}), and may have the KV entries: try again \
                         in a moment, or stop its agent if its disk is lost"
                    ));
                }
                Err(error) => tracing::info!(%address, %error, "recovery check: a server does not respond"),
            }
        }
        Ok(())
    }

    /// The addresses of all servers in gossip or the catalog, dead or alive. The catalog is needed because
    /// gossip forgets dead servers on restart.
    fn known_servers(&self) -> BTreeSet<SocketAddr> {
        let members = self.gossip.members();
        let seen = members.servers().filter_map(ServerMember::of).map(|server| server.address);
        let catalog = self.machine.replica.load();
        let recorded = catalog.nodes().filter_map(|row| {
            let service = row.services.get(CONSUL_SERVICE)?;
            Some(SocketAddr::new(row.node.address.parse().ok()?, service.port))
        });
        seen.chain(recorded).collect()
    }

    /// Returns all servers of our cluster that respond. Fails if one that does not respond may have formed a
    /// successor.
    async fn survivors(
        &self,
        server: &RunningServer,
        own: &ClusterId,
        force: bool,
    ) -> Result<Vec<Survivor>, String> {
        // Raft's configuration has servers that gossip has lost, and gossip has the new addresses of servers that
        // moved.
        let (known, _) = server.server.configuration();
        let known = known.iter().filter(|other| other.id != server.identity.node());
        let mut others: BTreeSet<SocketAddr> = known.filter_map(|other| other.address.parse().ok()).collect();
        let alive: BTreeSet<SocketAddr> = self.other_servers().into_iter().collect();
        others.extend(&alive);
        if let Some(later) = self.later_client(own).filter(|_| !force) {
            return Err(format!(
                "cluster {own} may have been recovered already, because {later} is in a cluster that has \
                 had more recoveries. If so, this server will join that cluster. {ADVICE_SILENT}"
            ));
        }
        let mut survivors = Vec::new();
        for address in others {
            match self.fetch_status(address, &server.identity).await {
                // This machine may now have the address of a lost server.
                Ok((connection, _)) if connection.peer().node == server.identity.node() => connection.close(),
                Ok((connection, status)) => survivors.push(Survivor { address, connection, status }),
                Err(RpcError::Refused(_)) => self.check_stranger(address, own, force).await?,
                // A server that has just formed a successor reopens its port, so one that is alive but does
                // not respond is suspicious.
                Err(error) if (alive.contains(&address) || error.is_lasting()) && !force => {
                    return Err(format!(
                        "the server at {address} is alive but does not respond ({error}), and may be \
                         recovering the cluster. {ADVICE_SILENT}"
                    ));
                }
                Err(error) => tracing::info!(%address, %error, "recovery check: a server does not respond"),
            }
        }
        Ok(survivors)
    }

    /// The name of a client in a cluster that was recovered more often than this one. Clients are checked
    /// because that cluster's servers may be unreachable.
    fn later_client(&self, own: &ClusterId) -> Option<String> {
        let epoch = self.machine.replica.load().servers().epoch;
        let members = self.gossip.members();
        let mut clients = members.iter().filter(|member| {
            let theirs = member.tags.get(TAG_EPOCH).and_then(|text| text.parse::<u64>().ok());
            let other = member.tags.get(TAG_CLUSTER).is_some_and(|cluster| cluster != own.as_str());
            let alive = member.status == MemberStatus::Alive && ServerMember::of(member).is_none();
            alive && other && theirs.is_some_and(|theirs| theirs > epoch)
        });
        clients.next().map(|member| member.name.clone())
    }

    async fn fetch_status(
        &self,
        address: SocketAddr,
        requester: &Identity,
    ) -> Result<(Connection, ConsensusStatus), RpcError> {
        let connection = Connection::open(address, requester, &self.machine.spawner).await?;
        let response = connection.call(Method::Status, bytes::Bytes::new(), RESPONSE_TIMEOUT).await?;
        let status = decode(&response)?;
        Ok((connection, status))
    }

    /// Checks whether a server of another cluster may belong to a successor of ours.
    async fn check_stranger(&self, address: SocketAddr, own: &ClusterId, force: bool) -> Result<(), String> {
        let requester = self.machine.identity(0, None);
        if let Ok(connection) = Connection::open(address, &requester, &self.machine.spawner).await {
            connection.close();
            let catalog = self.machine.replica.load();
            let before = &catalog.servers().predecessors;
            if connection.peer().cluster.as_ref().is_some_and(|theirs| before.contains(theirs)) {
                tracing::info!(%address, "recovery check: found a server of a predecessor of this cluster");
                return Ok(());
            }
        }
        let silent = match self.fetch_lineage(address).await {
            Ok(Lineage { cluster, predecessors, .. }) if predecessors.contains(own) => {
                return Err(format!(
                    "the cluster was already recovered as {cluster}, to which the server at {address} belongs: this server \
                     will join it"
                ));
            }
            Ok(Lineage { cluster, .. }) => {
                tracing::info!(%address, %cluster, "recovery check: found a server of an unrelated cluster");
                return Ok(());
            }
            Err(error) => format!("{error:#}"),
        };
        if force {
            return Ok(());
        }
        Err(format!(
            "the server at {address} is in another cluster and does not report whether that cluster was \
             recovered from {own} ({silent}). {ADVICE_SILENT}"
        ))
    }

    /// Asks all remaining servers to promise not to form a successor themselves.
    async fn gather_promises(
        &self,
        survivors: &[Survivor],
        recovery: &Recovery,
        committed: LogEnd,
    ) -> Result<(), String> {
        let mut granted = BTreeSet::new();
        let mut taken = Vec::new();
        for survivor in survivors {
            match self.request_promise(survivor, recovery, false).await? {
                None => {
                    granted.insert(survivor.name());
                }
                Some(founder) => taken.push((survivor, founder)),
            }
        }
        let (promises, cluster) = (self.machine.promises.clone(), recovery.cluster.clone());
        let made =
            self.machine.site.platform.blocking(move || promises.made(&cluster, committed)).await.flatten();
        let own = made.map_err(|error| corediscover_host::hint::causes(&error))?;
        let binding = |founder: &str| !recovery.force && !granted.contains(founder);
        let all = own.iter().map(|founder| (self.machine.settings.node_name.as_str(), founder));
        let mut all = all.chain(taken.iter().map(|(survivor, founder)| (survivor.name(), founder)));
        if let Some((who, founder)) = all.find(|(_, founder)| binding(founder)) {
            return Err(format!(
                "{who} has promised that {founder} may recover the cluster. Run the command on {founder}, \
                 or use --force here if that machine is permanently lost"
            ));
        }
        // The servers that hold older promises must have yielded to this one.
        for (survivor, founder) in &taken {
            if self.request_promise(survivor, recovery, true).await?.is_some() {
                return Err(format!(
                    "{} is still bound by its promise to let {founder} recover the cluster: try again",
                    survivor.name()
                ));
            }
        }
        Ok(())
    }

    /// Returns `None` if the server grants the promise, or else the name of the server that already holds it.
    async fn request_promise(
        &self,
        survivor: &Survivor,
        recovery: &Recovery,
        released: bool,
    ) -> Result<Option<String>, String> {
        let released = released || recovery.force;
        let request = PromiseQuestion { cluster: recovery.cluster.clone(), released };
        let result = async {
            let body = encode(&request)?;
            let response = survivor.connection.call(Method::Promise, body, RESPONSE_TIMEOUT).await?;
            Ok::<_, RpcError>(decode::<PromiseAnswer>(&response)?)
        };
        let (name, address) = (survivor.name(), survivor.address);
        match result.await {
            Ok(PromiseAnswer::Promised) => Ok(None),
            Ok(PromiseAnswer::Taken { founder }) => Ok(Some(founder)),
            Ok(PromiseAnswer::Recovering) => Err(format!(
                "{name} at {address} is recovering the cluster at the same time; this server will join it"
            )),
            Ok(PromiseAnswer::InTouch) => Err(format!(
                "{name} at {address} is in contact with a leader of the cluster, so there is nothing to recover"
            )),
            // That server does not handle promises at the moment, for example while it starts.
            Err(RpcError::Remote(RemoteError::Unavailable(why))) => {
                tracing::warn!(name, %address, why, "a remaining server cannot promise to leave the \
                    recovery to this server");
                Ok(None)
            }
            Err(error) if recovery.force => {
                tracing::warn!(name, %address, %error, "a remaining server has not promised to leave the \
                    recovery to this server");
                Ok(None)
            }
            Err(error) => Err(format!(
                "{name} at {address} has not promised to leave the recovery to this server ({error}). {ADVICE_SILENT}"
            )),
        }
    }
}

/// Whether `theirs` may hold committed entries that `mine` lacks. As in Raft, the log with the later last
/// term is more up to date regardless of length: the other log's extra entries were never committed.
fn is_ahead(theirs: &ConsensusStatus, mine: &ConsensusStatus) -> bool {
    (theirs.last_log_term, theirs.last_log_index) > (mine.last_log_term, mine.last_log_index)
}

fn last_entry(status: &ConsensusStatus) -> String {
    format!("term {}, index {}", status.last_log_term.unwrap_or(0), status.last_log_index)
}

#[cfg(test)]
mod tests {
    use corediscover_agent_core::handle::{ConsensusState, ConsensusStatus};

    use super::{is_ahead, last_entry};

    fn log(term: Option<u64>, index: u64) -> ConsensusStatus {
        ConsensusStatus {
            state: ConsensusState::Follower,
            term: 9,
            leader_address: None,
            leader_name: None,
            last_log_index: index,
            last_log_term: term,
            commit_index: 0,
            applied_index: 0,
            peers: Vec::new(),
            storage: None,
        }
    }

    #[test]
    fn later_last_term_is_ahead_regardless_of_log_length() {
        let (longer, later) = (log(Some(2), 500), log(Some(3), 100));
        assert!(is_ahead(&later, &longer) && !is_ahead(&longer, &later));
        assert!(is_ahead(&log(Some(3), 101), &later) && !is_ahead(&later, &log(Some(3), 101)));
        assert!(!is_ahead(&later, &later), "either may be recovered");
        assert_eq!(last_entry(&later), "term 3, index 100");
    }
}
