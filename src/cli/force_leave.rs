//! `corediscover force-leave`: marks a failed member as having left.

use std::time::Duration;

use corediscover_base::url::escape;
use corediscover_catalog::schedule::STATE_PATH;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::rows::Phase;
use corediscover_client::{Client, ClientError, Member, Reply};
use corediscover_network::cluster;

use super::connection::{ConnectionArgs, explain};
use super::{EXIT_SUCCESS, Output, block_on, usage_of};

/// The `Status` of a live member in the API.
const ALIVE: u8 = 1;
/// Operators use this command during outages, when no server may respond.
const PINS_TIMEOUT: Duration = Duration::from_secs(3);

/// Arguments of `force-leave`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Remove the member from the member list immediately.
    #[arg(long)]
    prune: bool,
    /// Remove an unreachable datacenter, or one of its servers (`NODE.DATACENTER`).
    #[arg(long)]
    wan: bool,
    /// Name of the member. Unless it is alive, it also loses its addresses in the container network.
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let [node] = args.nodes.as_slice() else {
        let usage = usage_of("force-leave");
        let text = format!("A single node name must be specified to force leave.\n\n{usage}");
        return Ok(output.refuse(text.trim_end()));
    };
    let client = args.connection.local_client()?;
    let path = format!("/v1/agent/force-leave/{}", escape(node));
    let query: Vec<_> =
        args.prune.then_some(("prune", "")).into_iter().chain(args.wan.then_some(("wan", "1"))).collect();
    let response = block_on(async { Ok(client.put(&path, &query, "").await.and_then(Reply::accepted)) })?;
    explain(response, "Error force leaving")?;
    // The command has succeeded, even if the token may not read the topology or the agent is too old to have one.
    if block_on(async { Ok(is_live_peer(&client, node).await.unwrap_or(false)) })? {
        output.note(&format!(
            "note: the live member {node} stays in the container network. If that machine is down, repeat the command \
             once `corediscover members` lists it as failed"
        ));
    }
    if !args.wan
        && let Some(warning) = block_on(async { Ok(pinned_data_warning(&client, node).await) })?
    {
        output.note(&warning);
    }
    Ok(EXIT_SUCCESS)
}

/// Names the units whose data is on the machine, so that the operator does not give up its disks unknowingly.
async fn pinned_data_warning(client: &Client, node: &str) -> Option<String> {
    let request = client.get_json::<Overview>(STATE_PATH, &[("stale", "")]);
    let overview = tokio::time::timeout(PINS_TIMEOUT, request).await.ok()?.ok()?;
    let is_pinned = |name: &String| overview.pins.get(name).is_some_and(|pin| pin.node == node);
    let units =
        overview.units.iter().filter(|(name, unit)| unit.desired > Phase::Inactive && is_pinned(name));
    let names: Vec<&str> = units.map(|(name, _)| name.as_str()).collect();
    (!names.is_empty()).then(|| {
        format!(
            "warning: {node} may have the only copy of the data of {}. Keep its disks: this command deletes no data, \
             and the pins stay. `corediscover status` shows how to start these units on another machine, with or \
             without a backup",
            names.join(", ")
        )
    })
}

async fn is_live_peer(client: &Client, node: &str) -> Result<bool, ClientError> {
    let members: Vec<Member> = client.get_json("/v1/agent/members", &[]).await?;
    Ok(members.iter().any(|member| member.name == node && member.status == ALIVE)
        && cluster::topology(client, &[("stale", "")]).await?.peers.iter().any(|peer| peer.node == node))
}
