//! Connects to the selected machines, runs work on them in parallel, and records which of them failed.

use corediscover_host::console::{Console, EXIT_FAILED, EXIT_SUCCESS};
use corediscover_scheduler::operations::cluster::Cluster;
use corediscover_scheduler::operations::report::report_failure;
use corediscover_ssh::restore_at_signals;

use super::machines::{MachineOptions, SelectedMachines};
use super::relay::SshRelay;
use crate::model::schedule::Candidate;
use crate::{Machine, on_all};

/// The connected machines, and the names of those that were unreachable or failed later.
#[derive(Default)]
pub(super) struct Fleet {
    pub(super) machines: Vec<Machine>,
    pub(super) failed: Vec<String>,
}

impl Fleet {
    /// Connects to all machines in parallel and reports each failure as it occurs.
    pub(super) fn reach(options: &MachineOptions, output: &mut dyn Console) -> anyhow::Result<Self> {
        Self::reach_these(&options.targets()?, options, output)
    }

    /// Like [`Fleet::reach`], but for machines that were already selected.
    pub(super) fn reach_these(
        chosen: &SelectedMachines,
        options: &MachineOptions,
        output: &mut dyn Console,
    ) -> anyhow::Result<Self> {
        let SelectedMachines { targets, failed } = chosen;
        options.expected_cluster.iter().try_for_each(|expected| expected.check_targets(targets))?;
        for (name, error) in failed {
            report_failure(name, error, output);
        }
        let settings = options.settings()?;
        // Install the signal handlers only now, because vagrant, which ran earlier, handles signals itself.
        restore_at_signals()?;
        let results = on_all(
            targets,
            |target| Machine::reach(target, &settings),
            |number, result| match result {
                Ok(_) if options.verbose => output.note(&format!("{}: connected", targets[number].name)),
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
