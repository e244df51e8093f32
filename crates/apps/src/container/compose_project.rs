//! Describes, stops and restarts the containers of a project that Compose runs on this machine.

use std::collections::{BTreeSet, HashMap};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bollard::Docker;
use bollard::models::{
    ContainerInspectResponse, ContainerUpdateBody, MountPoint, NetworkConnectRequest,
    NetworkDisconnectRequest, RestartPolicy, RestartPolicyNameEnum,
};
use bollard::query_parameters::{ListContainersOptions, ListNetworksOptions};
use corediscover_catalog::network::DOCKER_LABEL;
use corediscover_fleet::model::waiting_proxy::{self, DROP_IN};
use corediscover_host::files::{MODE_PRIVATE, MODE_PUBLIC, read_if_there, remove_if_there, write_atomic};
use corediscover_host::program;
use corediscover_host::versioned::Format;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};

use super::data_directory::close_data_directory;
use super::{NOT_FOUND, has_status, sync};
use crate::model::adoption::{ComposeContainer, ComposeMount};
use crate::model::changes::{command_digest, variable_digests};
use crate::model::compose::Volume;
use crate::model::container::{COMPOSE_HASH, COMPOSE_ONE_OFF, COMPOSE_PROJECT, COMPOSE_SERVICE};
use crate::model::local::DATA_DIRECTORY;

const FORMAT: Format = Format::new(1);
/// A larger directory is not compared with the workstation's.
const NAMES_MAX: usize = 2000;
/// Docker lets a stopped container join a network that does not exist, and then refuses to start it. Its error has this name.
const BLOCKING_NETWORK: &str = "this-container-was-replaced-by-corediscover";
const SYSTEMCTL_TIMEOUT: Duration = Duration::from_mins(1);

/// The state before an adoption, in `/var/lib/apps/.adopted/PROJECT.json`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Before {
    /// In the order in which they were stopped.
    containers: Vec<StoppedContainer>,
    has_waiting_proxy: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct StoppedContainer {
    id: String,
    was_running: bool,
    restart_policy: Option<RestartPolicy>,
}

impl Before {
    fn path(project: &str) -> PathBuf {
        Path::new(DATA_DIRECTORY).join(".adopted").join(format!("{project}.json"))
    }

    fn read(project: &str) -> anyhow::Result<Self> {
        let path = Self::path(project);
        let decode =
            |bytes: Vec<u8>| FORMAT.decode(&bytes).map_err(|error| error.about(&path, "delete the file"));
        Ok(read_if_there(&path)?.map(decode).transpose()?.unwrap_or_default())
    }

    fn write(&self, project: &str) -> anyhow::Result<()> {
        let path = Self::path(project);
        path.parent().map(fs::create_dir_all).transpose()?;
        write_atomic(&path, &FORMAT.encode(self)?, MODE_PRIVATE)
    }
}

fn label_filter(labels: Vec<String>) -> HashMap<String, Vec<String>> {
    HashMap::from([("label".to_owned(), labels)])
}

async fn inspect_all(docker: &Docker, project: &str) -> anyhow::Result<Vec<ContainerInspectResponse>> {
    let labels = vec![
        format!("{COMPOSE_PROJECT}={project}"),
        COMPOSE_HASH.to_owned(),
        format!("{COMPOSE_ONE_OFF}=False"),
    ];
    let options = ListContainersOptions {
        all: true,
        filters: Some(label_filter(labels)),
        ..ListContainersOptions::default()
    };
    let listed = docker.list_containers(Some(options)).await.context("cannot list the containers")?;
    let ids: Vec<String> = listed.into_iter().filter_map(|container| container.id).collect();
    try_join_all(ids.iter().map(|id| docker.inspect_container(id, None)))
        .await
        .context("cannot inspect Compose's containers")
}

fn name_of(container: &ContainerInspectResponse) -> String {
    container.name.as_deref().unwrap_or_default().trim_start_matches('/').to_owned()
}

/// Docker also reports a container as running between two of its restarts.
fn is_running(container: &ContainerInspectResponse) -> bool {
    container.state.as_ref().is_some_and(|state| state.running == Some(true))
}

fn has_waiting_proxy() -> bool {
    Path::new(DROP_IN).exists()
}

pub(super) async fn has_enabled_proxy() -> bool {
    systemctl(&["is-enabled", waiting_proxy::UNIT]).await.is_ok()
}

pub(super) async fn find(docker: &Docker, project: &str) -> anyhow::Result<Vec<ComposeContainer>> {
    let options = ListNetworksOptions { filters: Some(label_filter(vec![DOCKER_LABEL.to_owned()])) };
    let cluster_networks = docker.list_networks(Some(options)).await.context("cannot list the networks")?;
    let (before, mut found) = (Before::read(project)?, Vec::new());
    for container in inspect_all(docker, project).await? {
        let (name, is_running) = (name_of(&container), is_running(&container));
        let is_known = before.containers.iter().any(|known| container.id.as_ref() == Some(&known.id));
        let (config, network) =
            (container.config.unwrap_or_default(), container.network_settings.unwrap_or_default());
        let mut networks: BTreeSet<String> = network.networks.unwrap_or_default().into_keys().collect();
        networks.remove(BLOCKING_NETWORK);
        networks.retain(|name| cluster_networks.iter().all(|other| other.name.as_ref() != Some(name)));
        let bindings = network.ports.unwrap_or_default().into_values().flatten().flatten();
        let mounts = container
            .mounts
            .unwrap_or_default()
            .into_iter()
            .filter(|mount| mount.source.as_ref().is_some_and(|path| !path.is_empty()));
        found.push(ComposeContainer {
            name,
            is_running,
            is_replaced: is_known && !is_running,
            networks,
            service: config.labels.unwrap_or_default().remove(COMPOSE_SERVICE).unwrap_or_default(),
            image: config.image.unwrap_or_default(),
            host_name: config.hostname.unwrap_or_default(),
            command: command_digest(&config.cmd.unwrap_or_default()),
            variables: variable_digests(&config.env.unwrap_or_default()),
            ports: bindings.filter_map(|binding| binding.host_port?.parse().ok()).collect(),
            mounts: try_join_all(mounts.map(|mount| describe_mount(docker, mount))).await?,
        });
    }
    found.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(found)
}

async fn describe_mount(docker: &Docker, mount: MountPoint) -> anyhow::Result<ComposeMount> {
    let (volume, is_writable) = (mount.name.filter(|name| !name.is_empty()), mount.rw == Some(true));
    let path = match &volume {
        Some(name) => {
            let found = docker
                .inspect_volume(name)
                .await
                .with_context(|| format!("cannot inspect the volume {name}"))?;
            let settings =
                Volume { driver: Some(found.driver), driver_opts: found.options, ..Volume::default() };
            settings.bound_path().map(str::to_owned)
        }
        None => mount.source,
    };
    let names = path.as_ref().filter(|_| !is_writable).and_then(|path| file_names(path.as_ref()));
    Ok(ComposeMount { target: mount.destination.unwrap_or_default(), volume, path, is_writable, names })
}

/// The relative paths below a directory, apart from git's own. Returns `None` if they cannot all be listed.
fn file_names(root: &Path) -> Option<BTreeSet<String>> {
    let (mut names, mut pending) = (BTreeSet::new(), Vec::from_iter(root.is_dir().then(PathBuf::new)));
    let mut count = 0;
    while let Some(directory) = pending.pop() {
        for entry in fs::read_dir(root.join(&directory)).ok()? {
            let entry = entry.ok().filter(|_| count < NAMES_MAX)?;
            let name = directory.join(entry.file_name());
            count += 1;
            if !entry.file_type().ok()?.is_dir() {
                names.insert(name.to_str()?.to_owned());
            } else if entry.file_name() != ".git" {
                pending.push(name);
            }
        }
    }
    Some(names)
}

async fn set_restart_policy(
    docker: &Docker,
    id: &str,
    restart_policy: Option<RestartPolicy>,
) -> Result<(), bollard::errors::Error> {
    docker
        .update_container(id, ContainerUpdateBody { restart_policy, ..ContainerUpdateBody::default() })
        .await
}

pub(super) async fn disable_restarts(docker: &Docker, id: &str) -> Result<(), bollard::errors::Error> {
    let never = RestartPolicy { name: Some(RestartPolicyNameEnum::NO), maximum_retry_count: Some(0) };
    set_restart_policy(docker, id, Some(never)).await
}

/// Each container gets its own signal and grace period.
pub(super) async fn stop(docker: &Docker, project: &str, names: &[String]) -> anyhow::Result<()> {
    let (mut before, all) = (Before::read(project)?, inspect_all(docker, project).await?);
    // The file may remain from an adoption that the operator has undone.
    before.containers.retain(|known| all.iter().any(|one| one.id.as_ref() == Some(&known.id)));
    let mut ids = Vec::new();
    for container in all.into_iter().filter(|container| names.contains(&name_of(container))) {
        let (id, was_running) = (container.id.clone().unwrap_or_default(), is_running(&container));
        match before.containers.iter_mut().find(|known| known.id == id) {
            Some(known) => known.was_running |= was_running,
            None => before.containers.push(StoppedContainer {
                id: id.clone(),
                was_running,
                restart_policy: container.host_config.and_then(|host| host.restart_policy),
            }),
        }
        ids.push(id);
    }
    close_data_directory(docker).await?;
    before.write(project)?;
    let stop_one = async |id: &String| {
        disable_restarts(docker, id).await?;
        docker.stop_container(id, None).await?;
        // If Docker refuses this, the supervisors still kill the container when it starts on their data.
        let request = NetworkConnectRequest { container: id.clone(), endpoint_config: None };
        drop(docker.connect_network(BLOCKING_NETWORK, request).await);
        anyhow::Ok(())
    };
    try_join_all(ids.iter().map(stop_one)).await.map(drop).context("cannot stop Compose's containers")
}

async fn systemctl(arguments: &[&str]) -> anyhow::Result<()> {
    program::run("systemctl", arguments, SYSTEMCTL_TIMEOUT).await.map(drop)
}

/// The proxy keeps waiting if another container has one of its ports.
pub(super) async fn release_proxy(docker: &Docker, project: &str) -> anyhow::Result<()> {
    let running = docker.list_containers(None).await.context("cannot list the containers")?;
    let mut ports = running.into_iter().flat_map(|container| container.ports.unwrap_or_default());
    if !has_waiting_proxy()
        || ports.any(|port| port.public_port.is_some_and(|port| waiting_proxy::PORTS.contains(&port)))
    {
        return Ok(());
    }
    Before { has_waiting_proxy: true, ..Before::read(project)? }.write(project)?;
    remove_if_there(DROP_IN.as_ref())?;
    systemctl(&["daemon-reload"]).await?;
    systemctl(&["start", "--no-block", waiting_proxy::UNIT]).await
}

pub(super) async fn restore(docker: &Docker, project: &str) -> anyhow::Result<()> {
    let before = Before::read(project)?;
    // The proxy keeps a port open for a while after its service is gone.
    let has_proxy = has_enabled_proxy().await;
    if before.has_waiting_proxy {
        write_atomic(DROP_IN.as_ref(), waiting_proxy::drop_in().as_bytes(), MODE_PUBLIC)?;
        systemctl(&["daemon-reload"]).await?;
    }
    let mut failures = Vec::from_iter(sync::take_back(project).err().map(|error| format!("{error:#}")));
    let mut has_stopped_proxy = false;
    for StoppedContainer { id, was_running, restart_policy } in before.containers.into_iter().rev() {
        // The container may not have joined the network. Any other failure shows when it starts.
        let request = NetworkDisconnectRequest { container: id.clone(), force: Some(true) };
        drop(docker.disconnect_network(BLOCKING_NETWORK, request).await);
        let mut result = set_restart_policy(docker, &id, restart_policy).await;
        if was_running && result.is_ok() {
            result = docker.start_container(&id, None).await.map(drop);
            if result.is_err() && has_proxy && !has_stopped_proxy {
                has_stopped_proxy = systemctl(&["stop", waiting_proxy::UNIT]).await.is_ok();
                result = docker.start_container(&id, None).await.map(drop);
            }
        }
        if was_running || !has_status(&result, NOT_FOUND) {
            failures.extend(result.err().map(|error| error.to_string()));
        }
    }
    if has_stopped_proxy {
        systemctl(&["start", "--no-block", waiting_proxy::UNIT]).await?;
    }
    ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(remove_if_there(&Before::path(project))?)
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::{Before, FORMAT};

    #[test]
    fn state_of_format_1_opens_whole() {
        let text = include_str!("../../../../tests/fixtures/apps-3/adopted.json");
        let before: Before = FORMAT.decode(text.as_bytes()).unwrap();
        let encoded: Value = serde_json::from_slice(&FORMAT.encode(&before).unwrap()).unwrap();
        assert_eq!(encoded, text.parse::<Value>().unwrap());
    }
}
