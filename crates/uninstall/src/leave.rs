//! Makes the agent leave its cluster gracefully. `corediscover leave` runs this step alone.

use corediscover_client::{Client, ClientError};
use corediscover_host::console::Console;
use corediscover_host::hint::fault;
use corediscover_host::runtime::block_on;

/// Prefixes the error of a request with a message, and adds a hint that names the flags to change.
pub type ExplainError = fn(ClientError, &str) -> anyhow::Error;

/// Makes the agent leave, and prints its warning.
pub fn request(
    client: &Client,
    force: bool,
    explain: ExplainError,
    console: &mut dyn Console,
) -> anyhow::Result<()> {
    let result = block_on(async { Ok(client.leave_with(force).await) })?;
    if let Some(warning) = explain_refusal(result, explain)? {
        console.note(&format!("warning: {warning}"));
    }
    Ok(())
}

/// Has a server replaced before anything else on its machine changes. Fails if the cluster cannot spare the server.
pub(crate) fn prepare(client: &Client, explain: ExplainError) -> anyhow::Result<()> {
    explain_refusal(block_on(async { Ok(client.prepare_leave().await) })?, explain)
}

fn explain_refusal<T>(result: Result<T, ClientError>, explain: ExplainError) -> anyhow::Result<T> {
    match result {
        Err(ClientError::Status { code: 409, body }) => Err(fault(
            body,
            "`corediscover operator servers` shows the state of the servers. Repair or add a machine that can be a \
             server, and run this again; --force skips the check",
        )),
        result => result.map_err(|error| explain(error, "Error leaving")),
    }
}
