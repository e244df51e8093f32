//! The clusters that `fleet up` remembers on the workstation, so that later commands need no list of machines.

mod file;

use std::path::PathBuf;

use anyhow::Context as _;
use corediscover_base::shell::quote;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_host::console::Console;
use corediscover_host::hint::causes;
use corediscover_ssh::model::machines::Target;

pub(super) use self::file::{Clusters, Entry, is_same_host};
use super::connected::Fleet;
use super::machines::{ListSource, MACHINES_VARIABLE, MachineOptions};
use crate::{Machine, on_all};

/// The variable that provides the default for `--cluster`.
pub const CLUSTER_VARIABLE: &str = "COREDISCOVER_CLUSTER";

/// The value of [`CLUSTER_VARIABLE`], unless it is empty.
pub(super) fn name_in_environment() -> Option<String> {
    std::env::var_os(CLUSTER_VARIABLE)
        .filter(|name| !name.is_empty())
        .map(|name| name.to_string_lossy().into_owned())
}

/// The names of the remembered clusters; none if they cannot be read.
pub fn names() -> Vec<String> {
    Clusters::read().map_or_default(|all| all.clusters.into_keys().collect())
}

/// The command through which a cluster is remembered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    /// `fleet up`.
    Formed,
    /// `fleet up --restore`.
    Restored,
    /// `cluster add`.
    Added,
}

/// Remembers the connected machines, and returns the cluster's name.
pub(super) fn store(
    fleet: &Fleet,
    options: &MachineOptions,
    occasion: Occasion,
    output: &mut dyn Console,
) -> anyhow::Result<String> {
    let mut entry = with_login(options);
    for (machine, node) in fleet.machines.iter().zip(on_all(&fleet.machines, Machine::node, |_, _| {})) {
        add_machine(&mut entry, fleet, machine, node);
    }
    if fleet.has_scheduler() {
        let overview = fleet.cluster().overview()?;
        entry.learn_nodes(&overview);
        entry.id = overview.cluster;
    } else {
        entry.agent_cluster_id = fleet.on_any(agent_cluster_id).unwrap_or_default();
    }
    Clusters::update(|clusters| {
        if occasion == Occasion::Added {
            clusters.release_moved(&entry);
        }
        let variable = name_in_environment().filter(|name| clusters.is_vacant(name, &entry));
        let name = options.cluster.as_deref().or(variable.as_deref());
        let before = clusters.name_for(&entry).map(str::to_owned);
        let name = match occasion {
            Occasion::Restored => clusters.insert_restored(name, entry),
            Occasion::Formed | Occasion::Added => clusters.insert(name, entry),
        };
        if let Some(before) = before.filter(|before| clusters.get(before).is_none()) {
            output.note(&format!("note: renamed the remembered cluster `{before}` to `{name}`"));
        }
        announce(clusters, &name, output);
        Ok(name)
    })
}

fn with_login(options: &MachineOptions) -> Entry {
    let absolute = |path: &PathBuf| std::path::absolute(path).ok();
    Entry {
        user: options.user.clone(),
        identity: options.identity.iter().filter_map(absolute).collect(),
        known_hosts: options.known_hosts.as_ref().and_then(absolute),
        signing_key: options.signing_key.as_ref().and_then(absolute),
        tunnel: options.tunnel.clone(),
        ..Entry::default()
    }
}

/// `node` is the name of the machine's agent, if that has responded.
fn add_machine(entry: &mut Entry, fleet: &Fleet, machine: &Machine, node: Option<String>) {
    // Such a machine would later look as if it had left the cluster.
    if node.is_none() && fleet.failed.contains(&machine.target.name) {
        return;
    }
    let id = &machine.survey.machine_id;
    entry.nodes.insert(id.clone(), node.unwrap_or_else(|| machine.survey.node_name()));
    if !fleet.indirect.contains(id) {
        entry.machines.insert(id.clone(), machine.target.spoken());
    }
}

fn agent_cluster_id(machine: &Machine) -> anyhow::Result<String> {
    let node = machine.node();
    let own = machine.peers()?.into_iter().find(|peer| Some(&peer.name) == node.as_ref());
    own.and_then(|mut peer| peer.tags.remove("cluster")).context("the agent has no cluster id")
}

/// Adds machines that a colleague has set up, so that the cluster stays reachable when the remembered ones are gone.
pub(super) fn learn(options: &MachineOptions, machines: &[&Machine], overview: &Overview) {
    let Some(cluster) = options.remembered.as_ref().filter(|_| options.source == ListSource::Remembered)
    else {
        return;
    };
    let learned = Clusters::update(|clusters| {
        if let Some(entry) = clusters.clusters.get_mut(&cluster.name) {
            for Machine { target, survey, .. } in machines {
                // A replacement may have the address of a machine that is still remembered.
                entry
                    .machines
                    .retain(|_, known| Target::parse(known).is_ok_and(|known| !is_same_host(&known, target)));
                entry.machines.entry(survey.machine_id.clone()).or_insert_with(|| target.spoken());
                entry.nodes.insert(survey.machine_id.clone(), survey.node_name());
                entry.departed.retain(|_, host| *host != target.spoken());
            }
            entry.learn_nodes(overview);
        }
        Ok(())
    });
    // With a read-only home directory, the next command finds these machines again.
    drop(learned);
}

/// Makes the hints that follow select the cluster by its name.
fn announce(clusters: &Clusters, name: &str, output: &mut dyn Console) {
    let is_default = name_in_environment().map_or(clusters.clusters.len() == 1, |variable| variable == name);
    let is_overridden = std::env::var_os(MACHINES_VARIABLE).is_some_and(|list| !list.is_empty());
    output.use_cluster(name, is_default && !is_overridden);
}

/// Reveals a forgotten or misspelt `--cluster`, before `fleet up` changes a machine.
pub(super) fn note_new_cluster(options: &MachineOptions, output: &mut dyn Console) {
    let names = names();
    if names.is_empty() || options.vagrant || options.named_cluster().is_some() {
        return;
    }
    let flags: Vec<String> = names.iter().map(|name| format!("--cluster {}", quote(name))).collect();
    output.note(&format!(
        "note: these machines form a new cluster. To add them to a remembered one instead, pass {}",
        flags.join(" or ")
    ));
}

/// Remembers the machines after `fleet up`. A failure is only a warning, because the cluster works anyway.
pub(super) fn remember(
    fleet: &Fleet,
    options: &MachineOptions,
    occasion: Occasion,
    output: &mut dyn Console,
) -> Option<String> {
    // The addresses of Vagrant's machines are valid only in its directory.
    if options.vagrant || options.no_scheduler {
        return None;
    }
    store(fleet, options, occasion, output).inspect_err(|error| warn(error, output)).ok()
}

/// Remembers a new cluster before it has formed, so that the commands which repair it find its machines. It replaces no entry.
pub(super) fn remember_unfinished(fleet: &Fleet, options: &MachineOptions, output: &mut dyn Console) {
    if options.vagrant || options.no_scheduler {
        return;
    }
    let mut entry = with_login(options);
    fleet.machines.iter().for_each(|machine| add_machine(&mut entry, fleet, machine, None));
    let stored = Clusters::update(|clusters| {
        let wanted = options.cluster.clone().or_else(name_in_environment);
        let known = clusters.name_of(|old| old.shares_machines(&entry)).map(str::to_owned);
        let name = match known.or_else(|| wanted.clone().filter(|name| clusters.get(name).is_some())) {
            Some(name) => name,
            None => clusters.insert(wanted.as_deref(), entry),
        };
        announce(clusters, &name, output);
        Ok(())
    });
    // The end of `fleet up` tries again, and warns if that fails too.
    drop(stored);
}

fn warn(error: &anyhow::Error, output: &mut dyn Console) {
    output.note(&format!(
        "warning: cannot remember the machines, so later commands need --machines: {}",
        causes(error)
    ));
}

/// Forgets a machine that has left its cluster.
pub fn forget(machine_id: &str, output: &mut dyn Console) {
    let remove = |clusters: &mut Clusters| {
        clusters.clusters.retain(|_, entry| {
            entry.departed.extend(entry.nodes.remove(machine_id).zip(entry.machines.remove(machine_id)));
            !entry.machines.is_empty()
        });
        Ok(())
    };
    let is_known =
        Clusters::read().map(|clusters| clusters.name_of(|entry| entry.has_machine(machine_id)).is_some());
    if let Err(error) = is_known.and_then(|is_known| if is_known { Clusters::update(remove) } else { Ok(()) })
    {
        output.note(&format!("warning: cannot update the remembered clusters: {}", causes(&error)));
    }
}
