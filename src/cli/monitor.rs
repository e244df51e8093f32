//! `corediscover monitor`: streams the agent's log.

use std::time::Duration;

use rustix::process::Signal;

use super::connection::{ConnectionArgs, explain};
use super::signals::ForwardedSignals;
use super::{EXIT_FAILED, EXIT_SUCCESS, Output, block_on};

/// API path of the log stream.
pub(super) const PATH: &str = "/v1/agent/monitor";

/// Timeout of the request that finds out why the stream ended.
const RETRY_TIMEOUT: Duration = Duration::from_secs(3);

/// Arguments of `monitor`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Log level: `trace`, `debug`, `info`, `warn` or `error`; may be more verbose than the agent's own level.
    #[arg(long, value_name = "LEVEL", default_value = "info")]
    log_level: String,
    /// Print each line as JSON.
    #[arg(long)]
    log_json: bool,
}

/// Streams the log until a signal arrives or the agent closes the stream.
pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let client = args.connection.named_agent_client(output)?;
    let mut query = vec![("loglevel", args.log_level.as_str())];
    query.extend(args.log_json.then_some(("logjson", "true")));
    let what = if args.log_json { "Error starting JSON monitor" } else { "Error starting monitor" };
    block_on(async {
        let mut signals = ForwardedSignals::catch(&[Signal::INT, Signal::TERM])?;
        let mut log = tokio::select! {
            _ = signals.next() => return Ok(EXIT_SUCCESS),
            log = client.stream(PATH, &query) => explain(log, what)?,
        };
        loop {
            let part = tokio::select! {
                _ = signals.next() => return Ok(EXIT_SUCCESS),
                part = log.next() => part,
            };
            let Ok(Some(part)) = part else { break };
            output.bytes(&part)?;
        }
        // The agent also ends the stream when the token loses its permission. Only a new request shows that.
        let retried = tokio::select! {
            _ = signals.next() => None,
            log = tokio::time::timeout(RETRY_TIMEOUT, client.stream(PATH, &query)) => log.ok(),
        };
        if let Some(Err(error)) = retried
            && error.is_forbidden()
        {
            return explain(Err(error), "The agent ended the monitor because it no longer accepts the token");
        }
        output.note("\nRemote side ended the monitor! This usually means that the\nremote side has exited or crashed.");
        Ok(EXIT_FAILED)
    })
}
