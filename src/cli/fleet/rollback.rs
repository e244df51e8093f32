//! The flags of `fleet rollback`.

use corediscover_fleet::commands::machines::{MachineOptions, parse_duration};
use corediscover_fleet::commands::rollback;
use corediscover_scheduler::operations::rollback::Options;

use crate::cli::Output;

#[derive(clap::Args)]
pub(super) struct Args {
    /// Names of units; `web@` stands for that template and all its instances.
    #[arg(required = true, value_name = "UNIT")]
    units: Vec<String>,
    /// Stop the running copy first, even if the previous version has `StartFirst=true`.
    #[arg(long)]
    stop_first: bool,
    /// How long to wait for each copy.
    #[arg(long, value_name = "DURATION", default_value = "2m")]
    wait: String,
}

pub(super) fn run(machines: &MachineOptions, args: &Args, output: &mut Output) -> anyhow::Result<u8> {
    let wait = parse_duration("--wait", &args.wait, "invalid value of --wait")?;
    rollback::run(machines, &args.units, &Options { stop_first: args.stop_first, wait }, output)
}
