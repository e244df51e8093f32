//! The flags of `fleet backup`.

use std::path::PathBuf;

use corediscover_fleet::commands::backup;
use corediscover_fleet::commands::machines::MachineOptions;
use corediscover_fleet::commands::remembered::CLUSTER_VARIABLE;

use crate::cli::Output;

/// Arguments of `backup`.
#[derive(clap::Args)]
pub(super) struct Args {
    /// File to write, which only you can read; an existing one is replaced.
    file: PathBuf,
    /// Name of a cluster that `fleet up` has remembered; an alternative to --machines [default: the only one].
    #[arg(long, value_name = "NAME", env = CLUSTER_VARIABLE)]
    cluster: Option<String>,
}

pub(super) fn run(machines: MachineOptions, args: &Args, output: &mut Output) -> anyhow::Result<u8> {
    backup::run(machines, args.cluster.as_deref(), &args.file, output)
}
