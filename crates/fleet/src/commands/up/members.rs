//! Connects to the machines of `fleet up`. Hosts that are added to a named cluster need its members too.

use anyhow::Context as _;
use corediscover_base::shell::quote;
use corediscover_host::console::Console;
use corediscover_host::hint::fault;

use super::Options;
use crate::commands::connected::Fleet;
use crate::commands::machines::{ListSource, MachineOptions};
use crate::commands::{locate, remembered};
use crate::{Machine, on_all};

pub(super) fn reach(
    machines: &MachineOptions,
    options: &Options,
    output: &mut dyn Console,
) -> anyhow::Result<Fleet> {
    let has_hosts = !options.hosts.is_empty() || machines.source != ListSource::Remembered;
    let mut fleet = match machines.named_cluster().filter(|_| has_hosts && options.restore.is_none()) {
        Some(cluster) => reach_with_members(cluster, machines, &options.hosts, output)?,
        None => Fleet::reach_hosts("up", &options.hosts, machines, output)?,
    };
    // The members' units do not change, so a member that is down misses only an upgrade and the rules for ufw.
    fleet.excuse_down();
    Ok(fleet)
}

/// The indexes of the machines that this run, or an unfinished one, adds to an existing cluster.
pub(super) fn joining(fleet: &Fleet, is_new: &[bool]) -> anyhow::Result<Vec<usize>> {
    if !is_new.contains(&false) {
        return Ok(Vec::new());
    }
    let marks = on_all(&fleet.machines, Machine::is_joining, |_, _| {});
    let marks = marks.into_iter().collect::<anyhow::Result<Vec<bool>>>().context("nothing was changed")?;
    Ok((0..is_new.len()).filter(|number| is_new[*number] || marks[*number]).collect())
}

fn reach_with_members(
    cluster: &str,
    machines: &MachineOptions,
    hosts: &[String],
    output: &mut dyn Console,
) -> anyhow::Result<Fleet> {
    let (chosen, expected) = (machines.or_hosts("up", hosts)?, machines.expected_cluster.as_ref());
    expected.iter().try_for_each(|expected| expected.check_targets(&chosen.targets))?;
    // After an interrupted run, a host has an agent that only the members can vouch for.
    let unchecked = MachineOptions { expected_cluster: None, ..machines.clone() };
    let mut fleet = Fleet::reach_these(&chosen, &unchecked, output)?;
    let is_member = |machine: &Machine| {
        let is_remembered = machines
            .remembered
            .as_ref()
            .is_some_and(|known| known.entry.has_machine(&machine.survey.machine_id));
        machine.has_agent()
            && (is_remembered || machine.survey.has_scheduler)
            && !machine.is_joining().unwrap_or(true)
    };
    let mut others = machines.remembered_targets()?;
    others.targets.retain(|other| !chosen.targets.iter().any(|host| remembered::is_same_host(host, other)));
    if fleet.failed.is_empty() && !fleet.machines.iter().any(is_member) && !others.targets.is_empty() {
        let mut members = Fleet::reach_available(&others, machines, output)?;
        if !members.machines.iter().any(Machine::has_agent) {
            return Err(fault(
                format!("nothing was changed: no member of the cluster `{cluster}` is reachable"),
                format!(
                    "if that cluster is lost, rebuild it with --restore, or run `corediscover cluster forget {}` and start a \
                     new one",
                    quote(cluster)
                ),
            ));
        }
        members.machines.append(&mut fleet.machines);
        locate::add_unlisted(&mut members, machines, output)?;
        fleet = members;
    }
    expected.iter().try_for_each(|expected| expected.check_machines(&fleet.machines))?;
    Ok(fleet)
}
