//! `corediscover fleet …`: installs the binary and units on machines over SSH. One file per group of commands.

mod apply;
mod down;
mod formed;
mod last_copy;
mod list;
mod machines;
mod read;
mod ssh;
mod units;
mod up;
mod whole;

use clap::Subcommand;

use self::machines::{Chosen, MachineArgs};
use super::{EXIT_FAILED, EXIT_FINE, Output};
use crate::fleet::{Machine, on_all, restore_at_signals};
use crate::hint;
use crate::model::fleet::schedule::Known;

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
    /// Turn plain machines with sshd and systemd into one cluster; run it again to add machines.
    Up(up::Args),
    /// Take machines out of their cluster, and everything away that `up` installed.
    Down(down::Args),
    /// Change settings of machines that are set up, one machine after the other: `--set dns-port=53`.
    Apply(apply::Args),
    /// List the machines.
    ListMachines(list::Args),
    /// List the units that systemd has loaded, with their states.
    ListUnits(list::Args),
    /// List all units, including those that were submitted but never started.
    ListUnitFiles(list::Args),
    /// Copy units to the machines without starting them.
    Submit(units::SubmitArgs),
    /// Start units: files, units that were submitted, or instances of templates.
    Start(units::StartArgs),
    /// Stop units now and keep them from starting at boot.
    Stop(units::NamesArgs),
    /// Stop and start units.
    Restart(units::NamesArgs),
    /// Stop units and delete them from the machines.
    Destroy(units::DestroyArgs),
    /// Show the cluster and which service runs where, or systemd's status of units.
    Status(read::StatusArgs),
    /// Look for common problems on all machines and say how to fix them; exit code 1 if there is an error.
    Doctor(whole::DoctorArgs),
    /// Print a unit's file.
    Cat(read::CatArgs),
    /// Print a unit's log.
    Journal(read::JournalArgs),
    /// Run a command on a machine, or a shell.
    ///
    /// The exit code is the command's; 128 plus the signal's number if a signal ended it; 255 if it is unknown
    /// because the machine was not reached or the connection ended first. `reboot` usually ends its own connection:
    /// 255, or 0 if the command returned before that. A command gets no standard input.
    Ssh(ssh::Args),
}

/// Runs the command.
pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let machines = args.machines;
    match args.command {
        Command::Up(args) => up::run(machines, args, output),
        Command::Down(args) => down::run(&machines, &args, output),
        Command::Apply(args) => apply::run(&machines, &args, output),
        Command::ListMachines(args) => list::machines(&machines, args, output),
        Command::ListUnits(args) => list::units(&machines, args, output),
        Command::ListUnitFiles(args) => list::unit_files(&machines, args, output),
        Command::Submit(args) => units::submit(&machines, args, output),
        Command::Start(args) => units::start(&machines, args, output),
        Command::Stop(args) => units::stop(&machines, args, output),
        Command::Restart(args) => units::restart(&machines, args, output),
        Command::Destroy(args) => units::destroy(&machines, args, output),
        Command::Status(args) => read::status(&machines, args, output),
        Command::Doctor(args) => whole::doctor(&machines, &args, output),
        Command::Cat(args) => read::cat(&machines, args, output),
        Command::Journal(args) => read::journal(&machines, args, output),
        Command::Ssh(args) => ssh::run(&machines, args, output),
    }
}

/// The machines that answered, and the names of those that did not answer or failed later.
struct Fleet {
    machines: Vec<Machine>,
    failed: Vec<String>,
}

impl Fleet {
    /// Connects to all machines at once and reports each as it answers.
    fn reach(args: &MachineArgs, output: &mut Output) -> anyhow::Result<Self> {
        Self::reach_these(&args.targets()?, args, output)
    }

    /// As [`Fleet::reach`], for machines that were already selected.
    fn reach_these(chosen: &Chosen, args: &MachineArgs, output: &mut Output) -> anyhow::Result<Self> {
        let Chosen { targets, failed } = chosen;
        for (name, error) in failed {
            tell_failure(name, error, output);
        }
        let settings = args.settings()?;
        // Only now: vagrant, which ran before this, handles signals itself.
        restore_at_signals()?;
        let results = on_all(
            targets,
            |target| Machine::reach(target, &settings),
            |number, result| match result {
                Ok(_) => output.note(&format!("{}: connected", targets[number].name)),
                Err(error) => tell_failure(&targets[number].name, error, output),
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

    /// Runs `work` on the machines with these numbers at once. `told` makes the line that reports a success. Returns
    /// number and result of each machine that succeeded.
    fn on<Out: Send>(
        &mut self,
        numbers: &[usize],
        work: impl Fn(usize, &Machine) -> anyhow::Result<Out> + Sync,
        told: impl Fn(&Out) -> Option<String>,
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
                        if let Some(line) = told(out) {
                            output.note(&format!("{name}: {line}"));
                        }
                    }
                    Err(error) => tell_failure(name, error, output),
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

    /// What the placement of units needs to know about the machines.
    fn known(&self) -> Vec<Known<'_>> {
        let known = self.machines.iter();
        known
            .map(|Machine { target, survey, .. }| Known {
                name: &target.name,
                metadata: &target.metadata,
                survey,
            })
            .collect()
    }

    /// The exit code: success only if no machine failed.
    fn code(&self) -> u8 {
        if self.failed.is_empty() { EXIT_FINE } else { EXIT_FAILED }
    }
}

fn tell_failure(name: &str, error: &anyhow::Error, output: &mut Output) {
    let mut report = hint::report(error);
    if !report.contains(&format!("\n{}", hint::HINT_PREFIX)) {
        report.push('\n');
        report.push_str(hint::HINT_PREFIX);
        report.push_str("run the same command again, or log in there by hand to see more");
    }
    output.note(&report.replacen("error: ", &format!("error: {name}: "), 1));
}
