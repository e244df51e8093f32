//! Queries the agent about itself and the cluster.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_base::names::ClusterId;
use corediscover_base::protection::Protection;
use corediscover_catalog::acl::{Announcement, Enforcement, SecurityMode, SecurityStatus};
use corediscover_catalog::api::debug_config::{CLUSTER_ACL_POLICY, CLUSTER_SECURITY_MODE};
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::sync::servers::{ServerSettings, TAG_NOMINATION, TAG_SERVER_SETTINGS, TAG_SPARE};
use corediscover_client::{Client, Member};
use corediscover_gossip::{TAG_CLUSTER, TAG_KEYS, TAG_NODE_ID};
use corediscover_resolver::model::firewall::Firewall;

use crate::gaps::gap;
use crate::installation::GOSSIP_PORT;
use crate::model::certificates::Role;
use crate::model::cluster::{AgentUnavailable, AgentView, Disagreement};
use crate::model::cluster_key::Gossip;
use crate::model::coverage::{Gap, Reason};
use crate::model::gossip_port::{self, LocalMachine};
use crate::model::network::peers::LiveMember;
use crate::model::{identity, security};
use crate::status;

/// Total timeout for all requests to the agent. A hung agent may never accept the connection or never respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// Status code of an alive member in the agent's responses.
const ALIVE: u8 = 1;
/// Status code of a failed member.
const FAILED: u8 = 4;

/// The state that a running agent reports about itself and its cluster.
#[derive(Debug, Clone)]
pub(crate) struct Agent {
    /// The agent's view of the cluster.
    pub(crate) view: AgentView,
    /// The parts of that view that are missing.
    pub(crate) gaps: Vec<Gap>,
    /// The cluster's members, reduced to the fields that the identity check needs.
    members: Vec<identity::Member>,
    /// ID of the agent's cluster.
    pub(crate) cluster: Option<ClusterId>,
    /// The address that the agent advertises.
    pub(crate) address: IpAddr,
    /// The agent's node name.
    pub(crate) node: String,
    /// The agent's gossip port.
    pub(crate) port: u16,
    /// State of gossip encryption.
    pub(crate) gossip: Gossip,
    pub(crate) role: Role,
    /// The reasons why no client could replace a server.
    pub(crate) no_replacement: Option<String>,
    pub(crate) security: SecurityStatus,
    /// The cluster's security mode, which can be weaker than the agent's.
    pub(crate) cluster_mode: SecurityMode,
    /// The cluster's ACL policy.
    pub(crate) policy: Enforcement,
    /// The live members that the token may see.
    pub(crate) alive: Vec<security::Member>,
    /// The names of the members that are down.
    pub(crate) failed: Vec<String>,
    pub(crate) protection: Result<Protection, Gap>,
    pub(crate) scheduler: Option<Overview>,
    pub(crate) federation: Option<corediscover_catalog::federation::Report>,
    pub(crate) acme: Option<corediscover_catalog::acme::Report>,
    pub(crate) snapshots: Option<corediscover_catalog::backups::Report>,
    pub(crate) volume_backups: Option<corediscover_catalog::volume_backups::Report>,
}

impl Agent {
    /// Returns the members, unless ACLs hide some of them.
    pub(crate) fn all_members(&self) -> Result<Vec<identity::Member>, Gap> {
        if self.view.disagreements.contains(&Disagreement::Hidden) {
            return Err(Reason::Token.gap("ACLs hide some members"));
        }
        Ok(self.members.clone())
    }

    /// Returns the live members with their incarnations, unless the agent's list is incomplete.
    pub(super) fn live_members(&self) -> Result<Vec<LiveMember>, Gap> {
        self.all_members()?;
        if self.view.is_alone() {
            return Err(Reason::NoLeader.gap("this agent has reached no other member"));
        }
        let live = self.alive.iter().filter_map(|member| {
            let incarnation = member.tags.get(TAG_NODE_ID)?;
            Some(LiveMember { name: member.name.clone(), incarnation: incarnation.clone() })
        });
        Ok(live.collect())
    }

    /// Returns the facts needed to suggest firewall rules for this machine.
    pub(crate) fn here(&self, firewall: Firewall) -> LocalMachine {
        let others = self.members.iter().filter(|member| member.name != self.node);
        let others: Vec<IpAddr> = others.filter_map(|member| member.address.parse().ok()).collect();
        // If the prefix length is unknown, the rules list each machine separately.
        let machine = corediscover_host::address::facts().ok();
        let prefix = machine.and_then(|machine| Some(machine.interface_of(self.address)?.prefix));
        let others = gossip_port::others(self.address, prefix, &others);
        LocalMachine { node: self.node.clone(), port: self.port, firewall, others }
    }
}

/// Queries the agent.
pub(super) async fn query(client: anyhow::Result<Client>) -> Result<Agent, Gap> {
    let client = client.map_err(gap)?;
    match tokio::time::timeout(RESPONSE_TIMEOUT, read(&client)).await {
        Ok(agent) => agent.map_err(gap).map_err(|gap| match gap.reason {
            Reason::Token | Reason::Tls | Reason::NoLeader => gap,
            // Any other response comes from a broken agent or from another program.
            _ => Reason::AgentDown.gap(gap.detail),
        }),
        Err(_) => Err(Reason::AgentDown.gap(format!("no response within {RESPONSE_TIMEOUT:?}"))),
    }
}

/// Distinguishes an agent that is unhealthy from one that this command cannot use.
pub(super) fn unavailable(gap: &Gap) -> AgentUnavailable {
    let why = gap.detail.clone();
    match gap.reason {
        Reason::AgentDown => AgentUnavailable::Silent(why),
        Reason::NoLeader => AgentUnavailable::Isolated(why),
        _ => AgentUnavailable::Refused(why),
    }
}

async fn read(client: &Client) -> anyhow::Result<Agent> {
    let own = status::read_self(client).await?;
    let status = status::read_with(client, &own).await?;
    let heard_millis_ago = client.leader_heard_millis_ago().await?;
    let (members, _) = client.agent_members().await?;
    let alive = members.iter().filter(|member| member.status == ALIVE).map(|member| security::Member {
        name: member.name.clone(),
        is_server: member.is_server(),
        tags: member.tags.clone(),
    });
    // A nominated client needs a server certificate before it can become a server.
    let is_server = own["Config"]["Server"] == true || own["Member"]["Tags"][TAG_NOMINATION].is_string();
    let settings =
        ServerSettings::from_tag(own["Member"]["Tags"][TAG_SERVER_SETTINGS].as_str().unwrap_or_default());
    let role = match (is_server, settings.is_preferred || own["Member"]["Tags"][TAG_SPARE].is_string()) {
        (true, _) => Role::Server,
        (false, true) => Role::Spare,
        (false, false) => Role::Client,
    };
    let address = own["Member"]["Addr"].as_str().context("the agent does not report its address")?;
    let address = address.parse().with_context(|| format!("`{address}` is not an IP address"))?;
    let node = own["Member"]["Name"].as_str().context("the agent does not report its name")?.to_owned();
    let port =
        own["Member"]["Port"].as_u64().and_then(|port| u16::try_from(port).ok()).unwrap_or(GOSSIP_PORT);
    let has_no_key = |member: &&Member| member.status == ALIVE && !member.tags.contains_key(TAG_KEYS);
    let gossip = Gossip {
        port,
        ring: own["Member"]["Tags"][TAG_KEYS].as_str().and_then(|state| state.parse().ok()),
        keyless: members.iter().filter(has_no_key).map(|member| member.name.clone()).collect(),
    };
    let cluster = own["Member"]["Tags"][TAG_CLUSTER].as_str().map(str::to_owned);
    Ok(Agent {
        scheduler: status.scheduler,
        federation: status.federation,
        acme: status.acme,
        snapshots: status.snapshots,
        volume_backups: status.volume_backups,
        cluster: cluster.as_deref().and_then(|cluster| cluster.parse().ok()),
        role,
        no_replacement: status.no_replacement,
        security: status.enforced,
        policy: Announcement::in_effect(own["DebugConfig"][CLUSTER_ACL_POLICY].as_str(), true)
            .unwrap_or_default(),
        cluster_mode: serde_json::from_value(own["DebugConfig"][CLUSTER_SECURITY_MODE].clone())
            .unwrap_or(status.enforced.mode),
        alive: alive.collect(),
        failed: members.iter().filter(|one| one.status == FAILED).map(|one| one.name.clone()).collect(),
        protection: status::protection_of(&own),
        gaps: status.gaps,
        view: AgentView {
            voters: status.voters.len(),
            disagreements: status.disagreements,
            cluster,
            peers: status.peers,
            heard_millis_ago,
        },
        members: members.into_iter().map(member).collect(),
        address,
        node,
        port,
        gossip,
    })
}

fn member(mut member: Member) -> identity::Member {
    identity::Member {
        alive: member.status == ALIVE,
        disk: member.tags.remove(TAG_NODE_ID),
        cluster: member.tags.remove(TAG_CLUSTER),
        name: member.name,
        address: member.addr,
    }
}
