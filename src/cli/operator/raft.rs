//! `operator raft`: lists and changes the Raft peers, with Consul's output format.

use corediscover_client::{Client, Reply};
use corediscover_host::hint::HINT_PREFIX;
use serde_json::Value;

use super::servers;
use crate::cli::connection::{ConnectionArgs, explain};
use crate::cli::{EXIT_FAILED, EXIT_SUCCESS, Output, block_on, table};

/// Arguments of `operator raft`; without a subcommand it lists the servers.
#[derive(clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(subcommand)]
    command: Option<RaftCommand>,
}

#[derive(clap::Subcommand)]
enum RaftCommand {
    /// List the servers.
    ListPeers {
        #[command(flatten)]
        connection: ConnectionArgs,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Remove a server; its agent continues as a client.
    RemovePeer {
        #[command(flatten)]
        connection: ConnectionArgs,
        /// Address of the server's RPC port, as `ip:port`.
        #[arg(long)]
        address: Option<String>,
        /// ID of the server.
        #[arg(long)]
        id: Option<String>,
    },
    /// Transfer leadership to another server.
    TransferLeader {
        #[command(flatten)]
        connection: ConnectionArgs,
        /// ID of the new leader [default: the server with the longest log].
        #[arg(long)]
        id: Option<String>,
    },
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        None => {
            let client = args.connection.client()?;
            output.data(&peers(&client, &args.connection)?)?;
            output.data("\n")?;
            let report = servers::read(&client)?;
            output.data(&(corediscover_doctor::status::servers::lines(&report).join("\n") + "\n"))?;
        }
        Some(RaftCommand::ListPeers { connection, json }) => {
            let client = connection.client()?;
            if json {
                let configuration = configuration(&client, &connection)?;
                output.data(&(serde_json::to_string_pretty(&configuration)? + "\n"))?;
            } else {
                output.data(&peers(&client, &connection)?)?;
            }
        }
        Some(RaftCommand::RemovePeer { connection, address, id }) => {
            let (key, value) = match (&address, &id) {
                (Some(address), None) => ("address", address),
                (None, Some(id)) => ("id", id),
                (None, None) => {
                    return Ok(output.refuse(&format!(
                        "Error removing peer: an address or id is required for the peer to remove\n{HINT_PREFIX}`operator raft \
                         list-peers` shows both"
                    )));
                }
                _ => {
                    output.note("Error removing peer: cannot give both an address and id");
                    return Ok(EXIT_FAILED);
                }
            };
            let client = connection.client()?;
            let removed = block_on(async {
                Ok(client.delete("/v1/operator/raft/peer", &[(key, value)]).await.and_then(Reply::accepted))
            })?;
            explain(removed, "Error removing peer")?;
            output.data(&format!("Removed peer with {key} \"{value}\"\n"))?;
        }
        Some(RaftCommand::TransferLeader { connection, id }) => {
            let client = connection.client()?;
            let query: Vec<(&str, &str)> = id.iter().map(|id| ("id", id.as_str())).collect();
            let moved = block_on(async {
                let response = client.put("/v1/operator/raft/transfer-leader", &query, "").await;
                Ok(response.and_then(Reply::accepted))
            })?;
            explain(moved, "Error transferring leadership")?;
            output.data("Success\n")?;
        }
    }
    Ok(EXIT_SUCCESS)
}

fn configuration(client: &Client, connection: &ConnectionArgs) -> anyhow::Result<Value> {
    let query = connection.query();
    let response =
        block_on(async { Ok(client.get_json::<Value>("/v1/operator/raft/configuration", &query).await) })?;
    explain(response, "Error getting peers: Failed to retrieve raft configuration")
}

fn peers(client: &Client, connection: &ConnectionArgs) -> anyhow::Result<String> {
    Ok(rows(&configuration(client, connection)?))
}

/// Formats the peers as Consul's table.
fn rows(configuration: &Value) -> String {
    let none = Vec::new();
    let servers = configuration["Servers"].as_array().unwrap_or(&none);
    let index = |server: &Value| server["LastIndex"].as_u64().unwrap_or(0);
    let leads = |server: &Value| server["Leader"].as_bool().unwrap_or(false);
    let last = servers.iter().find(|server| leads(server)).map_or(0, index);
    let mut table = vec![
        ["Node", "ID", "Address", "State", "Voter", "RaftProtocol", "Commit Index", "Trails Leader By"]
            .map(str::to_owned),
    ];
    for server in servers {
        let text = |key: &str| server[key].as_str().unwrap_or_default().to_owned();
        let behind = match last.saturating_sub(index(server)) {
            _ if leads(server) => "-".to_owned(),
            1 => "1 commit".to_owned(),
            count => format!("{count} commits"),
        };
        table.push([
            text("Node"),
            text("ID"),
            text("Address"),
            if leads(server) { "leader" } else { "follower" }.to_owned(),
            server["Voter"].as_bool().unwrap_or(false).to_string(),
            text("ProtocolVersion"),
            index(server).to_string(),
            behind,
        ]);
    }
    table::lay_out(&table)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::rows;

    #[test]
    fn peers_are_printed_as_consul_prints_them() {
        let server = |node: &str, leader: bool, index: u64| {
            json!({
                "ID": format!("id-{node}"), "Node": node, "Address": "10.0.0.1:8300", "Leader": leader,
                "ProtocolVersion": "3", "Voter": true, "LastIndex": index,
            })
        };
        let configuration = json!({ "Servers": [server("a", true, 9), server("b", false, 8)] });
        assert_eq!(
            rows(&configuration),
            "Node  ID    Address        State     Voter  RaftProtocol  Commit Index  Trails Leader By\n\
             a     id-a  10.0.0.1:8300  leader    true   3             9             -\n\
             b     id-b  10.0.0.1:8300  follower  true   3             8             1 commit\n"
        );
    }
}
