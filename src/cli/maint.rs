//! `corediscover maint`: puts a service or the whole node into maintenance mode. The messages match Consul's.

use anyhow::Context as _;
use corediscover_catalog::health::{NODE_MAINTENANCE, SERVICE_MAINTENANCE_PREFIX};
use corediscover_client::{Client, Reply};

use super::connection::{ConnectionArgs, explain};
use super::output::listed;
use super::{EXIT_SUCCESS, Output, block_on};

/// Arguments of `maint`; without any, it shows what is in maintenance.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Enable maintenance mode.
    #[arg(long)]
    enable: bool,
    /// Disable maintenance mode.
    #[arg(long)]
    disable: bool,
    /// Reason for the maintenance, shown in the health check.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    reason: String,
    /// Apply to the service with this ID instead of the whole node.
    #[arg(long, value_name = "ID", default_value = "", hide_default_value = true)]
    service: String,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let mistake = match (args.enable, args.disable) {
        (true, true) => Some("Only one of -enable or -disable may be provided"),
        (false, _) if !args.reason.is_empty() => Some("Reason may only be provided with -enable"),
        (false, false) if !args.service.is_empty() => Some("Service requires either -enable or -disable"),
        _ => None,
    };
    if let Some(mistake) = mistake {
        return Ok(output.refuse(mistake));
    }
    let client = args.connection.one_agent_client("maint")?;
    let text = block_on(async {
        let own = explain(client.agent_self().await, "Error querying Consul agent")?;
        let node = own["Config"]["NodeName"].as_str().context("the agent did not report its node name")?;
        if args.enable || args.disable { change(&args, &client).await } else { list(&client, node).await }
    })?;
    output.data(&text)?;
    Ok(EXIT_SUCCESS)
}

async fn change(args: &Args, client: &Client) -> anyhow::Result<String> {
    let (doing, done) = if args.enable { ("enabling", "enabled") } else { ("disabling", "disabled") };
    if !args.service.is_empty() {
        let changed = client.service_maintenance(&args.service, args.enable, &args.reason).await;
        explain(changed, &format!("Error {doing} service maintenance"))?;
        return Ok(format!("Service maintenance is now {done} for {:?}\n", args.service));
    }
    let enable = if args.enable { "true" } else { "false" };
    let query = [("enable", enable), ("reason", args.reason.as_str())];
    let changed = client.put("/v1/agent/maintenance", &query, "").await;
    explain(changed.and_then(Reply::accepted), &format!("Error {doing} node maintenance"))?;
    Ok(format!("Node maintenance is now {done}\n"))
}

async fn list(client: &Client, node: &str) -> anyhow::Result<String> {
    let checks = explain(client.agent_checks().await, "Error getting checks")?;
    let shown = checks.values().filter_map(|check| {
        let reason = listed(&check.notes);
        if check.id == NODE_MAINTENANCE {
            Some(format!("Node:\n  Name:   {node}\n  Reason: {reason}\n\n"))
        } else if check.id.starts_with(SERVICE_MAINTENANCE_PREFIX) {
            Some(format!("Service:\n  ID:     {}\n  Reason: {reason}\n\n", listed(&check.service_id)))
        } else {
            None
        }
    });
    Ok(shown.collect())
}
