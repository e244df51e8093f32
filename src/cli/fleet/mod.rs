//! `corediscover fleet`: installs the binary and manages units on remote machines, over SSH or through the scheduler.

mod apply;
mod binaries;
mod doctor;
mod down;
mod exposure;
mod federation;
mod fleetctl;
mod formed;
mod last_copy;
mod list;
mod locate;
mod machines;
mod protection;
mod read;
mod scheduled;
mod secure;
pub(super) mod spelling;
mod ssh;
mod ui_token;
mod units;
mod up;
mod up_units;
mod whole;

use clap::Subcommand;

use self::machines::{MachineArgs, SelectedMachines};
use self::scheduled::control::Operation;
use self::scheduled::{adopt, drain, signers, unpin};
use super::{EXIT_FAILED, EXIT_SUCCESS, Output};
use crate::fleet::{Machine, on_all, restore_at_signals};
use crate::hint;
use crate::model::fleet::schedule::Candidate;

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
    /// Build a cluster from machines with sshd and systemd; rerun to add machines.
    Up(up::Args),
    /// Remove machines from their cluster and uninstall what `up` installed.
    Down(down::Args),
    /// Change settings on running machines, one at a time: `--set dns-port=53`.
    Apply(apply::Args),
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
    /// Store units without starting them.
    Submit(units::SubmitArgs),
    /// Assign units to machines without starting them; needs the scheduler.
    Load(units::StartArgs),
    /// Start units from files, submitted units or template instances.
    Start(units::StartArgs),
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
    Drain(drain::Args),
    /// Let drained machines receive units again.
    Undrain(drain::HostArgs),
    /// Release a pinned unit from its machine; its data is not copied.
    Unpin(unpin::Args),
    /// Show or set how long a machine may be unreachable before its units move.
    Grace(drain::GraceArgs),
    /// Manage the SSH keys that may sign the scheduler's units.
    #[command(subcommand)]
    Signers(signers::Command),
    /// Show the cluster and its services, or the systemd status of units.
    Status(read::StatusArgs),
    /// Check all machines for common problems; exits with status 1 on errors.
    Doctor(doctor::Args),
    /// Print a unit's file.
    Cat(read::CatArgs),
    /// Print a unit's log.
    Journal(read::JournalArgs),
    /// Run a command or open a shell on a machine.
    ///
    /// Exits with the command's status, or 128 plus the signal number if a signal killed it. Exits with 255
    /// if the status is unknown because the machine was unreachable or the connection closed first. `reboot`
    /// usually closes its own connection, so it gives 255, or 0 if it returns before that. Standard input is
    /// forwarded to a command only with --stdin.
    Ssh(ssh::Args),
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    args.machines.fleetctl.check(output)?;
    let machines = args.machines.with_fleetctl_flags()?;
    match args.command {
        Command::Up(args) => up::run(machines, args, output),
        Command::Down(args) => down::run(&machines, &args, output),
        Command::Apply(args) => apply::run(&machines, &args, output),
        Command::Secure(args) => secure::run(&machines, &args, output),
        Command::UiToken(args) => ui_token::run(&machines, &args, output),
        Command::ListMachines(args) => list::machines(&machines, args, output),
        Command::ListUnits(args) => list::units(&machines, args, output),
        Command::ListUnitFiles(args) => list::unit_files(&machines, args, output),
        Command::Submit(args) => units::submit(&machines, args, output),
        Command::Load(args) => units::load(&machines, &args, output),
        Command::Start(args) => units::start(&machines, &args, output),
        Command::Stop(args) => units::control(&machines, &args, Operation::Stop, output),
        Command::Restart(args) => units::control(&machines, &args, Operation::Restart, output),
        Command::Destroy(args) => units::control(&machines, &args, Operation::Destroy, output),
        Command::Unload(args) => units::control(&machines, &args, Operation::Unload, output),
        Command::Adopt(args) => adopt::run(&machines, &args, output),
        Command::Drain(args) => drain::drain(&machines, &args, output),
        Command::Undrain(args) => drain::undrain(&machines, &args, output),
        Command::Unpin(args) => unpin::run(&machines, &args, output),
        Command::Grace(args) => drain::grace(&machines, &args, output),
        Command::Signers(command) => signers::run(&machines, &command, output),
        Command::Status(args) => read::status(&machines, args, output),
        Command::Doctor(args) => doctor::run(&machines, &args, output),
        Command::Cat(args) => read::cat(&machines, args, output),
        Command::Journal(args) => read::journal(&machines, args, output),
        Command::Ssh(args) => ssh::run(&machines, args, output),
    }
}

/// The connected machines, and the names of those that were unreachable or failed later.
#[derive(Default)]
struct Fleet {
    machines: Vec<Machine>,
    failed: Vec<String>,
}

impl Fleet {
    /// Connects to all machines in parallel and reports each failure as it occurs.
    fn reach(args: &MachineArgs, output: &mut Output) -> anyhow::Result<Self> {
        Self::reach_these(&args.targets()?, args, output)
    }

    /// Like [`Fleet::reach`], but for machines that were already selected.
    fn reach_these(
        chosen: &SelectedMachines,
        args: &MachineArgs,
        output: &mut Output,
    ) -> anyhow::Result<Self> {
        let SelectedMachines { targets, failed } = chosen;
        for (name, error) in failed {
            report_failure(name, error, output);
        }
        let settings = args.settings()?;
        // Install the signal handlers only now, because vagrant, which ran earlier, handles signals itself.
        restore_at_signals()?;
        let results = on_all(
            targets,
            |target| Machine::reach(target, &settings),
            |number, result| match result {
                Ok(_) if args.verbose => output.note(&format!("{}: connected", targets[number].name)),
                Ok(_) => {}
                Err(error) => report_failure(&targets[number].name, error, output),
            },
        );
        let failed = failed.iter().map(|(name, _)| name.clone()).collect();
        let mut fleet = Self { machines: Vec::new(), failed };
        for (target, result) in targets.iter().zip(results) {
            match result {
                Ok(machine) => fleet.machines.push(machine),
                Err(_) => fleet.failed.push(target.name.clone()),
            }
        }
        Ok(fleet)
    }

    /// Runs `work` in parallel on the machines with these indexes. `describe` formats the line that reports a
    /// success. Returns the index and result of each machine that succeeded.
    fn on<Out: Send>(
        &mut self,
        numbers: &[usize],
        work: impl Fn(usize, &Machine) -> anyhow::Result<Out> + Sync,
        describe: impl Fn(&Out) -> Option<String>,
        output: &mut Output,
    ) -> Vec<(usize, Out)> {
        let machines = &self.machines;
        let results = on_all(
            numbers,
            |number| work(*number, &machines[*number]),
            |at, result| {
                let name = &machines[numbers[at]].target.name;
                match result {
                    Ok(out) => {
                        if let Some(line) = describe(out) {
                            output.note(&format!("{name}: {line}"));
                        }
                    }
                    Err(error) => report_failure(name, error, output),
                }
            },
        );
        let mut worked = Vec::new();
        for (number, result) in numbers.iter().zip(results) {
            match result {
                Ok(out) => worked.push((*number, out)),
                Err(_) => self.failed.push(self.machines[*number].target.name.clone()),
            }
        }
        worked
    }

    fn has_scheduler(&self) -> bool {
        self.machines.iter().any(|machine| machine.survey.has_scheduler)
    }

    /// Returns the machine facts that placement needs.
    fn known(&self) -> Vec<Candidate<'_>> {
        let known = self.machines.iter();
        known
            .map(|Machine { target, survey, .. }| Candidate {
                name: &target.name,
                metadata: &target.metadata,
                survey,
            })
            .collect()
    }

    /// Returns the exit code, which is success only if no machine failed.
    fn code(&self) -> u8 {
        if self.failed.is_empty() { EXIT_SUCCESS } else { EXIT_FAILED }
    }
}

fn report_failure(name: &str, error: &anyhow::Error, output: &mut Output) {
    let mut report = hint::report(error);
    if !report.contains(&format!("\n{}", hint::HINT_PREFIX)) {
        report.push('\n');
        report.push_str(hint::HINT_PREFIX);
        report.push_str("run the same command again, or log in to the machine to investigate");
    }
    output.note(&report.replacen("error: ", &format!("error: {name}: "), 1));
}
