//! `corediscover reload`: reloads the agent's configuration.

use super::connection::ConnectionArgs;
use super::{EXIT_SUCCESS, Output};

/// Arguments of `reload`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    args.connection.order("reload", "/v1/agent/reload", "Error reloading")?;
    output.data("Configuration reload triggered\n")?;
    Ok(EXIT_SUCCESS)
}
