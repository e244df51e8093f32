//! `corediscover leave`: makes the agent leave the cluster gracefully and stop.

use super::connection::{ConnectionArgs, explain};
use super::{EXIT_FINE, Output, block_on};

/// Arguments of `leave`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let client = args.connection.local_client()?;
    explain(block_on(async { Ok(client.leave().await) })?, "Error leaving")?;
    output.data("Graceful leave complete\n")?;
    Ok(EXIT_FINE)
}
