//! Creates and removes the container of a unit, on its machine.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::{OpenOptionsExt as _, lchown};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use bollard::Docker;
use bollard::errors::Error;
use bollard::models::{ContainerCreateBody, VolumeCreateRequest};
use bollard::query_parameters::{CreateContainerOptions, RemoveContainerOptions};
use corediscover_catalog::network::DOCKER_LABEL;
use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::schedule::attachments::{BYTES_MAX, DIRECTORY};
use corediscover_host::files::read_at_most;
use corediscover_host::hint::fault;
use corediscover_host::versioned::Format;
use corediscover_host::{docker_client, program};
use serde_json::json;

use crate::model::container::{ContainerFile, FILE, FORMAT, Membership, OneOff};

/// systemd limits the time of the unit's commands, so this only has to exceed any grace period.
const TIMEOUT: Duration = Duration::from_hours(24);
/// A new network reaches the machines shortly after the unit may.
const NETWORK_WAIT: Duration = Duration::from_secs(30);
const NOT_FOUND: u16 = 404;
const CONFLICT: u16 = 409;

fn has_status<T>(result: &Result<T, Error>, wanted: u16) -> bool {
    matches!(result, Err(Error::DockerResponseServerError { status_code, .. }) if *status_code == wanted)
}

async fn connect() -> anyhow::Result<Docker> {
    let host = std::env::var("DOCKER_HOST").unwrap_or_else(|_| "unix:///var/run/docker.sock".to_owned());
    let connection = async { docker_client::new(&host, TIMEOUT.as_secs())?.negotiate_version().await };
    connection.await.context("cannot connect to Docker")
}

fn parse(unit: &str) -> anyhow::Result<UnitName<'_>> {
    UnitName::parse(unit)
        .filter(|_| !unit.contains('/'))
        .with_context(|| format!("{unit} is not a unit of an application"))
}

/// Creates the container that the unit's attached file describes, in place of any earlier one.
pub async fn create(unit: &str, one_off: Option<OneOff>) -> anyhow::Result<()> {
    let name = parse(unit)?;
    let path = Path::new(DIRECTORY).join(unit).join(FILE);
    let bytes = read_at_most(&path, BYTES_MAX as u64)?
        .with_context(|| format!("{} does not exist", path.display()))?;
    let mut file: ContainerFile = Format::new(FORMAT)
        .decode(&bytes)
        .map_err(|error| error.about_secrets(&path, "deploy the application again"))?;
    if let Some(one_off) = one_off {
        file.make_one_off(&name, one_off);
    }
    file.resolve(&name);
    let docker = connect().await?;
    stop_and_remove(&docker, &name.container()).await?;
    prepare(&docker, &file).await?;

    let endpoint = |membership: &Membership| json!({"Aliases": membership.aliases});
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
        let request = serde_json::from_value(
            json!({"Container": name.container(), "EndpointConfig": endpoint(membership)}),
        )?;
        let network = &membership.network;
        docker
            .connect_network(network, request)
            .await
            .with_context(|| format!("cannot join the network {network}"))?;
    }
    Ok(())
}

/// Provides the image, the networks and the sources of the mounts.
async fn prepare(docker: &Docker, file: &ContainerFile) -> anyhow::Result<()> {
    let image = file.create["Image"].as_str().unwrap_or_default();
    // The command line knows the logins, which the API would have to be given.
    if file.may_pull && has_status(&docker.inspect_image(image).await, NOT_FOUND) {
        program::run("docker", &["pull", "--quiet", "--", image], TIMEOUT).await?;
    }
    for Membership { network, .. } in &file.networks {
        wait_for_network(docker, network).await?;
    }
    for volume in &file.volumes {
        let request: VolumeCreateRequest = serde_json::from_value(volume.clone())?;
        docker
            .create_volume(request)
            .await
            .with_context(|| format!("cannot create the volume {}", volume["Name"]))?;
    }
    for path in &file.directories {
        fs::create_dir_all(path).with_context(|| format!("cannot create {path}"))?;
    }
    for source in &file.required {
        require(docker, source).await?;
    }
    create_data(docker, file).await
}

async fn require(docker: &Docker, source: &str) -> anyhow::Result<()> {
    let advice = "create it here, or select other machines with `deploy.placement.constraints`";
    let found = if source.starts_with('/') {
        fs::metadata(source).map(drop).map_err(|error| error.to_string())
    } else {
        docker.inspect_volume(source).await.map(drop).map_err(|error| error.to_string())
    };
    found.map_err(|cause| fault(format!("{source} must exist on this machine: {cause}"), advice))
}

/// Creates the missing sources of relative bind mounts. With Compose, operators do that themselves, because Docker
/// would give them to root.
async fn create_data(docker: &Docker, file: &ContainerFile) -> anyhow::Result<()> {
    let directories = file.data_directories.iter().map(|path| (Path::new(path), None));
    let files = file.data_files.iter().map(|(path, mode)| (Path::new(path), Some(*mode)));
    for (path, file_mode) in directories.chain(files) {
        if path.exists() {
            continue;
        }
        let user = user(docker, file).await?;
        let mut ids = user.split(':').map(|id| id.parse().ok());
        let (owner, group) = (ids.next().flatten(), ids.next().flatten());
        match create_empty(path, file_mode).and_then(|()| lchown(path, owner, group)) {
            // Another service may share the path.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            other => other.with_context(|| format!("cannot create {}", path.display()))?,
        }
    }
    Ok(())
}

fn create_empty(path: &Path, file_mode: Option<u32>) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    match file_mode {
        Some(mode) => OpenOptions::new().append(true).create_new(true).mode(mode).open(path).map(drop),
        None => fs::create_dir(path),
    }
}

/// The container's user as `USER[:GROUP]`, or an empty string for root.
async fn user(docker: &Docker, file: &ContainerFile) -> anyhow::Result<String> {
    if let Some(user) = file.create["User"].as_str() {
        return Ok(user.to_owned());
    }
    let name = file.create["Image"].as_str().unwrap_or_default();
    let image = docker.inspect_image(name).await.with_context(|| format!("cannot inspect {name}"))?;
    Ok(image.config.and_then(|config| config.user).unwrap_or_default())
}

async fn wait_for_network(docker: &Docker, name: &str) -> anyhow::Result<()> {
    let begin = Instant::now();
    loop {
        let found = docker.inspect_network(name, None).await;
        if has_status(&found, NOT_FOUND) && begin.elapsed() < NETWORK_WAIT {
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        }
        let network = found
            .with_context(|| format!("cannot use the network {name}; see `corediscover network status`"))?;
        if network.labels.is_some_and(|labels| labels.contains_key(DOCKER_LABEL)) {
            return Ok(());
        }
        return Err(fault(
            format!("the Docker network {name} is not the cluster's"),
            "remove it with `docker network rm`",
        ));
    }
}

/// Stops the container with its own signal and grace period, and removes it. Named volumes stay.
pub async fn remove(unit: &str) -> anyhow::Result<()> {
    stop_and_remove(&connect().await?, &parse(unit)?.container()).await
}

async fn stop_and_remove(docker: &Docker, container: &str) -> anyhow::Result<()> {
    if has_status(&docker.stop_container(container, None).await, NOT_FOUND) {
        return Ok(());
    }
    let options = RemoveContainerOptions { force: true, v: true, ..RemoveContainerOptions::default() };
    let removal = docker.remove_container(container, Some(options)).await;
    // Docker may already be removing it.
    if has_status(&removal, NOT_FOUND) || has_status(&removal, CONFLICT) {
        return Ok(());
    }
    removal.with_context(|| format!("cannot remove the container {container}"))
}
