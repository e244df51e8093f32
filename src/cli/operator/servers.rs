//! `operator servers`: shows and sets the number of servers, and replaces dead ones.

use serde_json::Value;

use crate::cli::connection::{ConnectionArgs, explain};
use crate::cli::{EXIT_SUCCESS, Output, block_on};
use crate::client::{Client, ClientError, Reply};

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
    /// Replace a server with a client now. Applies the current proposal unless -old or -new is given.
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
    let answer = block_on(async { Ok(client.put(path, query, "").await.and_then(Reply::accepted)) })?;
    explain(answer, what).map(drop)
}

/// Fetches the leader's report on the servers.
pub(super) fn read(client: &Client) -> anyhow::Result<Value> {
    explain(block_on(async { Ok(fetch(client).await) })?, "Error getting the server report")
}

async fn fetch(client: &Client) -> Result<Value, ClientError> {
    client.get_json("/v1/operator/servers", &[]).await
}

/// Formats the report as human-readable lines.
pub(in crate::cli) fn lines(report: &Value) -> Vec<String> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let none = Vec::new();
    let servers = report["Servers"].as_array().unwrap_or(&none);
    let voters = servers.iter().filter(|server| server["Voter"] == true).count();
    let said = if report["WantedByOperator"] == true { " (set by an operator)" } else { "" };
    let mode = match report["Mode"].as_str() {
        Some("auto") => format!("dead servers are replaced after {}", text(&report["ReplaceAfter"])),
        Some("propose") => "replacements are only proposed".to_owned(),
        _ => "replacement is disabled".to_owned(),
    };
    let mut lines = vec![format!("Servers: {voters} voting, {} wanted{said}; {mode}", report["Wanted"])];
    if let Some(pending) = report["Pending"].as_object() {
        lines.push(format!(
            "Pending: {} becomes a server, {}",
            text(&pending["Node"]),
            text(&pending["Purpose"])
        ));
    }
    if let Some(proposal) = report["Proposal"].as_object() {
        let what = match proposal["Old"].as_str() {
            Some(old) => format!("{} to replace {old}", text(&proposal["New"])),
            None => format!("{} as an additional server", text(&proposal["New"])),
        };
        lines.push(format!("Proposal: {what}; apply it with `operator servers replace`"));
    }
    if let Some(last) = report["Last"].as_object() {
        lines.push(format!(
            "Last change: {} at {}, {}",
            text(&last["New"]),
            text(&last["At"]),
            text(&last["Purpose"])
        ));
    }
    if let Some(reason) = report["Reason"].as_str() {
        lines.push(format!("No server change is in progress: {reason}"));
    } else if let Some(failure) = report["Failure"].as_str() {
        lines.push(format!("Last failure: {failure}"));
    }
    if let Some(reasons) = report["NoReplacement"].as_str().filter(|_| report["Reason"].is_null()) {
        lines.push(format!("No machine could replace a server ({reasons})"));
    }
    lines
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::lines;

    #[test]
    fn report_shows_pending_change_last_change_and_reason() {
        let report = json!({
            "Mode": "auto", "ReplaceAfter": "30s", "Wanted": 3, "WantedByOperator": false,
            "Servers": [{"Voter": true}, {"Voter": true}, {"Voter": false}],
            "Pending": {"Node": "c", "Purpose": "in the place of b: it is dead"}, "Proposal": null,
            "Last": {"New": "a", "At": "2026-01-01T00:00:00Z", "Purpose": "one more server"},
            "Reason": "b is dead, and there is no client that could become a server",
        });
        assert_eq!(
            lines(&report),
            [
                "Servers: 2 voting, 3 wanted; dead servers are replaced after 30s",
                "Pending: c becomes a server, in the place of b: it is dead",
                "Last change: a at 2026-01-01T00:00:00Z, one more server",
                "No server change is in progress: b is dead, and there is no client that could become a server",
            ]
        );
    }
}
