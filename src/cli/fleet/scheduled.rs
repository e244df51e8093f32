//! The flags of `fleet drain`, `undrain`, `grace`, `move`, `unpin` and `signers`.

use corediscover_catalog::schedule::signer::Signer;
use corediscover_fleet::commands::machines::{MachineOptions, parse_duration};
use corediscover_fleet::commands::scheduled::{self, MoveRequest, signers};
use corediscover_scheduler::model::relocation::NamedData;
use corediscover_scheduler::operations::{drain, unpin};

use super::units::WaitArgs;
use crate::cli::Output;
use crate::cli::scheduler::parse_signer;

#[derive(clap::Args)]
pub(super) struct HostArgs {
    /// Machines, by node name, address, machine-id, or their name in --machines.
    #[arg(required = true, value_name = "HOST")]
    pub(super) hosts: Vec<String>,
}

#[derive(clap::Args)]
pub(super) struct DrainArgs {
    #[command(flatten)]
    pub(super) hosts: HostArgs,
    /// Also move pinned units and units with local volumes, without their data. Afterwards, stop the units that
    /// remain: global ones, and those that cannot move.
    #[arg(long)]
    force: bool,
    /// Drain even if some units cannot move. They keep running, and the command lists them.
    #[arg(long, conflicts_with = "force")]
    partial: bool,
    /// First move pinned units and units with local volumes to other machines, together with their data.
    #[arg(long, conflicts_with_all = ["force", "no_block"])]
    move_data: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

#[derive(clap::Args)]
pub(super) struct GraceArgs {
    /// The new grace period, from 10s to 24h [default: print the current one].
    #[arg(value_name = "DURATION")]
    duration: Option<String>,
}

#[derive(clap::Args)]
pub(super) struct MoveArgs {
    /// Name or file of the unit.
    unit: String,
    /// The new machine, by node name, address, machine-id, or its name in --machines.
    #[arg(required_unless_present = "cancel")]
    host: Option<String>,
    /// Also copy this volume; repeatable. With --volume or --path, you confirm that no other data is hidden in
    /// scripts or variables.
    #[arg(long, value_name = "NAME")]
    volume: Vec<String>,
    /// Also copy this directory or file of the old machine; repeatable.
    #[arg(long, value_name = "DIR")]
    path: Vec<String>,
    /// Only change the pin. The unit starts with whatever data the new machine has.
    #[arg(long, conflicts_with_all = ["volume", "path"])]
    without_data: bool,
    /// End an unfinished move, so that the unit runs on its old machine again.
    #[arg(long, conflicts_with_all = ["host", "volume", "path", "without_data"])]
    cancel: bool,
    /// How long to wait for the units to stop, and to start. The copy has no time limit.
    #[arg(long, value_name = "DURATION", default_value = "2m")]
    wait: String,
}

#[derive(clap::Args)]
pub(super) struct UnpinArgs {
    /// Name or file of the unit.
    unit: String,
    /// Pin the unit to this machine instead, for example after you have restored its data there.
    #[arg(long, value_name = "HOST")]
    to: Option<String>,
    /// Continue even if the unit's machine still works, or if units that follow it had data on a lost machine.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

#[derive(clap::Subcommand)]
pub(super) enum SignersCommand {
    /// List the keys that may sign units.
    List,
    /// Allow a key to sign units, which gives it root on the machines.
    Add {
        /// Public SSH key, or its file.
        #[arg(value_name = "FILE|KEY", value_parser = parse_signer)]
        key: Signer,
    },
    /// Stop accepting units that a key has signed.
    Remove {
        /// Public SSH key, its file, or its fingerprint from `list`.
        #[arg(value_name = "FILE|KEY|FINGERPRINT", value_parser = parse_fingerprint)]
        key: String,
        /// Remove the key even if units have its signature. They keep running, but cannot start again or move.
        #[arg(long)]
        force: bool,
    },
}

fn parse_fingerprint(text: &str) -> Result<String, String> {
    if text.starts_with("SHA256:") { Ok(text.to_owned()) } else { Ok(parse_signer(text)?.fingerprint()) }
}

pub(super) fn drain(machines: &MachineOptions, args: &DrainArgs, output: &mut Output) -> anyhow::Result<u8> {
    let options = drain::Options { force: args.force, partial: args.partial, wait: args.wait.duration()? };
    let run = if args.move_data { scheduled::drain_with_data } else { scheduled::drain };
    run(machines, &args.hosts.hosts, &options, output)
}

pub(super) fn move_unit(
    machines: &MachineOptions,
    args: MoveArgs,
    output: &mut Output,
) -> anyhow::Result<u8> {
    let wait = parse_duration("--wait", &args.wait, "invalid value of --wait")?;
    let named =
        NamedData { volumes: args.volume.into_iter().collect(), paths: args.path.into_iter().collect() };
    let request = match args.host.filter(|_| !args.cancel) {
        Some(host) if args.without_data => MoveRequest::WithoutData { host },
        Some(host) => MoveRequest::WithData { host, named },
        None => MoveRequest::Cancel,
    };
    scheduled::move_unit(machines, &args.unit, &request, wait, output)
}

pub(super) fn undrain(machines: &MachineOptions, args: &HostArgs, output: &mut Output) -> anyhow::Result<u8> {
    scheduled::undrain(machines, &args.hosts, output)
}

pub(super) fn grace(machines: &MachineOptions, args: &GraceArgs, output: &mut Output) -> anyhow::Result<u8> {
    let wanted = args
        .duration
        .as_ref()
        .map(|text| parse_duration("grace", text, "invalid grace period"))
        .transpose()?;
    scheduled::grace(machines, wanted, output)
}

pub(super) fn unpin(machines: &MachineOptions, args: UnpinArgs, output: &mut Output) -> anyhow::Result<u8> {
    let options = unpin::Options { to: args.to, force: args.force, wait: args.wait.duration()? };
    scheduled::unpin(machines, &args.unit, &options, output)
}

pub(super) fn signers(
    machines: &MachineOptions,
    command: SignersCommand,
    output: &mut Output,
) -> anyhow::Result<u8> {
    let command = match command {
        SignersCommand::List => signers::Command::List,
        SignersCommand::Add { key } => signers::Command::Add { key },
        SignersCommand::Remove { key, force } => signers::Command::Remove { key, force },
    };
    signers::run(machines, &command, output)
}
