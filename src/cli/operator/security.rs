//! `operator security`: shows and sets the cluster's security mode.

use std::time::Duration;

use corediscover_catalog::acl::{Level, SECURITY_PATH, SecurityMode, SecurityStatus};
use corediscover_client::{Client, Reply};
use corediscover_host::hint::fault;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::cli::connection::{ConnectionArgs, explain};
use crate::cli::{EXIT_SUCCESS, Output, block_on};

/// How long the agent may take to apply a new mode and to register its tokens.
const APPLY_TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Arguments of `operator security`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    /// The new mode: `off`, `audit` (record what `on` would deny) or `on` (require tokens).
    mode: Option<SecurityMode>,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let Args { connection, json, mode } = args;
    let client = connection.client()?;
    let status = block_on(async {
        match mode {
            Some(mode) => set(&client, mode).await,
            None => read(&client).await,
        }
    })?;
    let text = if json { serde_json::to_string_pretty(&status)? } else { describe(status) };
    output.data(&(text + "\n"))?;
    Ok(EXIT_SUCCESS)
}

async fn read(client: &Client) -> anyhow::Result<SecurityStatus> {
    explain(client.get_json(SECURITY_PATH, &[]).await, "Error reading the security mode")
}

/// Sets the mode and waits for the agent, so that root's next command finds its token.
async fn set(client: &Client, mode: SecurityMode) -> anyhow::Result<SecurityStatus> {
    let reply = client.put(SECURITY_PATH, &[], json!({ "Mode": mode }).to_string()).await;
    explain(reply.and_then(Reply::accepted), "Error setting the security mode")?;
    let deadline = Instant::now() + APPLY_TIMEOUT;
    while Instant::now() < deadline {
        let status = read(client).await?;
        if status.mode == mode && status.tokens_ready == (mode != SecurityMode::Off) {
            return Ok(status);
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(fault(
        format!("the cluster's security mode is {mode}, but this agent has not finished applying it"),
        "an agent with --secure always enforces `on`; for other causes, see `journalctl -u corediscover-agent`",
    ))
}

fn describe(status: SecurityStatus) -> String {
    let acls = match status.default_policy {
        Level::Off => "disabled",
        Level::Allow => "allow by default",
        Level::Deny => "deny by default",
    };
    let tokens = match (status.mode, status.tokens_ready) {
        (SecurityMode::Off, false) => "none",
        (SecurityMode::Off, true) => "not removed yet",
        (_, true) => "ready",
        (_, false) => "not registered yet",
    };
    format!("Security mode:  {}\nACLs:           {acls}\nMachine tokens: {tokens}", status.mode)
}
