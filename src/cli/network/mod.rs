//! `corediscover network`: manages the cluster's container networks.

mod daemon;
mod local;
mod status;

use anyhow::Context as _;
use clap::Subcommand;
use corediscover_base::table;
use corediscover_network::{Machine, cluster, wait_for_network};
use serde_json::json;

use super::connection::{ConnectionArgs, explain};
use super::{EXIT_SUCCESS, Output, block_on, remote};

/// Arguments of `network`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Create a network on all machines, for `docker run --network NAME`.
    Create {
        /// Lower-case letters, digits, `-` and `_`.
        name: String,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// List the cluster's networks.
    #[command(alias = "ls")]
    List {
        /// Print JSON.
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Delete a network from all machines.
    #[command(alias = "rm")]
    Delete {
        /// The network's name.
        name: String,
        /// Delete the network even if services are registered in it. Their containers lose their connections.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Show this machine's blocks, and its last handshake with each peer.
    ///
    /// Exits with status 1 if this machine has an error. A peer without a handshake is only a warning.
    Status(status::Args),
    /// Configure WireGuard, the firewall and Docker on this machine. Runs as corediscover-network.service.
    Run(daemon::Args),
    /// Remove the container network from this machine, and release its blocks.
    Leave(local::LeaveArgs),
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        Command::Create { name, connection } => create(&name, &connection, output)?,
        Command::List { json, connection } => list(json, &connection, output)?,
        Command::Delete { name, force, connection } => {
            let client = connection.local_client()?;
            block_on(async {
                explain(cluster::delete(&client, &name, force).await, "cannot delete the network")
            })?;
            output.data(&format!("Deleted the network {name}\n"))?;
        }
        Command::Status(args) => return status::run(args, output),
        Command::Run(args) => daemon::run(args)?,
        Command::Leave(args) => local::leave(args, output)?,
    }
    Ok(EXIT_SUCCESS)
}

fn create(name: &str, connection: &ConnectionArgs, output: &mut Output) -> anyhow::Result<()> {
    let client = connection.local_client()?;
    let is_new = block_on(async {
        let is_new = explain(cluster::create(&client, name).await, "cannot create the network")?;
        // The workstation does not get the network.
        if remote::tunnel().is_some() {
            return Ok(is_new);
        }
        wait_for_network(&Machine::default(), name)
            .await
            .with_context(|| format!("the cluster has the network {name}, but this machine cannot use it"))?;
        Ok(is_new)
    })?;
    output.data(&if is_new {
        format!("Created the network {name}\n")
    } else {
        format!("The network {name} already exists\n")
    })
}

fn list(json: bool, connection: &ConnectionArgs, output: &mut Output) -> anyhow::Result<()> {
    let client = connection.local_client()?;
    let topology = block_on(async {
        explain(cluster::topology(&client, &connection.query()).await, "cannot list the networks")
    })?;
    let networks = topology.networks.iter().map(|(name, number)| {
        (
            name,
            topology.settings.and_then(|settings| settings.subnet(*number)).map(|subnet| subnet.to_string()),
        )
    });
    if json {
        let rows: Vec<_> = networks.map(|(name, subnet)| json!({"name": name, "subnet": subnet})).collect();
        return output.data(&(serde_json::to_string_pretty(&rows)? + "\n"));
    }
    let mut rows = vec![["Network", "Subnet"].map(str::to_owned)];
    rows.extend(networks.map(|(name, subnet)| [name.clone(), subnet.unwrap_or_else(|| "-".to_owned())]));
    output.data(&table::lay_out(&rows))?;
    output.note(&match topology.settings {
        Some(settings) => format!(
            "note: the range {} holds {} of at most {} networks, and {} of at most {} machines",
            settings.range,
            topology.networks.len(),
            settings.max_networks(),
            topology.peers.len(),
            settings.max_machines
        ),
        None => "note: the container network is off; `corediscover fleet up --network HOST...` turns it on"
            .to_owned(),
    });
    Ok(())
}
