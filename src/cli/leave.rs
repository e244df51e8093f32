//! `corediscover leave`: makes the agent leave the cluster gracefully and stop.

use corediscover_uninstall::leave;

use super::connection::{ConnectionArgs, explain_error};
use super::{EXIT_SUCCESS, Output};

/// Arguments of `leave`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Leave even if this server cannot be replaced, and the cluster loses its quorum or its last server.
    #[arg(long)]
    force: bool,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    leave::request(&args.connection.one_agent_client("leave")?, args.force, explain_error, output)?;
    output.data("Graceful leave complete\n")?;
    Ok(EXIT_SUCCESS)
}
