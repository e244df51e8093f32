//! The flags of `fleet ui-token`.

use corediscover_fleet::commands::machines::{MachineOptions, parse_duration};
use corediscover_fleet::commands::ui_token::{self, Options};

use crate::cli::Output;

/// Arguments of `ui-token`.
#[derive(clap::Args)]
pub(super) struct Args {
    /// Members as [user@]host[:port]; one is enough. An alternative to --machines or --vagrant.
    #[allow(rustdoc::broken_intra_doc_links, reason = "the comment is help text")]
    #[arg(value_name = "HOST")]
    pub(super) hosts: Vec<String>,
    /// How long the token is valid, from 1m to 24h.
    #[arg(long, value_name = "DURATION", default_value = "1h")]
    ttl: String,
    /// Allow reading everything, but no changes.
    #[arg(long)]
    read_only: bool,
}

pub(super) fn run(machines: &MachineOptions, args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let options = Options {
        hosts: args.hosts,
        ttl: parse_duration("--ttl", &args.ttl, "invalid value of --ttl")?,
        read_only: args.read_only,
    };
    ui_token::run(machines, &options, output)
}
