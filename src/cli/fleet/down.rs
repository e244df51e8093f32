//! `fleet down`: takes machines out of their cluster, one after the other, and everything away that is installed on them.

use std::path::PathBuf;

use serde_json::Value;

use super::machines::MachineArgs;
use super::up::read_binary;
use super::{Fleet, last_copy, tell_failure};
use crate::cli::{EXIT_FAILED, Output};
use crate::fleet::Machine;
use crate::hint::fault;
use crate::model::fleet::departure::{Leaving, order};
use crate::model::fleet::survey::Desired;

/// Arguments of `down`.
#[derive(clap::Args)]
pub(super) struct Args {
    /// The machines to take away, as [user@]host[:port], or as they are called in --machines or --vagrant.
    #[arg(required = true, value_name = "HOST")]
    hosts: Vec<String>,
    /// Delete their data and configuration too. Without it these stay, and the machines can join a cluster as new ones.
    #[arg(long)]
    purge: bool,
    /// Where --purge saves a snapshot before it deletes the last servers of a cluster.
    #[arg(long, value_name = "DIR", default_value = ".")]
    snapshot_dir: PathBuf,
    /// Let --purge delete the last copy of a cluster's data without saving a snapshot.
    #[arg(long, requires = "purge")]
    no_snapshot: bool,
    /// Go on if an agent does not answer, or if the other servers have no majority without these.
    #[arg(long)]
    force: bool,
}

/// Runs the command.
pub(super) fn run(machines: &MachineArgs, args: &Args, output: &mut Output) -> anyhow::Result<u8> {
    let chosen = machines.named(&args.hosts)?;
    let program = read_binary(None)?;
    let mut fleet = Fleet::reach_these(&chosen, machines, output)?;
    let all: Vec<usize> = (0..fleet.machines.len()).collect();
    let look = |_, machine: &Machine| -> anyhow::Result<Value> {
        machine.check_root()?;
        // An agent that hangs says nothing; `uninstall` decides whether that matters.
        Ok(machine.cluster_status().unwrap_or_default())
    };
    let statuses: Vec<Value> =
        fleet.on(&all, look, |_| None, output).into_iter().map(|(_, status)| status).collect();
    if !fleet.failed.is_empty() {
        return Err(fault(
            format!("nothing was changed: {} cannot be used", fleet.failed.join(", ")),
            "fix the errors above or leave these machines out. One that is gone for good only has to be forgotten: \
             `corediscover force-leave NAME` on a member",
        ));
    }
    // A configuration file can set another name than the unit suggests. Agents of release 0.2 do not report theirs.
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
    for (at, (number, is_whole)) in order.iter().enumerate() {
        let machine = &fleet.machines[*number];
        let name = &machine.target.name;
        let flags = [(args.purge, "--purge"), (args.force || *is_whole, "--force")];
        let flags: Vec<&str> = flags.into_iter().filter_map(|(given, flag)| given.then_some(flag)).collect();
        match machine.uninstall(&program, &flags) {
            Ok(said) => {
                said.lines().for_each(|line| output.note(&format!("{name}: {line}")));
                tell_units(machine, output);
                output.data(&format!("Took {name} away\n"))?;
            }
            Err(error) => {
                tell_failure(name, &error, output);
                let others =
                    order[at + 1..].iter().map(|(number, _)| fleet.machines[*number].target.name.as_str());
                let others: Vec<&str> = others.collect();
                if !others.is_empty() {
                    output.note(&format!("not touched: {}", others.join(", ")));
                }
                return Ok(EXIT_FAILED);
            }
        }
    }
    Ok(fleet.code())
}

/// Names the units that fleet has started there: they are the user's own, and go on running.
fn tell_units(machine: &Machine, output: &mut Output) {
    let units = machine.survey.units.iter().filter(|unit| unit.desired > Desired::Inactive);
    let names: Vec<&str> = units.map(|unit| unit.name.as_str()).collect();
    if !names.is_empty() {
        output.note(&format!(
            "{}: {} stay, as units of your own; `corediscover fleet destroy` removes them",
            machine.target.name,
            names.join(", ")
        ));
    }
}
