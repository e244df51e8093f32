//! `fleet down`: removes machines from their cluster one at a time and uninstalls corediscover from them.

use std::path::PathBuf;

use serde_json::Value;

use super::binaries::Binaries;
use super::machines::{MachineArgs, time};
use super::scheduled::refusal::restore_drains;
use super::scheduled::{Cluster, setup};
use super::{Fleet, last_copy, report_failure};
use crate::cli::{EXIT_FAILED, Output};
use crate::fleet::Machine;
use crate::hint::fault;
use crate::model::fleet::departure::{Leaving, order};
use crate::model::fleet::survey::Desired;

/// Arguments of `down`.
#[derive(clap::Args)]
pub(super) struct Args {
    /// Machines to remove, as [user@]host[:port] or by their names in --machines or --vagrant.
    #[allow(rustdoc::broken_intra_doc_links, reason = "the comment is help text")]
    #[arg(required = true, value_name = "HOST")]
    hosts: Vec<String>,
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
    /// corediscover binary to run on machines of its architecture that have no binary with `uninstall`; repeat
    /// it for each architecture. By default this binary is used.
    #[arg(long, value_name = "FILE")]
    binary: Vec<PathBuf>,
    /// How long to wait for the scheduler's units to move.
    #[arg(long, value_name = "DURATION", default_value = "2m")]
    wait: String,
}

pub(super) fn run(machines: &MachineArgs, args: &Args, output: &mut Output) -> anyhow::Result<u8> {
    let wait = time("--wait", &args.wait, "invalid value of --wait")?;
    let chosen = machines.named(&args.hosts)?;
    let binaries = Binaries::read(&args.binary)?;
    let mut fleet = Fleet::reach_these(&chosen, machines, output)?;
    let all: Vec<usize> = (0..fleet.machines.len()).collect();
    let look = |_, machine: &Machine| -> anyhow::Result<(Value, bool)> {
        machine.check_root()?;
        // A hung agent reports no status. That is not an error here; `uninstall` decides later whether to
        // proceed.
        Ok((machine.cluster_status().unwrap_or_default(), machine.can_uninstall()?))
    };
    let (statuses, can_uninstall): (Vec<Value>, Vec<bool>) =
        fleet.on(&all, look, |_| None, output).into_iter().map(|(_, found)| found).unzip();
    if !fleet.failed.is_empty() {
        return Err(fault(
            format!("nothing was changed: {} cannot be used", fleet.failed.join(", ")),
            "fix the errors above or leave these machines out. If a machine is gone for good, run \
             `corediscover force-leave NAME` on a member instead",
        ));
    }
    let receivers = fleet.machines.iter().zip(can_uninstall).filter(|(_, can)| !*can);
    binaries.require(receivers.map(|(machine, _)| machine))?;
    // A configuration file can override the name in the unit. Agents of release 0.2 do not report their name.
    let name = |(machine, status): (&Machine, &Value)| {
        status["node"].as_str().map_or_else(|| machine.survey.node_name(), str::to_owned)
    };
    let names: Vec<String> = fleet.machines.iter().zip(&statuses).map(name).collect();
    let leaving: Vec<Leaving<'_>> =
        names.iter().zip(&statuses).map(|(name, status)| Leaving { name, status }).collect();
    if args.purge && !args.no_snapshot {
        last_copy::save(&fleet.machines, &leaving, &args.snapshot_dir, output)?;
    }
    let order = order(&leaving);
    let mut before = None;
    if fleet.has_scheduler() {
        // A machine that is already uninstalled has no status.
        let ends_cluster = order.iter().any(|(_, is_whole)| *is_whole)
            && order.iter().all(|(number, is_whole)| *is_whole || statuses[*number].is_null());
        // In the other cases, the drain must stay, or the units of a removed machine could start without their data.
        if !ends_cluster && !args.force {
            before = Cluster::through(&fleet).overview().ok();
        }
        setup::before_removal(&fleet, ends_cluster, args.force, wait, output)?;
    }
    for (at, (number, is_whole)) in order.iter().enumerate() {
        let machine = &fleet.machines[*number];
        let name = &machine.target.name;
        let flags = [(args.purge, "--purge"), (args.force || *is_whole, "--force")];
        let flags: Vec<&str> = flags.into_iter().filter_map(|(given, flag)| given.then_some(flag)).collect();
        match machine.uninstall(binaries.content_for(machine), &flags) {
            Ok(said) => {
                said.lines().for_each(|line| output.note(&format!("{name}: {line}")));
                tell_units(machine, output);
                output.data(&format!("Removed {name}\n"))?;
            }
            Err(error) => {
                report_failure(name, &error, output);
                let kept = order[at..].iter().map(|(number, _)| fleet.machines[*number].target.name.as_str());
                let kept: Vec<&str> = kept.collect();
                if kept.len() > 1 {
                    output.note(&format!("left unchanged: {}", kept[1..].join(", ")));
                }
                if before.as_ref().is_some_and(|before| restore_drains(&fleet, &kept, before).is_ok()) {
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
fn tell_units(machine: &Machine, output: &mut Output) {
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
