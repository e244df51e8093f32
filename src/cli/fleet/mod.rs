//! `corediscover fleet`: declares the subcommands, which [`corediscover_fleet::commands`] implements.

mod apply;
mod backup;
mod doctor;
mod down;
mod exec;
mod fleetctl;
mod list;
mod machines;
mod push;
mod read;
mod replace;
mod rollback;
mod scheduled;
mod secure;
pub(super) mod spelling;
mod ssh;
mod ui_token;
mod units;
mod up;

use clap::Subcommand;
use corediscover_fleet::commands;
use corediscover_fleet::commands::read::may_be_host;
use corediscover_fleet::commands::selection::Purpose;
use corediscover_scheduler::operations::control::Operation;

use self::machines::MachineArgs;
use super::{Output, hints};

/// Arguments of `fleet`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    machines: MachineArgs,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Build a cluster from machines with sshd, sudo and systemd; rerun to add machines.
    Up(Box<up::Args>),
    /// Remove machines from their cluster and uninstall what `up` installed.
    Down(down::Args),
    /// Restore the services of a dead machine elsewhere from their backups, remove it, and add a new one.
    Replace(replace::Args),
    /// Change settings on running machines, one at a time: `--set dns-port=53`.
    Apply(apply::Args),
    /// Save a fresh snapshot of the cluster on this computer, for `up --restore`.
    Backup(backup::Args),
    /// Secure a running cluster, after an audit that finds the programs that need tokens.
    Secure(secure::Args),
    /// Print a short-lived token for the web UI.
    UiToken(ui_token::Args),
    /// List the machines.
    ListMachines(list::Args),
    /// List the units that systemd has loaded, with their states.
    ListUnits(list::Args),
    /// List all units, including those that were submitted but never started.
    ListUnitFiles(list::Args),
    /// Send container images to the machines over SSH, without a registry.
    Push(push::Args),
    /// Store units without starting them.
    Submit(units::SubmitArgs),
    /// Assign units to machines without starting them; needs the scheduler.
    Load(units::LoadArgs),
    /// Start units from files, submitted units or template instances.
    Start(units::StartArgs),
    /// Return units to their previous versions; needs the scheduler.
    Rollback(rollback::Args),
    /// Stop units now and keep them from starting at boot.
    Stop(units::NamesArgs),
    /// Restart units.
    Restart(units::NamesArgs),
    /// Stop units and delete them from the machines.
    Destroy(units::NamesArgs),
    /// Stop units and remove them from their machines, but keep their files; needs the scheduler.
    Unload(units::NamesArgs),
    /// Hand units that were started over SSH to the scheduler, without restarting them.
    Adopt(units::NamesArgs),
    /// Move the scheduler's units away from machines.
    Drain(scheduled::DrainArgs),
    /// Let drained machines receive units again.
    Undrain(scheduled::HostArgs),
    /// Move a unit to another machine, together with its volumes and directories.
    Move(scheduled::MoveArgs),
    /// Release a pinned unit from its machine; its data is not copied.
    Unpin(scheduled::UnpinArgs),
    /// Show or set how long a machine may be unreachable before its units move.
    Grace(scheduled::GraceArgs),
    /// Manage the SSH keys that may sign the scheduler's units.
    #[command(subcommand)]
    Signers(scheduled::SignersCommand),
    /// Show the cluster and its services, or the systemd status of units.
    Status(read::StatusArgs),
    /// Check all machines for common problems; exits with status 1 on errors.
    Doctor(doctor::Args),
    /// Print a unit's file.
    Cat(read::CatArgs),
    /// Print a unit's log, or the merged logs of several units or copies.
    Journal(read::JournalArgs),
    /// Run a command in a unit's container.
    ///
    /// Standard input is forwarded, and the command gets a terminal if standard input and output are terminals.
    /// Flags after the command's first word belong to the command. The exit status is as for `fleet ssh`.
    Exec(exec::Args),
    /// Run a command or open a shell on a machine.
    ///
    /// Exits with the command's status, or 128 plus the signal number if a signal killed it. Exits with 255
    /// if the status is unknown because the machine was unreachable or the connection closed first. `reboot`
    /// usually closes its own connection, so it gives 255, or 0 if it returns before that. Standard input is
    /// forwarded to a command only with --stdin.
    Ssh(ssh::Args),
}

impl Command {
    /// How the command chooses its cluster, and the machines that it names as arguments.
    fn selection(&self) -> (Purpose, &[String]) {
        match self {
            Self::Up(args) if args.restore.is_some() => (Purpose::Restore, &args.hosts),
            Self::Up(args) => (Purpose::Form, &args.hosts),
            Self::Down(args) => (Purpose::Machines, &args.hosts),
            Self::Replace(_) => (Purpose::Applications, &[]),
            Self::Apply(args) => (Purpose::Machines, &args.hosts),
            Self::Secure(args) => (Purpose::Machines, &args.hosts),
            Self::UiToken(args) => (Purpose::Machines, &args.hosts),
            Self::Doctor(args) => (Purpose::Machines, &args.hosts),
            Self::Drain(args) => (Purpose::Units, &args.hosts.hosts),
            Self::Undrain(args) => (Purpose::Units, &args.hosts),
            Self::Status(args) if args.units.is_empty() => (Purpose::Machines, &[]),
            Self::Status(args) if args.units.iter().all(|word| may_be_host(word)) => {
                (Purpose::Units, &args.units)
            }
            Self::Signers(scheduled::SignersCommand::List) => (Purpose::Units, &[]),
            Self::Backup(_) | Self::Push(_) | Self::Adopt(_) | Self::Signers(_) => (Purpose::Machines, &[]),
            _ => (Purpose::Units, &[]),
        }
    }
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    args.machines.fleetctl.check(output)?;
    let (purpose, hosts) = args.command.selection();
    let unselected = args.machines.with_fleetctl_flags()?.into_options();
    let machines = hints::select(unselected.clone(), purpose, hosts)?;
    match args.command {
        Command::Up(args) => up::run(&machines, *args, output),
        Command::Down(args) => down::run(&machines, args, output),
        Command::Replace(args) => replace::run(&unselected, machines, &args, output),
        Command::Apply(args) => apply::run(&machines, args, output),
        Command::Backup(args) => commands::backup::run(&machines, &args.file, output),
        Command::Secure(args) => secure::run(&machines, args, output),
        Command::UiToken(args) => ui_token::run(&machines, args, output),
        Command::ListMachines(args) => commands::list::machines(&machines, args.into(), output),
        Command::ListUnits(args) => commands::list::units(&machines, args.into(), output),
        Command::ListUnitFiles(args) => commands::list::unit_files(&machines, args.into(), output),
        Command::Push(args) => push::run(&machines, &args, output),
        Command::Submit(args) => units::submit(&machines, &args, output),
        Command::Load(args) => units::load(&machines, &args, output),
        Command::Start(args) => units::start(&machines, &args, output),
        Command::Rollback(args) => rollback::run(&machines, &args, output),
        Command::Stop(args) => units::control(&machines, &args, Operation::Stop, output),
        Command::Restart(args) => units::control(&machines, &args, Operation::Restart, output),
        Command::Destroy(args) => units::control(&machines, &args, Operation::Destroy, output),
        Command::Unload(args) => units::control(&machines, &args, Operation::Unload, output),
        Command::Adopt(args) => units::adopt(&machines, &args, output),
        Command::Drain(args) => scheduled::drain(&machines, &args, output),
        Command::Undrain(args) => scheduled::undrain(&machines, &args, output),
        Command::Move(args) => scheduled::move_unit(&machines, args, output),
        Command::Unpin(args) => scheduled::unpin(&machines, args, output),
        Command::Grace(args) => scheduled::grace(&machines, &args, output),
        Command::Signers(command) => scheduled::signers(&machines, command, output),
        Command::Status(args) => commands::read::status(&machines, args.into(), output),
        Command::Doctor(args) => doctor::run(&machines, args, output),
        Command::Cat(args) => commands::read::cat(&machines, &args.units, output),
        Command::Journal(args) => commands::journal::run(&machines, args.into(), output),
        Command::Exec(args) => exec::run(&machines, args, output),
        Command::Ssh(args) => ssh::run(&machines, args, output),
    }
}
