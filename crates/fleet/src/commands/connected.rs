//! Connects to the selected machines, runs work on them in parallel, and records which of them failed.

use corediscover_base::shell::quote;
use corediscover_host::console::{Console, EXIT_FAILED, EXIT_SUCCESS};
use corediscover_scheduler::operations::cluster::Cluster;
use corediscover_scheduler::operations::report::report_failure;
use corediscover_ssh::{Settings, restore_at_signals};

use super::available::{self, Attempt};
use super::machines::{ListSource, MachineOptions, SelectedMachines};
use super::relay::SshRelay;
use super::{locate, remembered};
use crate::model::membership::Absence;
use crate::model::schedule::Candidate;
use crate::{Machine, on_all};

/// The connected machines, and the names of those that were unreachable or failed later.
#[derive(Default)]
pub(super) struct Fleet {
    pub(super) machines: Vec<Machine>,
    pub(super) failed: Vec<String>,
    /// The part of `failed` that the cluster knows to be down.
    pub(super) down: Vec<String>,
    /// The machine-ids of the machines that were not listed, and are reached through another one.
    pub(super) indirect: Vec<String>,
}

impl Fleet {
    /// Connects to all selected machines in parallel, and reports each failure. A remembered cluster includes the machines that
    /// others have added.
    pub(super) fn reach(options: &MachineOptions, output: &mut dyn Console) -> anyhow::Result<Self> {
        let mut fleet = Self::reach_listed(options, output)?;
        if options.source == ListSource::Remembered {
            locate::add_unlisted(&mut fleet, options, output)?;
        }
        Ok(fleet)
    }

    /// Like [`Fleet::reach`], for a command that does not need all machines.
    pub(super) fn reach_listed(options: &MachineOptions, output: &mut dyn Console) -> anyhow::Result<Self> {
        if options.source == ListSource::Remembered {
            Self::reach_available(&options.targets()?, options, output)
        } else {
            Self::reach_these(&options.targets()?, options, output)
        }
    }

    /// Connects to the hosts that follow `command`, or else to the selected machines.
    pub(super) fn reach_hosts(
        command: &str,
        hosts: &[String],
        options: &MachineOptions,
        output: &mut dyn Console,
    ) -> anyhow::Result<Self> {
        if hosts.is_empty() {
            Self::reach(options, output)
        } else {
            Self::reach_these(&options.or_hosts(command, hosts)?, options, output)
        }
    }

    /// Like [`Fleet::reach_these`], but does not wait for the machines that the cluster knows to be down. It skips and
    /// forgets those that have left the cluster.
    pub(super) fn reach_available(
        chosen: &SelectedMachines,
        options: &MachineOptions,
        output: &mut dyn Console,
    ) -> anyhow::Result<Self> {
        let (mut fleet, settings) = Self::begin(chosen, options, output)?;
        let entry = options.remembered.as_ref().map(|remembered| &remembered.entry);
        let mut gone = Vec::new();
        for (target, attempt) in
            chosen.targets.iter().zip(available::connect(&chosen.targets, settings, entry))
        {
            let name = &target.name;
            match attempt {
                Attempt::Connected(machine) => {
                    if options.verbose {
                        output.note(&format!("{name}: connected"));
                    }
                    fleet.machines.push(*machine);
                }
                Attempt::Failed(error) => {
                    report_failure(name, &error, output);
                    fleet.failed.push(name.clone());
                }
                Attempt::Absent(Absence::Down(node)) => {
                    output.note(&format!(
                        "note: {name} is down. If it is lost, `corediscover force-leave {}` removes it from the cluster. \
                         Keep its disks if services have their data there",
                        quote(&node)
                    ));
                    fleet.failed.push(name.clone());
                    fleet.down.push(name.clone());
                }
                Attempt::Absent(Absence::Gone) => gone.push(target.clone()),
            }
        }
        // A colleague's `fleet down` leaves a machine that responds. `fleet up` must not install it again.
        if fleet.machines.iter().any(Machine::has_agent) {
            let is_removed = |machine: &mut Machine| {
                !machine.has_agent() && entry.is_some_and(|entry| entry.has_host(&machine.target))
            };
            gone.extend(fleet.machines.extract_if(.., is_removed).map(|machine| machine.target));
        }
        // Only the right cluster's word counts.
        options.expected_cluster.iter().try_for_each(|expected| expected.check_machines(&fleet.machines))?;
        for target in &gone {
            let machine_id = entry.and_then(|entry| entry.machine_id_of(target));
            machine_id.inspect(|id| remembered::forget(id, output));
            let effect = if machine_id.is_some() {
                "this computer forgets it until it returns"
            } else {
                "it is skipped"
            };
            output.note(&format!("note: {} has left the cluster, so {effect}", target.name));
        }
        Ok(fleet)
    }

    /// Runs the checks that need no connection. Returns a fleet without machines, and the settings for connecting.
    fn begin(
        chosen: &SelectedMachines,
        options: &MachineOptions,
        output: &mut dyn Console,
    ) -> anyhow::Result<(Self, Settings)> {
        options.expected_cluster.iter().try_for_each(|expected| expected.check_targets(&chosen.targets))?;
        for (name, error) in &chosen.failed {
            report_failure(name, error, output);
        }
        let settings = options.settings()?;
        // Install the signal handlers only now, because vagrant, which ran earlier, handles signals itself.
        restore_at_signals()?;
        let failed = chosen.failed.iter().map(|(name, _)| name.clone()).collect();
        Ok((Self { failed, ..Self::default() }, settings))
    }

    /// Connects to these machines, and reports each failure as it occurs.
    pub(super) fn reach_these(
        chosen: &SelectedMachines,
        options: &MachineOptions,
        output: &mut dyn Console,
    ) -> anyhow::Result<Self> {
        let (mut fleet, settings) = Self::begin(chosen, options, output)?;
        let targets = &chosen.targets;
        let results = on_all(
            targets,
            |target| Machine::reach(target, &settings),
            |number, result| match result {
                Ok(_) if options.verbose => output.note(&format!("{}: connected", targets[number].name)),
                Ok(_) => {}
                Err(error) => report_failure(&targets[number].name, error, output),
            },
        );
        for (target, result) in targets.iter().zip(results) {
            match result {
                Ok(machine) => fleet.machines.push(machine),
                Err(_) => fleet.failed.push(target.name.clone()),
            }
        }
        options.expected_cluster.iter().try_for_each(|expected| expected.check_machines(&fleet.machines))?;
        Ok(fleet)
    }

    /// Runs `work` in parallel on the machines with these indexes. `describe` formats the line that reports a
    /// success. Returns the index and result of each machine that succeeded.
    pub(super) fn on<Out: Send>(
        &mut self,
        numbers: &[usize],
        work: impl Fn(usize, &Machine) -> anyhow::Result<Out> + Sync,
        describe: impl Fn(&Out) -> Option<String>,
        output: &mut dyn Console,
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

    /// The indexes of the machines that have not failed.
    pub(super) fn working(&self) -> Vec<usize> {
        (0..self.machines.len()).filter(|at| !self.failed.contains(&self.machines[*at].target.name)).collect()
    }

    /// Stops counting the machines that are down as failures, for a command that can do its job without them.
    pub(super) fn excuse_down(&mut self) {
        self.failed.retain(|name| !self.down.contains(name));
    }

    pub(super) fn targets(&self) -> SelectedMachines {
        let targets = self.machines.iter().map(|machine| machine.target.clone()).collect();
        SelectedMachines { targets, failed: Vec::new() }
    }

    /// Tries the machines in turn, and returns the first result, or else the first error. `work` must be safe to repeat.
    pub(super) fn on_any<Out>(&self, work: impl Fn(&Machine) -> anyhow::Result<Out>) -> anyhow::Result<Out> {
        let mut first = None;
        for machine in &self.machines {
            match work(machine) {
                Ok(result) => return Ok(result),
                Err(error) => first = first.or(Some(error.context(machine.target.name.clone()))),
            }
        }
        Err(first.unwrap_or_else(|| anyhow::anyhow!("no machine is reachable")))
    }

    /// A client for the scheduler's API that sends its requests through these machines.
    pub(super) fn cluster(&self) -> Cluster<'_> {
        Cluster::new(SshRelay::new(&self.machines))
    }

    pub(super) fn has_scheduler(&self) -> bool {
        self.machines.iter().any(|machine| machine.survey.has_scheduler)
    }

    /// Returns the machine facts that placement needs.
    pub(super) fn known(&self) -> Vec<Candidate<'_>> {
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
    pub(super) fn code(&self) -> u8 {
        if self.failed.is_empty() { EXIT_SUCCESS } else { EXIT_FAILED }
    }
}
