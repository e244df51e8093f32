//! `fleet ui-token`: prints a short-lived token for the web UI on the operator's workstation.

use super::machines::{MachineArgs, time};
use super::{Fleet, report_failure};
use crate::cli::{EXIT_FAILED, EXIT_SUCCESS, Output};
use crate::model::duration;

/// Arguments of `ui-token`.
#[derive(clap::Args)]
pub(super) struct Args {
    /// Members as [user@]host[:port]; one is enough. An alternative to --machines or --vagrant.
    #[allow(rustdoc::broken_intra_doc_links, reason = "the comment is help text")]
    #[arg(value_name = "HOST")]
    hosts: Vec<String>,
    /// How long the token is valid, from 1m to 24h.
    #[arg(long, value_name = "DURATION", default_value = "1h")]
    ttl: String,
    /// Allow reading everything, but no changes.
    #[arg(long)]
    read_only: bool,
}

/// Creates the token on the first machine where that succeeds. Only the secret is printed on stdout.
pub(super) fn run(machines: &MachineArgs, args: &Args, output: &mut Output) -> anyhow::Result<u8> {
    let ttl = duration::format(time("--ttl", &args.ttl, "invalid value of --ttl")?);
    let fleet = Fleet::reach_these(&machines.or_hosts("ui-token", &args.hosts)?, machines, output)?;
    let mut words = vec!["ui-token", "--ttl", &ttl];
    words.extend(args.read_only.then_some("--read-only"));
    for machine in &fleet.machines {
        match machine.agent_output(&words, &[]) {
            Ok(secret) => {
                output.data(&secret)?;
                let access = if args.read_only { "read" } else { "read and change" };
                output.note(&format!("note: this token can {access} everything for {ttl}"));
                return Ok(EXIT_SUCCESS);
            }
            Err(error) => report_failure(&machine.target.name, &error, output),
        }
    }
    Ok(EXIT_FAILED)
}
