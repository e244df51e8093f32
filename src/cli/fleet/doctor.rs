//! The flags of `fleet doctor`.

use corediscover_fleet::commands::doctor::{self, Options};
use corediscover_fleet::commands::machines::MachineOptions;

use crate::cli::Output;

/// Arguments of `doctor`.
#[derive(clap::Args)]
pub(super) struct Args {
    /// Machines as [user@]host[:port]. An alternative to --machines or --vagrant.
    #[allow(rustdoc::broken_intra_doc_links, reason = "the comment is help text")]
    #[arg(value_name = "HOST")]
    pub(super) hosts: Vec<String>,
    /// Print the findings as a JSON array.
    #[arg(long)]
    json: bool,
    /// Also list each machine's open ports. With --json, print an object that includes the skipped checks.
    #[arg(long)]
    full: bool,
}

pub(super) fn run(machines: &MachineOptions, args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let options = Options { hosts: args.hosts, json: args.json, full: args.full };
    doctor::run(machines, &options, output)
}
