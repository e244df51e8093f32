//! `corediscover leave`: makes the agent leave the cluster gracefully and stop.

use super::connection::{ConnectionArgs, explain};
use super::{EXIT_SUCCESS, Output, block_on};
use crate::client::{Client, ClientError};
use crate::hint::fault;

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
    request(&args.connection.local_client()?, args.force, output)?;
    output.data("Graceful leave complete\n")?;
    Ok(EXIT_SUCCESS)
}

/// Makes the agent leave, and prints its warning.
pub(super) fn request(client: &Client, force: bool, output: &mut Output) -> anyhow::Result<()> {
    if let Some(warning) = explain_refusal(block_on(async { Ok(client.leave_with(force).await) })?)? {
        output.note(&format!("warning: {warning}"));
    }
    Ok(())
}

/// Has a server replaced before anything else on its machine changes. Fails if the cluster cannot spare the server.
pub(super) fn prepare(client: &Client) -> anyhow::Result<()> {
    match block_on(async { Ok(client.prepare_leave().await) })? {
        // An agent of an earlier release is replaced only while it leaves.
        Err(ClientError::Status { code: 404, .. }) => Ok(()),
        result => explain_refusal(result),
    }
}

fn explain_refusal<T>(result: Result<T, ClientError>) -> anyhow::Result<T> {
    match result {
        Err(ClientError::Status { code: 409, body }) => Err(fault(
            body,
            "`corediscover operator servers` shows the state of the servers. Repair or add a machine that can be a \
             server, and run this again; --force skips the check",
        )),
        result => explain(result, "Error leaving"),
    }
}
