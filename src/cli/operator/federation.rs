//! `operator federation`: shows the datacenters, and opens or closes the WAN port of all servers.

use corediscover_catalog::federation::{PATH, Report};
use corediscover_client::Reply;
use corediscover_doctor::status::datacenters::{describe, table};

use crate::cli::connection::{ConnectionArgs, explain};
use crate::cli::output::Output;
use crate::cli::{EXIT_FAILED, EXIT_SUCCESS, block_on};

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
