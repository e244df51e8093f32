//! The flags of `fleet down`.

use std::path::PathBuf;

use corediscover_fleet::commands::down::{self, Options};
use corediscover_fleet::commands::machines::{MachineOptions, parse_duration};

use crate::cli::Output;

/// Arguments of `down`.
#[derive(clap::Args)]
pub(super) struct Args {
    /// Machines to remove, as [user@]host[:port] or by their names in --machines or --vagrant.
    #[allow(rustdoc::broken_intra_doc_links, reason = "the comment is help text")]
    #[arg(required = true, value_name = "HOST")]
    pub(super) hosts: Vec<String>,
    /// Also delete their data and configuration. By default these are kept, and the machines can join a
    /// cluster as new members.
    #[arg(long)]
    purge: bool,
    /// Where --purge saves a snapshot before it deletes the last servers of a cluster.
    #[arg(long, value_name = "DIR", default_value = ".")]
    snapshot_dir: PathBuf,
    /// Let --purge delete the last copy of a cluster's data without saving a snapshot.
    #[arg(long, requires = "purge")]
    no_snapshot: bool,
    /// Continue even if an agent does not respond or the remaining servers would lose quorum, and stop
    /// the scheduler's units that cannot move. Pinned units and units with local volumes move without their data.
    #[arg(long)]
    force: bool,
    /// First move pinned units and units with local volumes to other machines, together with their data.
    #[arg(long, conflicts_with = "force")]
    move_data: bool,
    /// corediscover binary to run on machines of its architecture that have no working binary; repeat
    /// it for each architecture. By default this binary is used.
    #[arg(long, value_name = "FILE")]
    binary: Vec<PathBuf>,
    /// How long to wait for the scheduler's units to move.
    #[arg(long, value_name = "DURATION", default_value = "2m")]
    wait: String,
}

pub(super) fn run(machines: &MachineOptions, args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let wait = parse_duration("--wait", &args.wait, "invalid value of --wait")?;
    let options = Options {
        hosts: args.hosts,
        purge: args.purge,
        snapshot_dir: args.snapshot_dir,
        no_snapshot: args.no_snapshot,
        force: args.force,
        move_data: args.move_data,
        binary: args.binary,
        wait,
    };
    down::run(machines, &options, output)
}
