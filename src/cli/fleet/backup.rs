//! The flags of `fleet backup`.

use std::path::PathBuf;

use corediscover_fleet::commands::backup;
use corediscover_fleet::commands::machines::MachineOptions;
use corediscover_fleet::commands::remembered::CLUSTER_VARIABLE;

use crate::cli::Output;
use crate::cli::sourced::Sourced;

/// Arguments of `backup`.
#[derive(clap::Args)]
pub(super) struct Args {
    /// File to write, which only you can read; an existing one is replaced.
    file: PathBuf,
    /// Name of a cluster that `fleet up` has remembered; an alternative to --machines [default: the only one].
    #[arg(long, value_name = "NAME", env = CLUSTER_VARIABLE)]
    cluster: Option<Sourced>,
}

pub(super) fn run(mut machines: MachineOptions, args: &Args, output: &mut Output) -> anyhow::Result<u8> {
    machines.expected_cluster.take_if(|_| args.cluster.as_ref().is_some_and(Sourced::is_explicit));
    // The variable applies only if no flag has selected the machines.
    let cluster = args
        .cluster
        .as_ref()
        .filter(|name| name.is_explicit() || !machines.has_list() || machines.expected_cluster.is_some());
    backup::run(machines, cluster.and_then(Sourced::text), &args.file, output)
}
