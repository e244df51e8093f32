//! Queries the agent about itself and the cluster.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::Context as _;

use crate::agent::membership::PORT;
use crate::cli::status;
use crate::client::{Client, ClientError, Member};
use crate::hint::causes;
use crate::model::doctor::cluster::{AgentUnavailable, AgentView};
use crate::model::doctor::cluster_key::Gossip;
use crate::model::doctor::gossip_port::{self, LocalMachine};
use crate::model::doctor::identity;
use crate::model::membership::TAG_KEYS;
use crate::model::names::ClusterId;
use crate::model::resolved::firewall::Firewall;
use crate::model::sync::servers::{TAG_CLUSTER, TAG_NODE_ID};

/// Total timeout for all requests to the agent. A hung agent may never accept the connection or never respond.
const ANSWER_WAIT: Duration = Duration::from_secs(20);

/// Status code of an alive member in the agent's responses.
const ALIVE: u8 = 1;

/// The state that a running agent reports about itself and its cluster.
#[derive(Debug, Clone)]
pub(super) struct Agent {
    /// The agent's view of the cluster.
    pub(super) told: AgentView,
    /// The cluster's members, reduced to the fields that the identity check needs.
    pub(super) members: Vec<identity::Member>,
    /// ID of the agent's cluster.
    pub(super) cluster: Option<ClusterId>,
    /// The address that the agent advertises.
    pub(super) address: IpAddr,
    /// The agent's node name.
    pub(super) node: String,
    /// The agent's gossip port.
    pub(super) port: u16,
    /// State of gossip encryption.
    pub(super) gossip: Gossip,
}

impl Agent {
    /// Returns the facts needed to suggest firewall rules for this machine.
    pub(super) fn here(&self, firewall: Firewall) -> LocalMachine {
        let others = self.members.iter().filter(|member| member.name != self.node);
        let others: Vec<IpAddr> = others.filter_map(|member| member.address.parse().ok()).collect();
        // If the prefix length is unknown, the rules list each machine separately.
        let machine = crate::host::address::facts().ok();
        let prefix = machine.and_then(|machine| Some(machine.interface_of(self.address)?.prefix));
        let others = gossip_port::others(self.address, prefix, &others);
        LocalMachine { node: self.node.clone(), port: self.port, firewall, others }
    }
}

/// Queries the agent. The error distinguishes a rejected request from an agent that does not respond.
pub(super) async fn ask(client: anyhow::Result<Client>) -> Result<Agent, AgentUnavailable> {
    let client = client.map_err(|error| AgentUnavailable::Refused(causes(&error)))?;
    match tokio::time::timeout(ANSWER_WAIT, read(&client)).await {
        Ok(Ok(agent)) => Ok(agent),
        Ok(Err(error)) if is_refusal(&error) => Err(AgentUnavailable::Refused(causes(&error))),
        Ok(Err(error)) => Err(AgentUnavailable::Silent(causes(&error))),
        Err(_) => Err(AgentUnavailable::Silent(format!("no response within {ANSWER_WAIT:?}"))),
    }
}

/// Whether the error only means that the agent requires a token or a certificate, and is otherwise healthy.
fn is_refusal(error: &anyhow::Error) -> bool {
    let Some(error) = error.downcast_ref::<ClientError>() else { return false };
    // The agent also returns 403 when no server is reachable to resolve the token, which is a cluster problem.
    let lacks_servers =
        matches!(error, ClientError::Status { body, .. } if body.contains("no server answers"));
    error.is_about_tls() || error.is_forbidden() && !lacks_servers
}

async fn read(client: &Client) -> anyhow::Result<Agent> {
    let own = client.agent_self().await?;
    let status = status::read(client).await?;
    let heard_millis_ago = client.leader_heard_millis_ago().await?;
    let (members, _) = client.agent_members().await?;
    let address = own["Member"]["Addr"].as_str().context("the agent does not report its address")?;
    let address = address.parse().with_context(|| format!("`{address}` is not an IP address"))?;
    let node = own["Member"]["Name"].as_str().context("the agent does not report its name")?.to_owned();
    let port = own["Member"]["Port"].as_u64().and_then(|port| u16::try_from(port).ok()).unwrap_or(PORT);
    let has_no_key = |member: &&Member| member.status == ALIVE && !member.tags.contains_key(TAG_KEYS);
    let gossip = Gossip {
        port,
        ring: own["Member"]["Tags"][TAG_KEYS].as_str().and_then(|state| state.parse().ok()),
        keyless: members.iter().filter(has_no_key).map(|member| member.name.clone()).collect(),
    };
    let cluster = own["Member"]["Tags"][TAG_CLUSTER].as_str().map(str::to_owned);
    Ok(Agent {
        cluster: cluster.as_deref().and_then(|cluster| cluster.parse().ok()),
        told: AgentView {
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

#[cfg(test)]
mod tests {
    use super::{ClientError, is_refusal};

    #[test]
    fn only_token_errors_count_as_refusals() {
        for (code, body, refuses) in [
            (403, "Permission denied: anonymous token lacks permission 'agent:read'", true),
            (403, "ACL not found", true),
            (403, "Permission denied: no server answers, and this agent does not know the token", false),
            (500, "No cluster leader", false),
        ] {
            let error = ClientError::Status { code, body: body.to_owned() };
            assert_eq!(is_refusal(&error.into()), refuses, "{body}");
        }
    }
}
