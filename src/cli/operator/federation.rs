//! `operator federation`: shows the datacenters, and opens or closes the WAN port of all servers.

use crate::cli::connection::{ConnectionArgs, explain};
use crate::cli::output::Output;
use crate::cli::table::{lay_out, visible};
use crate::cli::{EXIT_FAILED, EXIT_SUCCESS, block_on};
use crate::client::Reply;
use crate::model::federation::{PATH, Problem, Report};

/// Arguments of `operator federation`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Print JSON.
    #[arg(long, conflicts_with = "change")]
    json: bool,
    /// The change to make. Without one, the datacenters are shown.
    #[arg(value_enum)]
    change: Option<Change>,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Change {
    /// Open the WAN port on all servers, so that other datacenters can join.
    Enable,
    /// Close the port, and remove all other datacenters from this one's list.
    Disable,
}

/// Exits with status 1 if a problem makes requests fail.
pub(super) fn run(args: &Args, output: &mut Output) -> anyhow::Result<u8> {
    let (client, query) = (args.connection.client()?, args.connection.query());
    if let Some(change) = args.change {
        let (reply, message) = block_on(async {
            Ok(match change {
                Change::Enable => (client.put(PATH, &query, "").await, "Federation is enabled\n"),
                Change::Disable => (client.delete(PATH, &query).await, "Federation is disabled\n"),
            })
        })?;
        explain(reply.and_then(Reply::accepted), "Error changing the federation")?;
        output.data(message)?;
        return Ok(EXIT_SUCCESS);
    }
    let report: Report =
        block_on(async { explain(client.get_json(PATH, &query).await, "Error reading the datacenters") })?;
    if args.json {
        output.data(&(serde_json::to_string_pretty(&report)? + "\n"))?;
    } else {
        output.data(&table(&report))?;
        for problem in &report.problems {
            output.data(&format!(
                "\n{}: {}\n",
                if problem.is_error { "error" } else { "warning" },
                describe(problem)
            ))?;
        }
    }
    Ok(if report.problems.iter().any(|problem| problem.is_error) { EXIT_FAILED } else { EXIT_SUCCESS })
}

pub(in crate::cli) fn describe(Problem { message, cause, fix, .. }: &Problem) -> String {
    format!("{}: {}\n  fix: {}", visible(message), visible(cause), visible(fix))
}

pub(in crate::cli) fn table(report: &Report) -> String {
    if !report.mode.is_open() {
        return "The WAN port is closed; `corediscover operator federation enable` opens it\n".to_owned();
    }
    let mut rows = vec![["Datacenter", "Servers", "Round trip"].map(str::to_owned)];
    for (position, view) in report.datacenters.iter().enumerate() {
        let alive = view.servers.iter().filter(|server| server.alive).count();
        let round_trip = match view.round_trip_ms {
            _ if position == 0 => "local".to_owned(),
            Some(millis) => format!("{millis:.1} ms"),
            None if alive > 0 => "connecting".to_owned(),
            None => "unreachable".to_owned(),
        };
        let role = if position > 0 && view.name == report.primary_datacenter { " (primary)" } else { "" };
        rows.push([format!("{}{role}", view.name), format!("{alive} of {}", view.servers.len()), round_trip]);
    }
    lay_out(&rows)
}
