//! Drains the machines that `fleet down` removes, and cancels that drain if a machine refuses to leave.

use std::time::Duration;

use corediscover_catalog::schedule::change::Change;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::rows::{Drain, Presence};
use corediscover_client::Client;
use corediscover_host::console::Console;
use corediscover_host::hint::causes;

use super::cluster::{Cluster, find_node};
use super::drain::{check_movable, evacuate};
use super::pins::{Departure, before_departure};
use super::relocation::{check_no_transfer, offer_move};
use super::transport::{AgentTransport, Request};

/// Moves the units away from the machines that `fleet down` removes, unless no other machine remains. The units
/// and their data are given up without a check only if the whole cluster ends.
pub fn before_removal(
    cluster: &Cluster<'_>,
    hosts: &[&str],
    ends_cluster: bool,
    force: bool,
    wait: Duration,
    output: &mut dyn Console,
) -> anyhow::Result<()> {
    let state = cluster.send::<Overview>(&Request::State);
    let nodes = state.as_ref().map_or_default(|overview| known_nodes(cluster, overview, hosts));
    if !ends_cluster && let Ok(overview) = &state {
        check_no_transfer(overview, &nodes).map_err(|error| error.context("no machine was removed"))?;
    }
    let drain =
        || {
            let overview = state?;
            if overview
                .machines
                .iter()
                .all(|(node, machine)| nodes.contains(node) || machine.presence == Presence::Dead)
            {
                if !ends_cluster && !force {
                    before_departure(cluster, &nodes, Departure::Removal, false, output)?;
                }
                // Otherwise the units of each removed machine would start on the next one, without their data. A cluster
                // without a leader refuses this change, but cannot move units either.
                drop(cluster.change(
                    nodes.into_iter().map(|node| Change::Drain { node, drain: Drain::Move }).collect(),
                ));
                return Ok(());
            }
            let unpin = before_departure(cluster, &nodes, Departure::Removal, force, output)
                .map_err(|error| offer_move(cluster, &nodes, error))?;
            if !force {
                check_movable(cluster, &nodes, Departure::Removal)?;
            }
            evacuate(cluster, &nodes, &unpin, force, wait, output)?;
            // Only global units are left. This withdraws their services before they stop.
            evacuate(cluster, &nodes, &[], true, wait, output)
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

/// Fails if the machine takes part in a move. Its own files do not show that, because the units are on neither machine.
pub fn check_not_moving(client: &Client, node: &str) -> anyhow::Result<()> {
    let agent = AgentTransport { client: client.clone(), explain: |reply, _| Ok(reply?) };
    // An agent that does not respond, or a token that cannot read the table, must not prevent an uninstallation.
    let Ok(overview) = Cluster::new(&agent).send::<Overview>(&Request::State) else { return Ok(()) };
    check_no_transfer(&overview, &[node.to_owned()])
}

/// The node names of those hosts that the scheduler knows.
pub fn known_nodes(cluster: &Cluster<'_>, overview: &Overview, hosts: &[&str]) -> Vec<String> {
    hosts.iter().filter_map(|host| find_node(cluster, overview, host).ok()).collect()
}

/// Gives the machines with these names the drains that they had in `before`.
pub fn restore_drains(cluster: &Cluster<'_>, names: &[&str], before: &Overview) -> anyhow::Result<()> {
    let overview = cluster.overview()?;
    let nodes = names.iter().filter_map(|name| find_node(cluster, &overview, name).ok());
    let restore = |node: String| {
        let drain = before.machines.get(&node).map_or(Drain::Off, |machine| machine.drain);
        Change::Drain { node, drain }
    };
    cluster.change(nodes.map(restore).collect())
}
