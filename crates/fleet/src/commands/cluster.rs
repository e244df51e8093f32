//! `corediscover cluster`: lists, adds and forgets the clusters that the workstation remembers.

use corediscover_base::table::lay_out;
use corediscover_host::console::{Console, EXIT_SUCCESS};
use corediscover_host::hint::fault;
use serde::Serialize;

use super::connected::Fleet;
use super::locate;
use super::machines::MachineOptions;
use super::remembered::{self, Clusters, Occasion};
use super::selection::unknown;

/// A cluster in the JSON output of `cluster list`.
#[derive(Serialize)]
struct Row<'a> {
    name: &'a str,
    has_scheduler: bool,
    machines: Vec<String>,
}

pub fn list(json: bool, output: &mut dyn Console) -> anyhow::Result<u8> {
    let clusters = Clusters::read()?;
    let rows: Vec<Row<'_>> = clusters
        .clusters
        .iter()
        .map(|(name, entry)| Row {
            name,
            has_scheduler: !entry.id.is_empty(),
            machines: entry.list().split(',').map(str::to_owned).collect(),
        })
        .collect();
    if json {
        output.data(&(serde_json::to_string_pretty(&rows)? + "\n"))?;
    } else if rows.is_empty() {
        output.note("no cluster is remembered; `corediscover cluster add HOST` adds an existing one");
    } else {
        let line = |row: &Row<'_>| [row.name.to_owned(), row.machines.join(", ")];
        let titles = ["NAME", "MACHINES"].map(str::to_owned);
        output.data(&lay_out(&std::iter::once(titles).chain(rows.iter().map(line)).collect::<Vec<_>>()))?;
    }
    Ok(EXIT_SUCCESS)
}

/// Remembers the cluster of `host`, under the name in `options` or else under a default name.
pub fn add(options: &MachineOptions, host: &str, output: &mut dyn Console) -> anyhow::Result<u8> {
    let mut fleet = Fleet::reach_hosts("add", &[host.to_owned()], options, output)?;
    let Some(machine) = fleet.machines.first() else { return Ok(fleet.code()) };
    if !machine.has_agent() {
        return Err(fault(
            format!("{} is not a member of a cluster", machine.target.name),
            "name a member, or create a cluster with `corediscover fleet up HOST...`",
        ));
    }
    machine.check_access()?;
    locate::add_unlisted(&mut fleet, options, output)?;
    if let Some(name) = &options.cluster
        && Clusters::read()?
            .get(name)
            .is_some_and(|old| !fleet.machines.iter().any(|one| old.has_machine(&one.survey.machine_id)))
    {
        return Err(fault(
            format!("`{name}` is the name of a remembered cluster with other machines"),
            "choose another name, or first remove that one with `corediscover cluster forget NAME`",
        ));
    }
    let name = remembered::store(&fleet, options, Occasion::Added, output)?;
    output.data(&format!("Remembered the cluster as {name}\n"))?;
    Ok(EXIT_SUCCESS)
}

/// The cluster itself does not change.
pub fn forget(name: &str, output: &mut dyn Console) -> anyhow::Result<u8> {
    Clusters::update(|clusters| {
        clusters.clusters.remove(name).map(drop).ok_or_else(|| unknown(clusters, name))
    })?;
    output.data(&format!("Forgot the cluster {name}; its machines were not changed\n"))?;
    Ok(EXIT_SUCCESS)
}
