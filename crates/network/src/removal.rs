//! Removes the container network from this machine.

use std::collections::BTreeSet;

use corediscover_host::files::create_private_folder;

use crate::docker::Docker;
use crate::kernel;
use crate::machine::{Machine, require_root};
use crate::model::docker::DockerNetwork;

/// The names of the containers, running or not, that are attached to one of the networks.
pub async fn attached_containers(machine: &Machine) -> anyhow::Result<Vec<String>> {
    require_root()?;
    let mut names = BTreeSet::new();
    if let Some((docker, networks)) = own_networks(machine).await? {
        for network in &networks {
            names.extend(docker.containers(network).await?);
        }
    }
    Ok(names.into_iter().collect())
}

/// Disconnects all containers, and removes Docker's networks, the devices, routes and rules, and the stored state. The
/// unit must be stopped. After a failure, another call continues the removal.
pub async fn remove(machine: &Machine) -> anyhow::Result<()> {
    require_root()?;
    // The devices can outlive a directory that was deleted by hand.
    create_private_folder(&machine.state_dir)?;
    let _lock = machine.lock().await?;
    if let Some((docker, networks)) = own_networks(machine).await? {
        for network in &networks {
            for container in docker.containers(network).await? {
                docker.disconnect(network, &container).await?;
            }
            docker.remove(network).await?;
        }
    }
    // wireguard-go exits when its device is deleted.
    if let Some(routing) = needed_after_joining(machine, kernel::routing().await)? {
        kernel::change_routing(&routing.removal()).await?;
    }
    #[expect(
        clippy::redundant_closure_for_method_calls,
        reason = "the method is not generic over the lifetime"
    )]
    if let Some(script) = needed_after_joining(machine, kernel::with_rules(|rules| rules.removal()).await)? {
        kernel::change_rules(&script).await?;
    }
    machine.remove_files()
}

async fn own_networks(machine: &Machine) -> anyhow::Result<Option<(Docker, Vec<DockerNetwork>)>> {
    let connected = Docker::connect(&machine.docker_socket).await;
    // A Docker that is only stopped would create the bridges again, so it must be started first.
    if connected.is_err() && kernel::DOCKERD.find().is_none() {
        return Ok(None);
    }
    let Some(docker) = needed_after_joining(machine, connected)? else { return Ok(None) };
    let mut networks = docker.networks().await?;
    networks.retain(|network| network.own_bridge.is_some());
    Ok(Some((docker, networks)))
}

/// Ignores an error on a machine that has never joined, because the same error may have kept it from joining.
fn needed_after_joining<T>(machine: &Machine, result: anyhow::Result<T>) -> anyhow::Result<Option<T>> {
    let never_joined =
        || machine.load().is_ok_and(|state| state.is_none_or(|state| state.topology.settings.is_none()));
    match result {
        Err(_) if never_joined() => Ok(None),
        result => result.map(Some),
    }
}
