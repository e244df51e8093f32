//! `corediscover join`: makes the agent join a cluster through other agents.

use corediscover_base::url::escape;
use corediscover_client::ClientError;
use corediscover_host::hint::{HINT_PREFIX, split_answer};

use super::connection::ConnectionArgs;
use super::{EXIT_FAILED, EXIT_SUCCESS, Output, block_on, usage_of};

/// Arguments of `join`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Join another datacenter, through the WAN addresses of its servers.
    #[arg(long)]
    wan: bool,
    /// Addresses of agents that are in the cluster.
    addresses: Vec<String>,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    if args.addresses.is_empty() {
        let text = format!("At least one address to join must be specified.\n\n{}", usage_of("join"));
        return Ok(output.refuse(text.trim_end()));
    }
    let client = args.connection.one_agent_client("join")?;
    let query: &[(&str, &str)] = if args.wan { &[("wan", "1")] } else { &[] };
    let mut joined = 0;
    let mut advice = None;
    for address in &args.addresses {
        let path = format!("/v1/agent/join/{}", escape(address));
        let response = block_on(async {
            Ok(client.put(&path, query, "").await.and_then(corediscover_client::Reply::accepted))
        })?;
        match response {
            Ok(_) => joined += 1,
            Err(mut error) => {
                if let ClientError::Status { body, .. } = &mut error {
                    let (message, hint) = split_answer(body);
                    advice = advice.or(hint.map(str::to_owned));
                    *body = message.to_owned();
                }
                let error = format!("{:#}", anyhow::Error::new(error));
                output.note(&format!("Error joining address '{address}': {error}"));
            }
        }
    }
    if joined == 0 {
        output.note("Failed to join any nodes.");
        if let Some(advice) = advice {
            output.note(&format!("{HINT_PREFIX}{advice}"));
        }
        return Ok(EXIT_FAILED);
    }
    output.data(&format!("Successfully joined cluster by contacting {joined} nodes.\n"))?;
    Ok(EXIT_SUCCESS)
}
