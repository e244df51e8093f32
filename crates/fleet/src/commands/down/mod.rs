//! `fleet down`: removes machines from their cluster one at a time and uninstalls corediscover from them.

pub mod last_copy;

use std::path::PathBuf;
use std::time::Duration;

use corediscover_host::console::{Console, EXIT_FAILED};
use corediscover_host::hint::fault;
use corediscover_scheduler::operations::relocation::Mover;
use corediscover_scheduler::operations::removal::{before_removal, known_nodes, restore_drains};
use corediscover_scheduler::operations::report::report_failure;
use serde_json::Value;

use super::binaries::Binaries;
use super::connected::Fleet;
use super::machines::MachineOptions;
use super::remembered;
use super::scheduled::hosts::SshHosts;
use crate::Machine;
use crate::model::departure::{Leaving, order};
use crate::model::survey::Desired;

/// Options of `fleet down`. The command's help describes the flags with the same names.
#[allow(clippy::struct_excessive_bools, reason = "each field is a flag")]
pub struct Options {
    pub hosts: Vec<String>,
    pub purge: bool,
    pub snapshot_dir: PathBuf,
    pub no_snapshot: bool,
    pub force: bool,
    pub move_data: bool,
    pub binary: Vec<PathBuf>,
    pub wait: Duration,
}

pub fn run(machines: &MachineOptions, options: &Options, output: &mut dyn Console) -> anyhow::Result<u8> {
    let wait = options.wait;
    let chosen = machines.named(&options.hosts)?;
    let binaries = Binaries::read(&options.binary)?;
    let mut fleet = Fleet::reach_these(&chosen, machines, output)?;
    let all: Vec<usize> = (0..fleet.machines.len()).collect();
    let inspect = |_, machine: &Machine| -> anyhow::Result<(Value, bool)> {
        machine.check_root()?;
        if machine.has_agent() {
            machine.check_release(machine.program())?;
        }
        // A hung agent reports no status. That is not an error here; `uninstall` decides later whether to
        // proceed.
        Ok((machine.cluster_status().unwrap_or_default(), machine.can_uninstall()?))
    };
    let (statuses, can_uninstall): (Vec<Value>, Vec<bool>) =
        fleet.on(&all, inspect, |_| None, output).into_iter().map(|(_, found)| found).unzip();
    if !fleet.failed.is_empty() {
        return Err(fault(
            format!("nothing was changed: {} cannot be used", fleet.failed.join(", ")),
            "fix the errors above or leave these machines out. If a machine is gone for good, run \
             `corediscover force-leave NAME` instead, and keep its disks if services have their data there",
        ));
    }
    let receivers = fleet.machines.iter().zip(can_uninstall).filter(|(_, can)| !*can);
    binaries.require(receivers.map(|(machine, _)| machine))?;
    // A configuration file can override the name in the unit. An agent that is down reports none.
    let name = |(machine, status): (&Machine, &Value)| {
        status["node"].as_str().map_or_else(|| machine.survey.node_name(), str::to_owned)
    };
    let names: Vec<String> = fleet.machines.iter().zip(&statuses).map(name).collect();
    let leaving: Vec<Leaving<'_>> =
        names.iter().zip(&statuses).map(|(name, status)| Leaving { name, status }).collect();
    if options.purge && !options.no_snapshot {
        last_copy::save(&fleet.machines, &leaving, &options.snapshot_dir, output)?;
    }
    let order = order(&leaving);
    let mut before = None;
    if fleet.has_scheduler() {
        // A machine that is already uninstalled has no status.
        let ends_cluster = order.iter().any(|(_, is_whole)| *is_whole)
            && order.iter().all(|(number, is_whole)| *is_whole || statuses[*number].is_null());
        // In the other cases, the drain must stay, or the units of a removed machine could start without their data.
        if !ends_cluster && !options.force {
            before = fleet.cluster().overview().ok();
        }
        let hosts: Vec<&str> = fleet.machines.iter().map(|machine| machine.target.name.as_str()).collect();
        if options.move_data {
            let cluster = &fleet.cluster();
            let nodes = known_nodes(cluster, &cluster.overview()?, &hosts);
            Mover { cluster, hosts: &mut SshHosts::new(machines, &fleet), wait, output }
                .vacate(&nodes, false)?;
        }
        before_removal(&fleet.cluster(), &hosts, ends_cluster, options.force, wait, output)?;
    }
    for (at, (number, is_whole)) in order.iter().enumerate() {
        let machine = &fleet.machines[*number];
        let name = &machine.target.name;
        let flags = [(options.purge, "--purge"), (options.force || *is_whole, "--force")];
        let flags: Vec<&str> = flags.into_iter().filter_map(|(given, flag)| given.then_some(flag)).collect();
        match machine.uninstall(binaries.content_for(machine), &flags) {
            Ok(log) => {
                log.lines().for_each(|line| output.note(&format!("{name}: {line}")));
                note_remaining_units(machine, output);
                remembered::forget(&machine.survey.machine_id, output);
                output.data(&format!("Removed {name}\n"))?;
            }
            Err(error) => {
                report_failure(name, &error, output);
                let kept = order[at..].iter().map(|(number, _)| fleet.machines[*number].target.name.as_str());
                let kept: Vec<&str> = kept.collect();
                if kept.len() > 1 {
                    output.note(&format!("left unchanged: {}", kept[1..].join(", ")));
                }
                if before
                    .as_ref()
                    .is_some_and(|before| restore_drains(&fleet.cluster(), &kept, before).is_ok())
                {
                    output.note(
                        "this command's drain was cancelled; units that have moved stay where they are",
                    );
                } else if fleet.has_scheduler() {
                    output.note(
                        "the machines that were not removed stay drained until `corediscover fleet undrain`",
                    );
                }
                return Ok(EXIT_FAILED);
            }
        }
    }
    Ok(fleet.code())
}

/// Reports the user's own units that `fleet` started on the machine, because they keep running.
fn note_remaining_units(machine: &Machine, output: &mut dyn Console) {
    let units = machine.survey.units.iter().filter(|unit| unit.desired > Desired::Inactive);
    let names: Vec<&str> = units.map(|unit| unit.name.as_str()).collect();
    if !names.is_empty() {
        output.note(&format!(
            "{}: your units were kept: {}; remove them with `corediscover fleet destroy`",
            machine.target.name,
            names.join(", ")
        ));
    }
}
