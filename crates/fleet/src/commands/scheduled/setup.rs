//! The scheduler's parts of `fleet up` and `fleet down`.

use std::time::Duration;

use super::drain::{check_movable, evacuate, find_node};
use super::pins::{Departure, before_departure};
use super::{Cluster, note_alarms, signers};
use crate::cli::Output;
use crate::cli::fleet::machines::MachineArgs;
use crate::cli::fleet::up::UNCHANGED;
use crate::cli::fleet::{Fleet, report_failure};
use crate::fleet::Machine;
use crate::hint::{causes, fault};
use crate::model::fleet::formation::Facts;
use crate::model::provision::scheduler::SCHEDULER;
use crate::model::scheduler::change::Change;
use crate::model::scheduler::overview::Overview;
use crate::model::scheduler::rows::{Drain, Presence};
use crate::model::scheduler::signer::Signer;

/// The signers for machines that have none yet: the operator's key in a new cluster, and otherwise the keys that
/// all listed members allow, so that one compromised member cannot add a key.
pub(in crate::cli::fleet) fn first_signers(fleet: &Fleet, args: &MachineArgs) -> anyhow::Result<Vec<Signer>> {
    let members = fleet.machines.iter().filter(|machine| machine.survey.has_scheduler);
    let lists = members
        .map(|machine| signers::parse(&machine.read_signers()?))
        .collect::<anyhow::Result<Vec<_>>>()?;
    let is_common =
        |key: &&Signer| lists.iter().all(|list| list.iter().any(|other| other.key() == key.key()));
    let common: Vec<Signer> = lists.first().into_iter().flatten().filter(is_common).cloned().collect();
    Ok(if common.is_empty() { vec![signers::own_key(args, |_| true)?.public] } else { common })
}

/// Starts the executors, and waits until the leader has heard from them. `unchanged` has the machines on which
/// `fleet up` has changed nothing so far.
pub(in crate::cli::fleet) fn start(
    fleet: &mut Fleet,
    facts: &[Facts],
    keys: &[Signer],
    unchanged: &[usize],
    wait: Duration,
    output: &mut Output,
) -> anyhow::Result<()> {
    let all: Vec<usize> = (0..fleet.machines.len()).collect();
    let names: Vec<String> =
        keys.iter().map(|key| format!("{} ({})", key.fingerprint(), key.name())).collect();
    let set_up = |number: usize, machine: &Machine| {
        let mut changes = Vec::new();
        let is_new = !machine.survey.has_scheduler || machine.read_signers()?.is_empty();
        if is_new && signers::add(machine, keys)? {
            changes.push(format!("runs units that are signed by {}", names.join(" or ")));
        }
        if machine.start_scheduler(&facts[number])? {
            let pairs: Vec<String> =
                machine.target.metadata.iter().map(|(key, value)| format!("{key}={value}")).collect();
            changes
                .push(format!("set its metadata to {}; units that do not match it leave", pairs.join(",")));
        }
        if changes.is_empty() && !is_new && unchanged.contains(&number) {
            changes.push(UNCHANGED.to_owned());
        }
        Ok(changes)
    };
    let describe = |changes: &Vec<String>| (!changes.is_empty()).then(|| changes.join("; "));
    let started: Vec<usize> =
        fleet.on(&all, set_up, describe, output).into_iter().map(|(number, _)| number).collect();
    if started.is_empty() {
        return Ok(());
    }
    for number in &started {
        fleet.machines[*number].survey.has_scheduler = true;
    }
    let cluster = Cluster::through(fleet);
    let absent = |overview: &Overview| -> Vec<&Machine> {
        let is_ready = |machine: &Machine| {
            let found =
                find_node(&cluster, overview, &machine.target.name).map(|node| &overview.machines[&node]);
            found.is_ok_and(|found| {
                let mut metadata = machine.target.metadata.iter();
                found.presence == Presence::Online
                    && found.problem.is_none()
                    && metadata.all(|(key, value)| found.metadata.get(key) == Some(value))
            })
        };
        started.iter().map(|number| &fleet.machines[*number]).filter(|machine| !is_ready(machine)).collect()
    };
    // If no executor gets through, their logs explain more than this error.
    let overview = cluster.poll(wait, |overview| absent(overview).is_empty()).unwrap_or_default();
    // `fleet up` ends with the warnings of `status`, which include the alarms.
    note_alarms(&Overview { alarms: Vec::new(), ..overview.clone() }, output);
    let mut failed = Vec::new();
    for machine in absent(&overview) {
        let error = fault(
            format!("the executor is not ready: {}", machine.journal(SCHEDULER, "3")?.trim()),
            "if you configured ACLs by hand, run `corediscover fleet secure`, or set CONSUL_HTTP_TOKEN_FILE in a drop-in \
             for corediscover-scheduler.service",
        );
        report_failure(&machine.target.name, &error, output);
        failed.push(machine.target.name.clone());
    }
    fleet.failed.extend(failed);
    Ok(())
}

/// Moves the units away from the machines that `fleet down` removes, unless no other machine remains. The units
/// and their data are given up without a check only if the whole cluster ends.
pub(in crate::cli::fleet) fn before_removal(
    fleet: &Fleet,
    ends_cluster: bool,
    force: bool,
    wait: Duration,
    output: &mut Output,
) -> anyhow::Result<()> {
    let cluster = Cluster::through(fleet);
    let mut drain =
        || {
            let overview: Overview = cluster.send(&crate::cli::scheduler::Request::State)?;
            let nodes: Vec<String> = fleet
                .machines
                .iter()
                .filter_map(|machine| find_node(&cluster, &overview, &machine.target.name).ok())
                .collect();
            if overview
                .machines
                .iter()
                .all(|(node, machine)| nodes.contains(node) || machine.presence == Presence::Dead)
            {
                if !ends_cluster && !force {
                    before_departure(&cluster, &nodes, Departure::Removal, false, output)?;
                }
                // Otherwise the units of each removed machine would start on the next one, without their data. A cluster
                // without a leader refuses this change, but cannot move units either.
                drop(cluster.change(
                    nodes.into_iter().map(|node| Change::Drain { node, drain: Drain::Move }).collect(),
                ));
                return Ok(());
            }
            let unpin = before_departure(&cluster, &nodes, Departure::Removal, force, output)?;
            if !force {
                check_movable(&cluster, &nodes, Departure::Removal)?;
            }
            evacuate(&cluster, &nodes, &unpin, force, wait, output)?;
            // Only global units are left. This withdraws their services before they stop.
            evacuate(&cluster, &nodes, &[], true, wait, output)
        };
    match drain() {
        Err(error) if force => {
            output.note(&format!("continuing without a complete drain: {}", causes(&error)));
        }
        result => result.map_err(|error| {
            error.context("no machine was removed, because the drain failed (--force ignores that)")
        })?,
    }
    Ok(())
}
