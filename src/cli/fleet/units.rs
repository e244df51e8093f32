//! The flags of the commands that change units.

use std::time::Duration;

use corediscover_catalog::schedule::rows::Phase;
use corediscover_fleet::commands::machines::{MachineOptions, parse_duration};
use corediscover_fleet::commands::scheduled::adopt;
use corediscover_fleet::commands::units;
use corediscover_fleet::commands::units::files::read_startable;
use corediscover_scheduler::operations::control::Operation;

use crate::cli::Output;

/// Arguments of `submit`.
#[derive(clap::Args)]
pub(super) struct SubmitArgs {
    /// Unit files.
    #[arg(required = true, value_name = "FILE")]
    units: Vec<String>,
    /// Replace a submitted unit if its file differs.
    #[arg(long)]
    replace: bool,
    /// Accepted for scripts that were written for fleetctl; the command never waits for a unit.
    #[allow(dead_code, reason = "the flag asks for the only behaviour")]
    #[arg(long, hide = true)]
    no_block: bool,
}

/// Arguments of `load` and `start`.
#[derive(clap::Args)]
pub(super) struct LoadArgs {
    /// Unit files, names of submitted units, or instances of templates.
    #[arg(required = true, value_name = "FILE|UNIT")]
    units: Vec<String>,
    /// Replace a submitted unit if its file differs. With the scheduler, `start` replaces running units one at a
    /// time, and restores them if one fails.
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

/// Arguments of `start`.
#[derive(clap::Args)]
pub(super) struct StartArgs {
    #[command(flatten)]
    load: LoadArgs,
    /// Stop the old copy before the new one starts, even if the unit has `StartFirst=true`.
    #[arg(long, requires = "replace")]
    stop_first: bool,
}

/// Arguments of the commands for existing units.
#[derive(clap::Args)]
pub(super) struct NamesArgs {
    /// Names or files of units.
    #[arg(required = true, value_name = "UNIT")]
    units: Vec<String>,
    #[command(flatten)]
    wait: WaitArgs,
}

#[derive(clap::Args)]
pub(super) struct WaitArgs {
    /// Do not wait until the units have stopped or started.
    #[arg(long)]
    no_block: bool,
    /// How long to wait for the scheduler's units; in a rolling update, for each of them.
    #[arg(long, value_name = "DURATION", default_value = "2m")]
    wait: String,
    /// fleetctl's form of --wait, in half seconds. 0 waits forever, and a negative number does not wait.
    #[arg(long, hide = true, allow_negative_numbers = true)]
    block_attempts: Option<i32>,
}

impl WaitArgs {
    /// `None` if the command must not wait.
    pub(super) fn duration(&self) -> anyhow::Result<Option<Duration>> {
        let wait = match self.block_attempts.map(u32::try_from) {
            None => Some(parse_duration("--wait", &self.wait, "invalid value of --wait")?),
            Some(Ok(0)) => Some(Duration::MAX),
            Some(attempts) => attempts.ok().map(|attempts| Duration::from_millis(500) * attempts),
        };
        Ok(wait.filter(|_| !self.no_block))
    }
}

pub(super) fn submit(
    machines: &MachineOptions,
    args: &SubmitArgs,
    output: &mut Output,
) -> anyhow::Result<u8> {
    units::submit(machines, &args.units, args.replace, output)
}

pub(super) fn load(machines: &MachineOptions, args: &LoadArgs, output: &mut Output) -> anyhow::Result<u8> {
    let requested = read_startable(&args.units, Phase::Loaded)?;
    units::load(machines, requested, args.replace, args.wait.duration()?, output)
}

pub(super) fn start(machines: &MachineOptions, args: &StartArgs, output: &mut Output) -> anyhow::Result<u8> {
    let StartArgs { load: args, stop_first } = args;
    let requested = read_startable(&args.units, Phase::Launched)?;
    units::start(machines, requested, args.replace, *stop_first, args.wait.duration()?, output)
}

pub(super) fn control(
    machines: &MachineOptions,
    args: &NamesArgs,
    operation: Operation,
    output: &mut Output,
) -> anyhow::Result<u8> {
    units::control(machines, &args.units, operation, args.wait.duration()?, output)
}

pub(super) fn adopt(machines: &MachineOptions, args: &NamesArgs, output: &mut Output) -> anyhow::Result<u8> {
    adopt::run(machines, &args.units, args.wait.duration()?, output)
}
