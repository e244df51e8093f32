//! Provides what a container needs before it starts: the image, the networks and the sources of its mounts.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt as _, lchown};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use bollard::Docker;
use corediscover_catalog::network::DOCKER_LABEL;
use corediscover_catalog::schedule::application::UnitName;
use corediscover_host::docker_client::inspect_image;
use corediscover_host::hint::fault;
use corediscover_host::program;
use corediscover_scheduler::local_image;

use super::data_directory::close_data_directory;
use super::ownership::owner_of;
use super::{NOT_FOUND, TIMEOUT, has_status, images, machine_networks, sent_files};
use crate::model::container::{ContainerFile, Membership, VolumeSettings};
use crate::model::image::Image;
use crate::model::local::{DATA_DIRECTORY, Owner};

/// A new network reaches the machines shortly after the unit may.
const NETWORK_WAIT: Duration = Duration::from_secs(30);

pub(super) async fn provide_image(docker: &Docker, file: &ContainerFile) -> anyhow::Result<()> {
    let image = file.image();
    // The command line knows the logins, which the API would have to be given.
    if file.may_pull && has_status(&inspect_image(docker, image).await, NOT_FOUND) {
        program::run("docker", &["pull", "--quiet", "--", image], TIMEOUT).await?;
    }
    images::tag_if_dangling(docker, image).await;
    Ok(())
}

/// A pull of an image that no registry is known to have could bring a stranger's image.
pub(super) async fn choose_local_image(image: &Image, file: &mut ContainerFile) -> anyhow::Result<()> {
    if let Some(content) = &image.content {
        file.create.image = Some(local_image::find(&image.reference, content).await?);
    }
    Ok(())
}

pub(super) async fn wait_for_networks(docker: &Docker, file: &ContainerFile) -> anyhow::Result<()> {
    for Membership { network, .. } in &file.networks {
        wait_for_network(docker, network).await?;
    }
    machine_networks::provide(docker, &file.machine_networks).await
}

/// Docker would use an existing volume as it is, and ignore the wanted settings.
pub(super) async fn check_volume_settings(docker: &Docker, file: &ContainerFile) -> anyhow::Result<()> {
    for volume in &file.volumes {
        let name = volume.name.as_deref().unwrap_or_default();
        let found = docker.inspect_volume(name).await;
        if has_status(&found, NOT_FOUND) {
            continue;
        }
        let found = found.with_context(|| format!("cannot inspect the volume {name}"))?;
        let existing = VolumeSettings { driver: found.driver, options: found.options.into_iter().collect() };
        if VolumeSettings::of_request(volume).conflicts_with(&existing) {
            return Err(fault(
                format!(
                    "the volume {name} exists on this machine with another driver or other `driver_opts`"
                ),
                "give the volume a new `name:`, or restore its earlier settings",
            ));
        }
    }
    Ok(())
}

pub(super) async fn provide_mounts(
    docker: &Docker,
    name: &UnitName<'_>,
    file: &ContainerFile,
) -> anyhow::Result<()> {
    for volume in &file.volumes {
        let name = volume.name.as_deref().unwrap_or_default();
        docker
            .create_volume(volume.clone())
            .await
            .with_context(|| format!("cannot create the volume {name}"))?;
    }
    for path in &file.directories {
        fs::create_dir_all(path).with_context(|| format!("cannot create {path}"))?;
    }
    for source in &file.required {
        require(docker, source).await?;
    }
    if file.binds().any(|bind| Path::new(bind.source).starts_with(DATA_DIRECTORY)) {
        close_data_directory(docker).await?;
    }
    create_data(docker, name, file).await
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
async fn create_data(docker: &Docker, name: &UnitName<'_>, file: &ContainerFile) -> anyhow::Result<()> {
    let directories = file.data_directories.iter().map(|path| (Path::new(path), None));
    let files = file.data_files.iter().map(|(path, mode)| (Path::new(path), Some(*mode)));
    for (path, file_mode) in directories.chain(files) {
        let Some(bind) = file.binds().find(|bind| Path::new(bind.source) == path) else { continue };
        if file_mode.is_some() {
            sent_files::inherit(name, bind.target, path)?;
        }
        if path.exists() {
            continue;
        }
        let ownership = file.owners.get(bind.target);
        let Owner { user, group } = owner_of(docker, file, ownership).await?;
        let mode = file_mode.or(ownership.map(|ownership| ownership.mode)).unwrap_or(0o755);
        let created =
            create_empty(path, file_mode.is_some()).and_then(|()| lchown(path, Some(user), Some(group)));
        match created.and_then(|()| fs::set_permissions(path, Permissions::from_mode(mode))) {
            // Another service may share the path.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            other => other.with_context(|| format!("cannot create {}", path.display()))?,
        }
    }
    Ok(())
}

fn create_empty(path: &Path, is_file: bool) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    if is_file { File::create_new(path).map(drop) } else { fs::create_dir(path) }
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
