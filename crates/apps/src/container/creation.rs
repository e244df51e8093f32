//! Creates a container, and keeps it in its networks.

use std::collections::HashMap;
use std::path::Path;

use anyhow::Context as _;
use bollard::Docker;
use bollard::models::{
    ContainerInspectResponse, EndpointSettings, NetworkConnectRequest, NetworkDisconnectRequest,
    NetworkingConfig,
};
use bollard::query_parameters::CreateContainerOptions;
use corediscover_catalog::schedule::application::UnitName;
use corediscover_host::files::read_if_there;
use serde::Deserialize;

use crate::model::container::{ContainerFile, HostConfigLogConfig};

/// This file exists while SELinux is enabled.
const SELINUX: &str = "/sys/fs/selinux/enforce";
const DAEMON_FILE: &str = "/etc/docker/daemon.json";
const UNLIMITED_DRIVER: &str = "json-file";
const SIZE_KEY: &str = "max-size";
/// These are the defaults of Docker's driver `local`.
const LOG_LIMITS: [(&str, &str); 2] = [(SIZE_KEY, "20m"), ("max-file", "5")];

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct DaemonSettings {
    log_opts: HashMap<String, String>,
}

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
    if Path::new(SELINUX).exists() {
        file.label_data();
    }
    limit_log(docker, &mut file).await?;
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

/// Docker's default driver fills the disk. The limit is no part of the version, because it depends on the machine's daemon.
async fn limit_log(docker: &Docker, file: &mut ContainerFile) -> anyhow::Result<()> {
    let mut logging = file.host().log_config.clone().unwrap_or_default();
    let default = docker.info().await.context("cannot read Docker's settings")?.logging_driver;
    let driver = logging.typ.clone().filter(|name| !name.is_empty()).or(default.clone());
    // Docker's API does not show the daemon's options, which apply only to its default driver.
    let settings: DaemonSettings = read_if_there(Path::new(DAEMON_FILE))?
        .and_then(|bytes| serde_json::from_slice(&bytes).ok())
        .unwrap_or_default();
    let inherited = if driver == default { settings.log_opts } else { HashMap::new() };
    let options = logging.config.get_or_insert_default();
    if driver.as_deref() == Some(UNLIMITED_DRIVER)
        && !options.contains_key(SIZE_KEY)
        && !inherited.contains_key(SIZE_KEY)
    {
        for (key, value) in LOG_LIMITS.into_iter().filter(|(key, _)| !inherited.contains_key(*key)) {
            options.entry(key.to_owned()).or_insert_with(|| value.to_owned());
        }
        file.host().log_config = Some(HostConfigLogConfig { typ: driver, ..logging });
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
