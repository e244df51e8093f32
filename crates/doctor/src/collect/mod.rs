//! Collects all inputs of the checks. Every input whose collection can fail is a [`Fact`].

mod cluster;
pub(crate) mod environment;
mod machine;
mod names;
pub(crate) mod network;
mod proxy;
mod store;
mod token_files;
mod tokens;

use corediscover_base::address::Facts as Addresses;
use corediscover_base::host_facts::Listener;
use corediscover_base::protection::{DefectKind, Protection};
use corediscover_catalog::schedule::overview::Overview;
use corediscover_host::modes::Modes;
use corediscover_host::program;
use corediscover_host::tls::TlsFiles;
use corediscover_resolver::model::firewall::Firewall;

use self::cluster::Agent;
use self::machine::Disk;
use self::network::Network;
use self::store::Store;
use crate::access::AgentAccess;
use crate::gaps::{gap, is_root};
use crate::installation::Installation;
use crate::model::certificates::{self, Role};
use crate::model::cluster::AgentUnavailable;
use crate::model::coverage::{Fact, Gap, Reason};
use crate::model::resolver::{Answer, ContainerLookup};
use crate::model::{Finding, cluster_key, docker, identity, open_docker, resolver, units};

/// The state of this machine and its cluster.
pub(crate) struct Observations {
    pub(crate) agent: Fact<Agent>,
    /// The full error, if `agent` is missing.
    pub(crate) agent_error: Option<AgentUnavailable>,
    /// All members. The fact is missing if ACLs hide any of them.
    pub(crate) members: Fact<Vec<identity::Member>>,
    pub(crate) protection: Fact<Protection>,
    /// The certificates according to the agent, or else according to its configuration.
    pub(crate) certificates: Fact<certificates::Facts>,
    /// The findings for the machine's tokens and for each unit's token.
    pub(crate) tokens: Vec<Fact<Vec<Finding>>>,
    pub(crate) store: Store,
    pub(crate) units: Fact<units::Facts>,
    pub(crate) listeners: Fact<Vec<Listener>>,
    pub(crate) addresses: Fact<Addresses>,
    pub(crate) disk: Disk,
    pub(crate) resolver: Fact<resolver::Facts>,
    pub(crate) library: Fact<Answer>,
    pub(crate) inside: Fact<ContainerLookup>,
    pub(crate) docker: Fact<docker::Facts>,
    pub(crate) open_docker: Fact<open_docker::Facts>,
    pub(crate) synchronised: Fact<bool>,
    pub(crate) files: Fact<Modes>,
    /// Whether the resolver is known to need port 53.
    pub(crate) needs_port_53: bool,
    /// Affects only the suggested commands.
    pub(crate) firewall: Firewall,
    pub(crate) notes: Vec<String>,
    /// `None` if the cluster has no scheduler, or `agent` has a gap for it.
    pub(crate) scheduler: Option<Overview>,
    /// `None` if the cluster is not federated, or `agent` has a gap for that.
    pub(crate) federation: Option<corediscover_catalog::federation::Report>,
    pub(crate) acme: Option<corediscover_catalog::acme::Report>,
    pub(crate) snapshots: Option<corediscover_catalog::backups::Report>,
    pub(crate) volume_backups: Option<corediscover_catalog::volume_backups::Report>,
    pub(crate) network: Network,
}

impl Observations {
    /// Collects the facts, concurrently where possible.
    pub(crate) async fn collect(settings: &Installation, access: &dyn AgentAccess) -> Self {
        let (agent, store, listeners, resolver, docker, units, disk, public) = tokio::join!(
            cluster::query(settings.client(access)),
            store::query(settings),
            machine::listeners(),
            names::query(settings),
            machine::docker(settings),
            machine::units(settings),
            machine::disk(settings),
            proxy::note(settings, access),
        );
        let agent_error = agent.as_ref().err().map(cluster::unavailable);
        let agent = agent.map_err(|gap| gap.reason.gap(cluster::unavailable(&gap).in_short()));
        let known = || agent.as_ref().map_err(Gap::clone);
        let (
            open_docker,
            inside,
            synchronised,
            library,
            unit_error,
            firewall,
            files,
            certificates,
            tokens,
            network,
        ) = tokio::join!(
            machine::open_docker(&listeners),
            names::inside(settings, &docker, &resolver),
            machine::is_synchronised(),
            names::library(settings),
            names::unit_error(settings, &resolver),
            names::find_firewall(),
            machine::files(settings),
            read_certificates(settings, agent.as_ref().ok()),
            tokens::examine(settings, access, known(), units.as_ref().ok()),
            Box::pin(network::examine(settings, access, known())),
        );
        let scheduler = agent.as_ref().ok().and_then(|agent| agent.scheduler.clone());
        let needs_port_53 = resolver.as_ref().is_ok_and(|found| found.is_plain);
        let resolver = resolver
            .map(|found| found.facts(settings, &docker, &library, &inside, unit_error, firewall.clone()));
        Self {
            notes: cluster_key::remarks(&cluster_key::Facts {
                gossip: agent.as_ref().ok().map(|agent| agent.gossip.clone()),
                open_etcd: store.open_with_key(),
                user_data: machine::may_expose_user_data(&docker),
            })
            .into_iter()
            .chain(public)
            .chain(environment::podman_note(settings))
            .collect(),
            members: known().and_then(Agent::all_members).into(),
            protection: known().and_then(|agent| agent.protection.clone()).into(),
            scheduler,
            federation: agent.as_ref().ok().and_then(|agent| agent.federation.clone()),
            acme: agent.as_ref().ok().and_then(|agent| agent.acme.clone()),
            snapshots: agent.as_ref().ok().and_then(|agent| agent.snapshots.clone()),
            volume_backups: agent.as_ref().ok().and_then(|agent| agent.volume_backups.clone()),
            agent: agent.into(),
            agent_error,
            certificates: certificates.into(),
            tokens: tokens.into_iter().map(Fact::from).collect(),
            store,
            units: units.into(),
            listeners: listeners.into(),
            addresses: corediscover_host::address::facts().map_err(gap).into(),
            disk,
            resolver: resolver.into(),
            library: library.into(),
            inside: inside.into(),
            docker: docker.into(),
            open_docker: open_docker.into(),
            synchronised: synchronised.into(),
            files: files.into(),
            needs_port_53,
            firewall,
            network,
        }
    }

    /// Whether an agent responds, even if only with a refusal.
    pub(crate) fn agent_responds(&self) -> bool {
        !matches!(self.agent_error, Some(AgentUnavailable::Silent(_)))
    }
}

async fn read_certificates(
    settings: &Installation,
    agent: Option<&Agent>,
) -> Result<certificates::Facts, Gap> {
    let configured = if settings.is_server { Role::Server } else { Role::Spare };
    let role = agent.map_or(configured, |agent| agent.role);
    let now = jiff::Timestamp::now().as_second();
    if let Some(Ok(Protection { certificates, rejections, .. })) = agent.map(|agent| agent.protection.clone())
    {
        return Ok(certificates::Facts { certificates, rejections, role, now });
    }
    let files = settings.tls_files.clone();
    let inspect = move || Ok(files.iter().map(TlsFiles::inspect).collect::<Vec<_>>());
    let certificates =
        program::within("read the certificates", machine::INSPECTION_TIMEOUT, inspect).await.map_err(gap)?;
    let unreadable =
        certificates.iter().flat_map(|tls| &tls.defects).find(|one| one.kind == DefectKind::Unreadable);
    if let Some(defect) = unreadable.filter(|_| !is_root()) {
        return Err(Reason::Root.gap(&defect.detail));
    }
    Ok(certificates::Facts { certificates, rejections: Vec::new(), role, now })
}
