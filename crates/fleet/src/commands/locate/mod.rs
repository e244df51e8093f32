//! Finds and connects to the machines for `ssh`, `exec`, `status` and `journal`. The scheduler provides the addresses
//! of the machines that are not listed.

pub(super) mod unlisted;

use std::collections::BTreeSet;

use corediscover_catalog::schedule::overview::{MachineView, Overview};
use corediscover_catalog::schedule::rows::Presence;
use corediscover_host::console::Console;
use corediscover_host::hint::fault;
use corediscover_scheduler::fleetctl::scheduled::is_online;
use corediscover_scheduler::operations::cluster::Cluster;
use corediscover_scheduler::operations::report::report_failure;

use super::connected::Fleet;
use super::machines::MachineOptions;
use super::remembered;
use crate::model::journal::filters::selects;
use crate::model::membership::View;
use crate::model::schedule::{holders, whole_name};
use crate::{Machine, on_all};

/// Whether `name` is a name or an address of the machine.
pub(super) fn is_called(machine: &Machine, name: &str) -> bool {
    machine.target.name == name
        || machine.target.host == name
        || machine.survey.hostname == name
        || machine.address().is_some_and(|address| address.to_string() == name)
}

/// Whether `name` is a prefix of the machine-id. It may end with the dots that the tables print.
pub(super) fn is_id_prefix(id: &str, name: &str) -> bool {
    let prefix = name.trim_end_matches('.');
    !prefix.is_empty() && id.starts_with(prefix)
}

/// Whether the cluster gets no response even from the machine's kernel, so that SSH would only time out.
pub(super) fn is_silent(view: &MachineView) -> bool {
    matches!(view.presence, Presence::Rebooting | Presence::Unreachable | Presence::Dead)
}

pub(super) fn unknown_unit() -> anyhow::Error {
    fault(
        "no reachable machine has this unit",
        "`corediscover fleet list-units` lists loaded units, and `list-unit-files` all submitted units",
    )
}

/// Connects to the listed machines, or to none if the command uses an agent.
pub(super) fn reach_listed(options: &MachineOptions, output: &mut dyn Console) -> anyhow::Result<Fleet> {
    if options.uses_agent() { Ok(Fleet::default()) } else { Fleet::reach(options, output) }
}

/// Connects to the listed machines, and to the machines of those scheduled units that none of them has.
pub(super) fn reach_holders(
    options: &MachineOptions,
    units: &[String],
    output: &mut dyn Console,
) -> anyhow::Result<Fleet> {
    let mut fleet = reach_listed(options, output)?;
    extend(&mut fleet, options, units, &[], output)?;
    Ok(fleet)
}

/// Adds the scheduler's machines that have one of `units`, or whose name, address or ID is in `hosts`.
pub(super) fn extend(
    fleet: &mut Fleet,
    options: &MachineOptions,
    units: &[String],
    hosts: &[String],
    output: &mut dyn Console,
) -> anyhow::Result<()> {
    let names = units.iter().map(|unit| whole_name(unit));
    let missing: Vec<String> = names.filter(|name| holders(&fleet.known(), name).is_empty()).collect();
    if (!missing.is_empty() || !hosts.is_empty())
        && let Some(overview) = read_overview(fleet, options)?
    {
        connect(fleet, options, &overview, &missing, hosts, output)?;
    }
    Ok(())
}

/// The result of [`extend_to_copies`].
pub(super) struct Copies {
    /// The selected units that a machine or the scheduler has, including templates.
    pub(super) units: BTreeSet<String>,
    /// Whether the scheduler has more machines than were contacted.
    pub(super) has_other_machines: bool,
}

/// Adds the scheduler's machines that have any copy of these units or templates. If the scheduler is unavailable, that
/// counts as a failure, but the listed machines remain usable.
pub(super) fn extend_to_copies(
    fleet: &mut Fleet,
    options: &MachineOptions,
    names: &[String],
    output: &mut dyn Console,
) -> anyhow::Result<Copies> {
    let overview = match read_overview(fleet, options) {
        Err(error) if !fleet.machines.is_empty() => {
            report_failure("cannot find the copies on unlisted machines", &error, output);
            fleet.failed.push("the scheduler".to_owned());
            None
        }
        result => result?,
    };
    let is_selected = |unit: &&String| names.iter().any(|name| selects(name, unit));
    let (mut units, mut has_other_machines) = (Vec::new(), false);
    if let Some(overview) = overview {
        units.extend(overview.units.keys().filter(is_selected).cloned());
        connect(fleet, options, &overview, &units, &[], output)?;
        has_other_machines = overview.machines.len() > fleet.machines.len() + fleet.failed.len();
    }
    let installed = fleet.machines.iter().flat_map(|machine| machine.survey.all_units());
    let units = installed.map(|unit| &unit.name).filter(is_selected).cloned().chain(units).collect();
    Ok(Copies { units, has_other_machines })
}

/// Returns `None` if the command does not use the scheduler.
fn read_overview(fleet: &Fleet, options: &MachineOptions) -> anyhow::Result<Option<Overview>> {
    if options.no_scheduler || !(options.uses_agent() || fleet.has_scheduler()) {
        return Ok(None);
    }
    Ok(Some(match options.agent()? {
        Some(agent) => Cluster::new(agent).overview()?,
        None => fleet.cluster().overview()?,
    }))
}

/// Adds all working members that are not listed. It does nothing while the cluster has no leader.
pub(super) fn add_unlisted(
    fleet: &mut Fleet,
    options: &MachineOptions,
    output: &mut dyn Console,
) -> anyhow::Result<()> {
    // A listed machine that has failed would be tried again under its address.
    let Some(overview) = (fleet.failed == fleet.down).then(|| read_members(fleet, options)).flatten() else {
        return Ok(());
    };
    let lacks_ids = overview.machines.values().any(|view| view.machine_id.is_empty());
    let nodes = if lacks_ids { on_all(&fleet.machines, Machine::node, |_, _| {}) } else { Vec::new() };
    let is_connected = |node: &str, view: &MachineView| {
        nodes.iter().flatten().any(|name| name == node)
            || fleet.machines.iter().any(|machine| machine.survey.machine_id == view.machine_id)
    };
    let missing = overview
        .machines
        .iter()
        .filter(|(node, view)| is_online(&overview, node) && !is_connected(node, view));
    let missing: Vec<&str> = missing.map(|(node, _)| node.as_str()).collect();
    connect_nodes(fleet, options, &overview, &missing, output)
}

/// The scheduler's machines or, without the scheduler, the live members, whose machine-ids are unknown. The command itself
/// reports why they cannot be read.
fn read_members(fleet: &Fleet, options: &MachineOptions) -> Option<Overview> {
    let view = |machine: &Machine| serde_json::from_value::<View>(machine.cluster_status().ok()?).ok();
    let view = fleet.machines.iter().take(2).filter_map(view).find(View::has_leader)?;
    if fleet.has_scheduler() && !options.no_scheduler {
        return fleet.cluster().overview().ok();
    }
    let machine = |(node, address): (&str, &str)| {
        (node.to_owned(), MachineView { address: address.to_owned(), ..MachineView::default() })
    };
    Some(Overview { machines: view.alive().map(machine).collect(), ..Overview::default() })
}

/// Adds the machines that have one of `units`, or whose name, address or ID is in `hosts`.
pub(super) fn connect(
    fleet: &mut Fleet,
    options: &MachineOptions,
    overview: &Overview,
    units: &[String],
    hosts: &[String],
    output: &mut dyn Console,
) -> anyhow::Result<()> {
    let mut missing = Vec::new();
    for node in nodes(overview, units, hosts) {
        let Some(view) = overview.machines.get(node) else { continue };
        if fleet.machines.iter().any(|machine| machine.survey.machine_id == view.machine_id) {
            continue;
        }
        if is_silent(view) {
            output.note(&format!(
                "note: skipping {node}, whose state in the cluster is {}. To try it anyway, name it with --machines",
                view.presence.word()
            ));
            fleet.failed.push(view.address.clone());
        } else {
            missing.push(node.as_str());
        }
    }
    connect_nodes(fleet, options, overview, &missing, output)?;
    // The node name and the cluster address may differ from the names that SSH shows.
    for (node, view) in &overview.machines {
        if let Some(host) = hosts.iter().find(|host| *host == node || **host == view.address)
            && let Some(machine) =
                fleet.machines.iter_mut().find(|machine| machine.survey.machine_id == view.machine_id)
        {
            machine.target.name.clone_from(host);
        }
    }
    Ok(())
}

fn connect_nodes(
    fleet: &mut Fleet,
    options: &MachineOptions,
    overview: &Overview,
    nodes: &[&str],
    output: &mut dyn Console,
) -> anyhow::Result<()> {
    let more = unlisted::reach(nodes, fleet.machines.first(), overview, options, output)?;
    let is_direct = |machine: &&Machine| !more.indirect.contains(&machine.survey.machine_id);
    remembered::learn(options, &more.machines.iter().filter(is_direct).collect::<Vec<_>>(), overview);
    fleet.indirect.extend(more.indirect);
    fleet.machines.extend(more.machines);
    fleet.failed.extend(more.failed);
    Ok(())
}

fn nodes<'a>(overview: &'a Overview, units: &[String], hosts: &[String]) -> BTreeSet<&'a String> {
    let mut found = BTreeSet::new();
    for unit in units.iter().filter_map(|name| overview.units.get(name)) {
        found.extend(unit.current().map(|(node, _)| node));
    }
    found.extend(units.iter().filter_map(|name| Some(&overview.transfer_of(name)?.from)));
    for (node, view) in &overview.machines {
        if hosts
            .iter()
            .any(|host| host == node || *host == view.address || is_id_prefix(&view.machine_id, host))
        {
            found.insert(node);
        }
    }
    found
}
