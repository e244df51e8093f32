//! Collects all inputs of the checks. Every input whose collection can fail is a [`Fact`].

use super::cluster::{self, Agent};
use super::gaps::{gap, is_root};
use super::machine::{self, Disk};
use super::settings::Settings;
use super::store::{self, Store};
use super::{environment, names, proxy, tokens, volumes};
use crate::host::modes::Modes;
use crate::host::program;
use crate::host::tls::TlsFiles;
use crate::model::address::Facts as Addresses;
use crate::model::doctor::certificates::{self, Role};
use crate::model::doctor::cluster::AgentUnavailable;
use crate::model::doctor::coverage::{Fact, Gap, Reason};
use crate::model::doctor::ports::Listener;
use crate::model::doctor::resolver::{Answer, ContainerLookup};
use crate::model::doctor::{Finding, cluster_key, docker, identity, open_docker, resolver, units};
use crate::model::protection::{DefectKind, Protection};
use crate::model::resolved::firewall::Firewall;
use crate::model::scheduler::overview::Overview;

/// The state of this machine and its cluster.
pub(super) struct Facts {
    pub(super) agent: Fact<Agent>,
    /// The full error, if `agent` is missing.
    pub(super) agent_error: Option<AgentUnavailable>,
    /// All members. The fact is missing if ACLs hide any of them.
    pub(super) members: Fact<Vec<identity::Member>>,
    pub(super) protection: Fact<Protection>,
    /// The certificates according to the agent, or else according to its configuration.
    pub(super) certificates: Fact<certificates::Facts>,
    /// The findings for the machine's tokens and for each unit's token.
    pub(super) tokens: Vec<Fact<Vec<Finding>>>,
    pub(super) store: Store,
    pub(super) units: Fact<units::Facts>,
    pub(super) listeners: Fact<Vec<Listener>>,
    pub(super) addresses: Fact<Addresses>,
    pub(super) disk: Disk,
    pub(super) resolver: Fact<resolver::Facts>,
    pub(super) library: Fact<Answer>,
    pub(super) inside: Fact<ContainerLookup>,
    pub(super) docker: Fact<docker::Facts>,
    pub(super) open_docker: Fact<open_docker::Facts>,
    pub(super) synchronised: Fact<bool>,
    pub(super) files: Fact<Modes>,
    /// Whether the resolver is known to need port 53.
    pub(super) needs_port_53: bool,
    /// Affects only the suggested commands.
    pub(super) firewall: Firewall,
    pub(super) notes: Vec<String>,
    /// `None` if the cluster has no scheduler, or `agent` has a gap for it.
    pub(super) scheduler: Option<Overview>,
    /// The findings for the scheduler's units that have local data and no pin.
    pub(super) volumes: Fact<Vec<Finding>>,
    /// `None` if the cluster is not federated, or `agent` has a gap for that.
    pub(super) federation: Option<crate::model::federation::Report>,
}

impl Facts {
    /// Collects the facts, concurrently where possible.
    pub(super) async fn collect(settings: &Settings) -> Self {
        let (agent, store, listeners, resolver, docker, units, disk, public) = tokio::join!(
            cluster::ask(settings.client()),
            store::ask(settings),
            machine::listeners(),
            names::ask(settings),
            machine::docker(settings),
            machine::units(settings),
            machine::disk(settings),
            proxy::note(settings),
        );
        let agent_error = agent.as_ref().err().map(cluster::unavailable);
        let agent = agent.map_err(|gap| gap.reason.gap(cluster::unavailable(&gap).in_short()));
        let known = || agent.as_ref().map_err(Gap::clone);
        let (open_docker, inside, synchronised, library, said, firewall, files, certificates, tokens) = tokio::join!(
            machine::open_docker(&listeners),
            names::inside(settings, &docker, &resolver),
            machine::is_synchronised(),
            names::library(settings),
            names::said(settings, &resolver),
            names::find_firewall(),
            machine::files(settings),
            read_certificates(settings, agent.as_ref().ok()),
            tokens::examine(settings, known(), units.as_ref().ok()),
        );
        let scheduler = agent.as_ref().ok().and_then(|agent| agent.scheduler.clone());
        let volumes = volumes::examine(settings, scheduler.as_ref()).await;
        let needs_port_53 = resolver.as_ref().is_ok_and(|found| found.is_plain);
        let resolver =
            resolver.map(|found| found.facts(settings, &docker, &library, &inside, said, firewall.clone()));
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
            volumes: volumes.into(),
            federation: agent.as_ref().ok().and_then(|agent| agent.federation.clone()),
            agent: agent.into(),
            agent_error,
            certificates: certificates.into(),
            tokens: tokens.into_iter().map(Fact::from).collect(),
            store,
            units: units.into(),
            listeners: listeners.into(),
            addresses: crate::host::address::facts().map_err(gap).into(),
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
        }
    }

    /// Whether an agent responds, even if only with a refusal.
    pub(super) fn agent_responds(&self) -> bool {
        !matches!(self.agent_error, Some(AgentUnavailable::Silent(_)))
    }
}

async fn read_certificates(settings: &Settings, agent: Option<&Agent>) -> Result<certificates::Facts, Gap> {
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
        program::within("read the certificates", machine::LOOK_WAIT, inspect).await.map_err(gap)?;
    let unreadable =
        certificates.iter().flat_map(|tls| &tls.defects).find(|one| one.kind == DefectKind::Unreadable);
    if let Some(defect) = unreadable.filter(|_| !is_root()) {
        return Err(Reason::Root.gap(&defect.detail));
    }
    Ok(certificates::Facts { certificates, rejections: Vec::new(), role, now })
}
