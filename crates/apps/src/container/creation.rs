//! Creates a container, and keeps it in its networks.

use anyhow::Context as _;
use bollard::Docker;
use bollard::models::{ContainerCreateBody, ContainerInspectResponse, NetworkDisconnectRequest};
use bollard::query_parameters::CreateContainerOptions;
use corediscover_catalog::schedule::application::UnitName;
use serde_json::{Value, json};

use crate::model::container::{ContainerFile, Membership};

fn endpoint(membership: &Membership) -> Value {
    json!({"Aliases": membership.aliases})
}

/// The networks must exist, because the machine's resolver starts with them.
pub(super) fn choose_resolver(file: &mut ContainerFile) {
    if corediscover_network::Machine::default().has_resolver() {
        file.use_resolver();
    }
}

pub(super) async fn create(
    docker: &Docker,
    name: &UnitName<'_>,
    mut file: ContainerFile,
) -> anyhow::Result<()> {
    if let Some(first) = file.networks.first() {
        file.create["HostConfig"]["NetworkMode"] = first.network.clone().into();
        file.create["NetworkingConfig"] = json!({"EndpointsConfig": {&first.network: endpoint(first)}});
    }
    let body: ContainerCreateBody =
        serde_json::from_value(file.create).context("Docker's API has no such setting")?;
    let options =
        CreateContainerOptions { name: Some(name.container()), ..CreateContainerOptions::default() };
    docker.create_container(Some(options), body).await.context("cannot create the container")?;
    // Docker before 25 accepts only one network at creation.
    for membership in file.networks.iter().skip(1) {
        join(docker, name, membership).await?;
    }
    Ok(())
}

async fn join(docker: &Docker, name: &UnitName<'_>, membership: &Membership) -> anyhow::Result<()> {
    let request = json!({"Container": name.container(), "EndpointConfig": endpoint(membership)});
    let network = &membership.network;
    let joined = docker.connect_network(network, serde_json::from_value(request)?).await;
    joined.with_context(|| format!("cannot join the network {network}"))
}

/// A stopped container refers to its networks by id, and a prune makes the machine create them again with new ids.
pub(super) async fn rejoin_networks(
    docker: &Docker,
    name: &UnitName<'_>,
    container: &ContainerInspectResponse,
    memberships: &[Membership],
) -> anyhow::Result<()> {
    let endpoints = container.network_settings.as_ref().and_then(|settings| settings.networks.as_ref());
    for membership in memberships {
        let network = &membership.network;
        if let Some(endpoint) = endpoints.and_then(|endpoints| endpoints.get(network)) {
            let current = docker.inspect_network(network, None).await;
            let current = current.with_context(|| format!("cannot inspect the network {network}"))?.id;
            // A container that has never run has no id yet.
            if endpoint.network_id.as_deref().is_none_or(str::is_empty) || endpoint.network_id == current {
                continue;
            }
            let request = NetworkDisconnectRequest { container: name.container(), force: Some(true) };
            let left = docker.disconnect_network(network, request).await;
            left.with_context(|| format!("cannot leave the earlier network {network}"))?;
        }
        join(docker, name, membership).await?;
    }
    Ok(())
}
