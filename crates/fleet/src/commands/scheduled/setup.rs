//! The scheduler's part of `fleet up`: chooses the first signers and starts the executors.

use std::time::Duration;

use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::rows::Presence;
use corediscover_catalog::schedule::signer::Signer;
use corediscover_host::console::Console;
use corediscover_host::hint::fault;
use corediscover_provision::model::scheduler::SCHEDULER;
use corediscover_scheduler::operations::cluster::find_node;
use corediscover_scheduler::operations::report::{note_alarms, report_failure};
use corediscover_scheduler::operations::signers::own_key;

use super::signers;
use crate::Machine;
use crate::commands::connected::Fleet;
use crate::commands::machines::MachineOptions;
use crate::commands::up::UNCHANGED;
use crate::model::formation::Facts;

/// The signers for machines that have none yet: the key that has logged in for a new cluster, and otherwise the keys that
/// all listed members allow, so that one compromised member cannot add a key.
pub(crate) fn first_signers(fleet: &Fleet, options: &MachineOptions) -> anyhow::Result<Vec<Signer>> {
    let members = fleet.machines.iter().filter(|machine| machine.survey.has_scheduler);
    let lists = members
        .map(|machine| signers::parse(&machine.read_signers()?))
        .collect::<anyhow::Result<Vec<_>>>()?;
    let is_common =
        |key: &&Signer| lists.iter().all(|list| list.iter().any(|other| other.key() == key.key()));
    let common: Vec<Signer> = lists.first().into_iter().flatten().filter(is_common).cloned().collect();
    if !common.is_empty() {
        return Ok(common);
    }
    Ok(vec![own_key(&signers::operator_keys(options, &fleet.machines), |_| true)?.public])
}

/// Starts the executors, and waits until the leader has their heartbeats. `unchanged` has the machines on which
/// `fleet up` has changed nothing so far.
pub(crate) fn start(
    fleet: &mut Fleet,
    facts: &[Facts],
    keys: &[Signer],
    unchanged: &[usize],
    wait: Duration,
    output: &mut dyn Console,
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
    let cluster = fleet.cluster();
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
    drop(cluster);
    fleet.failed.extend(failed);
    Ok(())
}
