//! `corediscover rtt`: estimates the round-trip time between two nodes.

use anyhow::Context as _;
use corediscover_catalog::state::tables::coordinates::vivaldi::Coordinate;
use corediscover_host::hint::HINT_PREFIX;
use serde::Deserialize;

use super::connection::{ConnectionArgs, explain};
use super::{EXIT_FAILED, EXIT_SUCCESS, Output, block_on, usage_of};

/// Arguments of `rtt`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Use the WAN coordinates of servers, named `NODE.DATACENTER`.
    #[arg(long)]
    wan: bool,
    /// One or two node names; the second defaults to the agent's node.
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Row {
    node: String,
    coord: Coordinate,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Datacenter {
    datacenter: String,
    coordinates: Vec<Row>,
}

impl Datacenter {
    /// Returns the datacenter's servers, named as `--wan` expects.
    fn servers(self) -> impl Iterator<Item = Row> {
        let Self { datacenter, coordinates } = self;
        coordinates.into_iter().map(move |row| Row { node: format!("{}.{datacenter}", row.node), ..row })
    }
}

/// Runs the command. The messages match Consul's.
pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    if !(1..=2).contains(&args.nodes.len()) {
        output.note(format!("One or two node names must be specified\n\n{}", usage_of("rtt")).trim_end());
        return Ok(EXIT_FAILED);
    }
    if args.wan && args.nodes.iter().any(|name| !name.contains('.')) {
        output.note("Node names must be specified as <node name>.<datacenter> with -wan");
        return Ok(EXIT_FAILED);
    }
    if args.nodes.len() == 1 {
        // The second node is the agent's own.
        args.connection.require_one_machine("rtt")?;
    }
    let client = args.connection.client()?;
    let response = block_on(async {
        let mut nodes = args.nodes.clone();
        if nodes.len() == 1 {
            let own = explain(client.agent_self().await, "Unable to look up agent info")?;
            if args.wan && own["Config"]["Server"] == false {
                anyhow::bail!(
                    "this agent is a client and has no WAN coordinate; name two servers from `members --wan`"
                );
            }
            let config = &own["Config"];
            let name = config["NodeName"].as_str().context("the agent did not report its node name")?;
            let datacenter = config["Datacenter"].as_str().unwrap_or_default();
            nodes.push(if args.wan { format!("{name}.{datacenter}") } else { name.to_owned() });
        }
        let rows = if args.wan {
            let all = client.get_json::<Vec<Datacenter>>("/v1/coordinate/datacenters", &[]).await;
            all.map(|all| all.into_iter().flat_map(Datacenter::servers).collect())
        } else {
            client.get_json::<Vec<Row>>("/v1/coordinate/nodes", &args.connection.query()).await
        };
        Ok((nodes, explain(rows, "Error getting coordinates")?))
    });
    let (nodes, rows) = response?;
    let find = |name: &String| {
        let found = rows.iter().find(|row| row.node.eq_ignore_ascii_case(name));
        found.ok_or_else(|| format!("Could not find a coordinate for node {name:?}"))
    };
    let time = match find(&nodes[0]).and_then(|one| Ok(one.coord.distance(&find(&nodes[1])?.coord))) {
        Ok(time) => time,
        Err(text) => {
            output.note(&format!(
                "{text}\n{HINT_PREFIX}an agent publishes its coordinate within 15 s of starting; after an upgrade, \
                 coordinates appear one hour after the last server was upgraded"
            ));
            return Ok(EXIT_FAILED);
        }
    };
    let kind = if args.wan { "WAN" } else { "LAN" };
    let millis = time.as_secs_f64() * 1000.0;
    output.data(&format!(
        "Estimated {} <-> {} rtt: {millis:.3} ms (using {kind} coordinates)\n",
        nodes[0], nodes[1]
    ))?;
    Ok(EXIT_SUCCESS)
}
