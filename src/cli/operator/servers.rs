//! `operator servers`: shows and sets the number of servers, and replaces dead ones.

use corediscover_client::{Client, ClientError, Reply};
use corediscover_doctor::status::servers::lines;
use serde_json::Value;

use crate::cli::connection::{ConnectionArgs, explain};
use crate::cli::{EXIT_SUCCESS, Output, block_on};

/// Arguments of `operator servers`; without a subcommand it prints the current state.
#[derive(clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(subcommand)]
    command: Option<ServersCommand>,
}

#[derive(clap::Subcommand)]
enum ServersCommand {
    /// Set the number of servers. Machines are promoted or demoted one at a time.
    Set {
        #[command(flatten)]
        connection: ConnectionArgs,
        /// Number of servers: use 3 to tolerate one failure, or 5 to tolerate two.
        count: u32,
    },
    /// Replace a server with a client now. Applies the current proposal unless --old or --new is given.
    Replace {
        #[command(flatten)]
        connection: ConnectionArgs,
        /// The server to remove [default: the dead one].
        #[arg(long)]
        old: Option<String>,
        /// The client to promote [default: the best candidate].
        #[arg(long)]
        new: Option<String>,
    },
    /// Cancel the promotion that is in progress. The machine stays a client, and autopilot tries the others first.
    Cancel {
        #[command(flatten)]
        connection: ConnectionArgs,
    },
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        None => {
            let report = read(&args.connection.client()?)?;
            let text =
                if args.json { serde_json::to_string_pretty(&report)? } else { lines(&report).join("\n") };
            output.data(&(text + "\n"))?;
        }
        Some(ServersCommand::Set { connection, count }) => {
            let client = connection.client()?;
            let text = count.to_string();
            put(&client, "/v1/operator/servers", &[("count", &text)], "Error setting the number of servers")?;
            output.data(&format!("The number of servers is set to {count}\n"))?;
        }
        Some(ServersCommand::Replace { connection, old, new }) => {
            let client = connection.client()?;
            let query = [("old", old.as_deref()), ("new", new.as_deref())];
            let query: Vec<(&str, &str)> =
                query.into_iter().filter_map(|(key, value)| Some((key, value?))).collect();
            put(&client, "/v1/operator/servers/replace", &query, "Error replacing a server")?;
            output.data("The replacement has started; `operator servers` shows its progress\n")?;
        }
        Some(ServersCommand::Cancel { connection }) => {
            put(&connection.client()?, "/v1/operator/servers/cancel", &[], "Error cancelling the change")?;
            output.data(
                "The change is cancelled; if a server is still missing, autopilot chooses another client\n",
            )?;
        }
    }
    Ok(EXIT_SUCCESS)
}

fn put(client: &Client, path: &str, query: &[(&str, &str)], what: &str) -> anyhow::Result<()> {
    let response = block_on(async { Ok(client.put(path, query, "").await.and_then(Reply::accepted)) })?;
    explain(response, what).map(drop)
}

/// Fetches the leader's report on the servers.
pub(super) fn read(client: &Client) -> anyhow::Result<Value> {
    explain(block_on(async { Ok(fetch(client).await) })?, "Error getting the server report")
}

async fn fetch(client: &Client) -> Result<Value, ClientError> {
    client.get_json("/v1/operator/servers", &[]).await
}
