//! Chooses the owner of the new files and directories to which a container may write.

use std::io::Read as _;

use anyhow::Context as _;
use bollard::Docker;
use bollard::models::{ContainerCreateBody, HostConfig};
use bollard::query_parameters::{DownloadFromContainerOptions, RemoveContainerOptions};
use corediscover_host::docker_client::inspect_image;
use futures_util::StreamExt as _;

use crate::model::container::{ContainerFile, Ownership};
use crate::model::local::Owner;

/// An image's list of users is far smaller.
const ARCHIVE_BYTES_MAX: usize = 4 << 20;

/// A container that starts as root often changes to the user who owns the checkout.
pub(super) async fn owner_of(
    docker: &Docker,
    file: &ContainerFile,
    wish: Option<&Ownership>,
) -> anyhow::Result<Owner> {
    let wished = wish.map_or_default(|wish| Owner { user: wish.user, group: wish.group });
    if wish.is_some_and(|wish| wish.is_fixed) {
        return Ok(wished);
    }
    Ok(container_user(docker, file).await?.filter(|owner| owner.user != 0).unwrap_or(wished))
}

/// Returns `None` for a name that the image does not have, with which Docker cannot start the container either.
async fn container_user(docker: &Docker, file: &ContainerFile) -> anyhow::Result<Option<Owner>> {
    let image = file.image();
    let written = if let Some(user) = &file.create.user {
        user.clone()
    } else {
        let found = inspect_image(docker, image).await.with_context(|| format!("cannot inspect {image}"))?;
        found.config.and_then(|config| config.user).unwrap_or_default()
    };
    let (user, group) = written.split_once(':').unwrap_or((&written, ""));
    if ["", "root"].contains(&user) {
        return Ok(None);
    }
    if let Ok(user) = user.parse() {
        return Ok(Some(Owner { user, group: group.parse().unwrap_or_default() }));
    }
    let users =
        read_users(docker, image).await.with_context(|| format!("cannot read the users of {image}"))?;
    let found = users.lines().find_map(|line| {
        let mut ids = line.strip_prefix(user)?.strip_prefix(':')?.split(':').skip(1).map(str::parse);
        Some(Owner { user: ids.next()?.ok()?, group: ids.next()?.ok()? })
    });
    Ok(found.map(|owner| Owner { group: group.parse().unwrap_or(owner.group), ..owner }))
}

/// Docker reads files only from containers, so this creates one that never runs.
async fn read_users(docker: &Docker, image: &str) -> anyhow::Result<String> {
    let body = ContainerCreateBody {
        image: Some(image.to_owned()),
        cmd: Some(vec!["none".to_owned()]),
        host_config: Some(HostConfig { network_mode: Some("none".to_owned()), ..HostConfig::default() }),
        ..ContainerCreateBody::default()
    };
    let id = docker.create_container(None, body).await?.id;
    let mut chunks = docker
        .download_from_container(&id, Some(DownloadFromContainerOptions { path: "/etc/passwd".to_owned() }));
    let mut archive = Vec::new();
    // An image without the file has no names.
    while archive.len() < ARCHIVE_BYTES_MAX
        && let Some(Ok(chunk)) = chunks.next().await
    {
        archive.extend_from_slice(&chunk);
    }
    drop(chunks);
    docker.remove_container(&id, Some(RemoveContainerOptions { v: true, force: true, link: false })).await?;
    let mut text = Vec::new();
    if let Some(entry) = tar::Archive::new(&archive[..]).entries()?.next() {
        entry?.read_to_end(&mut text)?;
    }
    Ok(String::from_utf8_lossy(&text).into_owned())
}
