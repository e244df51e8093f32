//! Creates a container, and keeps it in its networks.

use anyhow::Context as _;
use bollard::Docker;
use bollard::models::{
    ContainerInspectResponse, EndpointSettings, NetworkConnectRequest, NetworkDisconnectRequest,
    NetworkingConfig,
};
use bollard::query_parameters::CreateContainerOptions;
use corediscover_catalog::schedule::application::UnitName;

use crate::model::container::ContainerFile;

/// This file exists while SELinux is enabled.
const SELINUX: &str = "/sys/fs/selinux/enforce";

/// A container's settings in one network.
struct Attachment {
    network: String,
    endpoint: EndpointSettings,
}

/// The cluster's networks come first.
fn attachments(file: &ContainerFile) -> Vec<Attachment> {
    let cluster = file.networks.iter().map(|membership| Attachment {
        network: membership.network.clone(),
        endpoint: EndpointSettings {
            aliases: Some(membership.aliases.clone()),
            ..EndpointSettings::default()
        },
    });
    let machine = file.machine_networks.iter().map(|network| Attachment {
        network: network.definition.name.clone(),
        endpoint: network.endpoint.clone(),
    });
    cluster.chain(machine).collect()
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
    if std::path::Path::new(SELINUX).exists() {
        file.label_data();
    }
    let mut attachments = attachments(&file).into_iter();
    if let Some(Attachment { network, endpoint }) = attachments.next() {
        file.host().network_mode = Some(network.clone());
        file.create.networking_config =
            Some(NetworkingConfig { endpoints_config: Some([(network, endpoint)].into()) });
    }
    let options =
        CreateContainerOptions { name: Some(name.container()), ..CreateContainerOptions::default() };
    docker.create_container(Some(options), file.create).await.context("cannot create the container")?;
    // Docker before 25 accepts only one network at creation.
    for attachment in attachments {
        join(docker, name, attachment).await?;
    }
    Ok(())
}

async fn join(
    docker: &Docker,
    name: &UnitName<'_>,
    Attachment { network, endpoint }: Attachment,
) -> anyhow::Result<()> {
    let request = NetworkConnectRequest { container: name.container(), endpoint_config: Some(endpoint) };
    let joined = docker.connect_network(&network, request).await;
    joined.with_context(|| format!("cannot join the network {network}"))
}

/// A stopped container refers to its networks by id, and a prune makes the machine create them again with new ids.
pub(super) async fn rejoin_networks(
    docker: &Docker,
    name: &UnitName<'_>,
    container: &ContainerInspectResponse,
    file: &ContainerFile,
) -> anyhow::Result<()> {
    let endpoints = container.network_settings.as_ref().and_then(|settings| settings.networks.as_ref());
    for attachment in attachments(file) {
        let network = &attachment.network;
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
        join(docker, name, attachment).await?;
    }
    Ok(())
}
