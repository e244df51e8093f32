//! `fleet adopt`: hands units that were started over SSH to the scheduler, without restarting them.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_base::unit_file::hash;
use corediscover_catalog::schedule::change::{Change, Submission};
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::requirements::Requirements;
use corediscover_catalog::schedule::rows::{Phase, SignedUnit};
use corediscover_catalog::schedule::validation::parse_unit;
use corediscover_host::console::Console;
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_scheduler::model::attach::declarations::first_key;
use corediscover_scheduler::operations::cluster::{Cluster, find_node};
use corediscover_scheduler::operations::deploy::{RequestedUnit, next_version};
use corediscover_scheduler::operations::pins::before_submission;
use corediscover_scheduler::operations::progress::finish;
use corediscover_scheduler::operations::signers::sign;

use crate::Machine;
use crate::commands::connected::Fleet;
use crate::commands::machines::MachineOptions;
use crate::commands::units::files::read_unit;
use crate::model::survey::{Desired, UnitRecord};
use crate::units::Step;

pub fn run(
    machines: &MachineOptions,
    units: &[String],
    wait: Option<Duration>,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    let units = units.iter().map(|unit| read_unit(unit, false)).collect::<anyhow::Result<Vec<_>>>()?;
    let fleet = Fleet::reach(machines, output)?;
    if !fleet.failed.is_empty() {
        let message =
            format!("nothing was changed: {} may have a copy of these units", fleet.failed.join(", "));
        return Err(fault(message, "repair these machines, or omit them if they are permanently gone"));
    }
    let cluster = fleet.cluster();
    let overview = cluster.overview()?;
    let names: Vec<String> = units.iter().map(|unit| unit.name.clone()).collect();
    let mut submissions = Vec::new();
    for unit in units.iter().filter(|unit| !overview.units.contains_key(&unit.name)) {
        let submission = submission(&fleet, &cluster, &overview, unit, &names);
        submissions
            .push(submission.with_context(|| format!("nothing was changed: cannot adopt {}", unit.name))?);
    }
    let files: Vec<&SignedUnit> = submissions.iter().map(|submission| &*submission.unit).collect();
    check_extended_rules(&cluster, &submissions)?;
    before_submission(&cluster, &overview, &files, output)?;
    sign(
        &super::signers::operator_keys(machines, &fleet.machines),
        &overview,
        submissions.iter_mut(),
        output,
    )?;
    cluster
        .change(submissions.iter().map(|submission| Change::Put(Box::new(submission.clone()))).collect())?;
    // The executors remove the files of the units that they take over.
    for name in submissions.iter().map(|submission| &submission.unit.name) {
        for (machine, _) in copies(&fleet, name).filter(|(_, record)| record.desired == Desired::Inactive) {
            machine.carry_out(name, &Step::Destroy)?;
        }
    }
    finish(&cluster, &names, "adopt", wait, output)
}

/// Raises the protocol for the units that need it, and fails if such a unit could not stay on its machine.
fn check_extended_rules(cluster: &Cluster<'_>, submissions: &[Submission]) -> anyhow::Result<()> {
    for Submission { unit, adopt, .. } in submissions {
        if !Requirements::read(&unit.name, &unit.text)?.is_extended() {
            continue;
        }
        let inventories = cluster.extended_overview()?.inventories;
        if let Some(node) = adopt.iter().find(|node| !inventories.contains_key(*node)) {
            return Err(fault(
                format!(
                    "cannot adopt {}: the executor on {node} is stopped, or has not reported yet",
                    unit.name
                ),
                "start it with `corediscover fleet up`, and run the command again",
            ));
        }
    }
    Ok(())
}

fn copies<'a>(fleet: &'a Fleet, name: &str) -> impl Iterator<Item = (&'a Machine, &'a UnitRecord)> {
    fleet.machines.iter().filter_map(move |machine| {
        Some((machine, machine.survey.units.iter().find(|unit| unit.name == name)?))
    })
}

fn submission(
    fleet: &Fleet,
    cluster: &Cluster<'_>,
    overview: &Overview,
    unit: &RequestedUnit,
    names: &[String],
) -> anyhow::Result<Submission> {
    let name = &unit.name;
    let (_, record) = copies(fleet, name).max_by_key(|(_, record)| record.desired).ok_or_else(|| {
        fault(
            "no machine has it",
            "`corediscover fleet --no-scheduler list-unit-files` lists the units that can be adopted",
        )
    })?;
    // Signing the text from a machine would let that machine run anything on the others.
    let save = format!("save it with `corediscover fleet --no-scheduler cat {name} >{name}`, and review it");
    let text = unit.file.clone().context("its file is needed for the signature").hint(&save)?;
    if let Some(key) = first_key(&text) {
        return Err(fault(
            format!("its file has {key}=, and a unit cannot receive attachments without a restart"),
            "adopt it without that line, then add the line and run `corediscover fleet start --replace FILE`",
        ));
    }
    let rules = parse_unit(name, &text)
        .hint("correct it with `corediscover fleet --no-scheduler start --replace FILE`")?
        .rules;
    if let Some(peer) =
        rules.machine_of.iter().find(|peer| !names.contains(peer) && !overview.units.contains_key(*peer))
    {
        return Err(fault(
            format!("it needs {peer}, which the scheduler does not manage"),
            "adopt both units in one command",
        ));
    }
    let desired = match record.desired {
        Desired::Inactive => Phase::Inactive,
        Desired::Loaded => Phase::Loaded,
        Desired::Launched => Phase::Launched,
    };
    let mut submission = Submission { desired, ..Submission::default() };
    for (machine, record) in copies(fleet, name).filter(|(_, record)| record.desired > Desired::Inactive) {
        let node = find_node(cluster, overview, &machine.target.name)?;
        if record.hash() != hash(&text) {
            return Err(fault(format!("the file on {node} differs from the local one"), save));
        }
        if let Some(reason) = rules.objection(&machine.survey.machine_id, &overview.machines[&node].metadata)
        {
            return Err(fault(
                format!("it could not stay on {node}: {reason}"),
                "`corediscover fleet up` sets the metadata from a list of machines",
            ));
        }
        submission.adopt.insert(node);
    }
    if submission.adopt.len() > 1 && !rules.global {
        return Err(fault(
            "it is on several machines",
            format!(
                "remove the other copies: `corediscover fleet --no-scheduler --machines HOST destroy {name}`"
            ),
        ));
    }
    submission.unit = Arc::new(SignedUnit {
        name: name.clone(),
        text,
        version: next_version(None),
        ..SignedUnit::default()
    });
    Ok(submission)
}
