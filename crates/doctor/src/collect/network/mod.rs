//! Gathers facts about the container network: its local state, probes of its tunnels, and other firewalls.

mod firewall;
mod probe;

use std::time::Duration;

use anyhow::Context as _;
use corediscover_catalog::network::{DEVICE, Topology};
use corediscover_host::program;
use corediscover_network::Machine;
use corediscover_network::model::status::{ProblemKind, Status};

use super::cluster::Agent;
use super::machine::INSPECTION_TIMEOUT;
use crate::access::AgentAccess;
use crate::gaps::{gap, is_root};
use crate::installation::Installation;
use crate::model::coverage::{Fact, Gap, Reason};
use crate::model::network::firewall::{Firewalld, ForwardChain};
use crate::model::network::peers::{LiveMember, Outcomes, is_alive};

const TOPOLOGY_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for all probes, which need 12 s on an idle machine if a peer does not respond.
const PROBE_TIMEOUT: Duration = Duration::from_secs(30);

/// This machine's part in the container network.
pub(crate) enum Network {
    /// The machine has no network, and the cluster is not known to have one.
    Unused,
    /// Only other machines take part.
    NotJoined,
    /// The machine takes part, but its state cannot be read.
    Unreadable(Gap),
    Inspected(Box<Inspection>),
}

pub(crate) struct Inspection {
    pub(crate) status: Status,
    pub(crate) members: Fact<Vec<LiveMember>>,
    pub(crate) outcomes: Fact<Outcomes>,
    pub(crate) firewalld: Fact<Option<Firewalld>>,
    pub(crate) forward_chains: Fact<Vec<ForwardChain>>,
}

impl Network {
    pub(crate) fn status(&self) -> Option<&Status> {
        match self {
            Self::Inspected(inspection) => Some(&inspection.status),
            Self::Unused | Self::NotJoined | Self::Unreadable(_) => None,
        }
    }
}

pub(super) async fn examine(
    settings: &Installation,
    access: &dyn AgentAccess,
    agent: Result<&Agent, Gap>,
) -> Network {
    let machine = Machine::default();
    if machine.has_network() {
        let inspection = inspect(&machine, agent.and_then(Agent::live_members)).await;
        inspection.map(Box::new).map_or_else(Network::Unreadable, Network::Inspected)
    } else if agent.is_ok() && cluster_has_network(settings, access).await {
        Network::NotJoined
    } else {
        Network::Unused
    }
}

/// A failed request counts as `false`, so that a cluster without the network never gets a skipped check for it.
async fn cluster_has_network(settings: &Installation, access: &dyn AgentAccess) -> bool {
    let Ok(client) = settings.client(access) else { return false };
    let request = client.get_json::<Topology>("/v1/network/topology", &[("stale", "")]);
    matches!(tokio::time::timeout(TOPOLOGY_TIMEOUT, request).await, Ok(Ok(topology)) if !topology.peers.is_empty())
}

async fn inspect(machine: &Machine, members: Result<Vec<LiveMember>, Gap>) -> Result<Inspection, Gap> {
    if !is_root() {
        return Err(Reason::Root.gap("only root can inspect the container network and probe its tunnels"));
    }
    let status = tokio::time::timeout(INSPECTION_TIMEOUT, corediscover_network::inspect(machine)).await;
    let status = status.context("cannot inspect the container network").flatten().map_err(gap)?;
    let (outcomes, firewalld, forward_chains) = tokio::join!(
        probe_peers(&status, members.as_deref().ok()),
        firewall::firewalld(),
        firewall::forward_chains()
    );
    Ok(Inspection {
        status,
        members: members.into(),
        outcomes: outcomes.into(),
        firewalld: firewalld.into(),
        forward_chains: forward_chains.into(),
    })
}

/// Probes all peers except those that are known to be down.
async fn probe_peers(status: &Status, members: Option<&[LiveMember]>) -> Result<Outcomes, Gap> {
    // A missing route or bridge would look like a blocked port.
    let is_set_up = status.problems.iter().all(|problem| problem.kind != ProblemKind::Device);
    let Some(device) = status.device.filter(|_| is_set_up) else {
        return Err(
            Reason::Failure.gap("the tunnels cannot be probed until the devices and routes are set up")
        );
    };
    let peers = status.peers.iter().filter(|peer| members.is_none_or(|members| is_alive(peer, members)));
    let addresses: Vec<_> = peers.map(|peer| peer.address).collect();
    let mtu = u16::try_from(device.mtu).unwrap_or(u16::MAX);
    program::within("probe the tunnels", PROBE_TIMEOUT, move || probe::run(DEVICE, &addresses, mtu))
        .await
        .map_err(gap)
}
