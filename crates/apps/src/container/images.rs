//! Marks and removes the images that were pulled for applications.

use std::collections::HashMap;

use anyhow::Context as _;
use bollard::Docker;
use bollard::models::ImageInspect;
use bollard::query_parameters::{ListContainersOptions, RemoveImageOptions, TagImageOptions};
use corediscover_host::docker_client::inspect_image;

use super::{NOT_FOUND, has_status};
use crate::model::image::{PULLED, is_same_name};
use crate::model::machine_request::PulledImage;

/// With containerd's image store, Docker also lists references with digests as tags.
fn tags(image: &ImageInspect) -> Vec<&str> {
    image.repo_tags.iter().flatten().map(String::as_str).filter(|tag| !tag.contains('@')).collect()
}

/// An image that was pulled by its digest has no tag, so `docker system prune` would delete it between two crashes.
pub(super) async fn tag_if_dangling(docker: &Docker, reference: &str) {
    let Ok(image) = inspect_image(docker, reference).await else { return };
    if tags(&image).is_empty() {
        let tag = image.id.map(|id| id.trim_start_matches("sha256:").to_owned());
        // The container does not need the tag.
        drop(docker.tag_image(reference, Some(TagImageOptions { repo: Some(PULLED.to_owned()), tag })).await);
    }
}

/// Removes an image, unless the operator has pulled it, has given it a name, or has a container with it.
pub(super) async fn remove_pulled(
    docker: &Docker,
    PulledImage { reference, source }: &PulledImage,
) -> anyhow::Result<()> {
    let found = inspect_image(docker, reference).await;
    if has_status(&found, NOT_FOUND) {
        return Ok(());
    }
    let image = found.with_context(|| format!("cannot inspect {reference}"))?;
    let (marks, others): (Vec<&str>, Vec<&str>) =
        tags(&image).into_iter().partition(|tag| tag.starts_with(PULLED));
    if others.iter().any(|tag| marks.is_empty() || !is_same_name(source, tag)) {
        return Ok(());
    }
    let filters = HashMap::from([("ancestor".to_owned(), Vec::from_iter(image.id.clone()))]);
    let options =
        ListContainersOptions { all: true, filters: Some(filters), ..ListContainersOptions::default() };
    if !docker.list_containers(Some(options)).await.context("cannot list the containers")?.is_empty() {
        return Ok(());
    }
    for name in others.into_iter().chain(marks).chain([reference.as_str()]) {
        let removal = docker.remove_image(name, None::<RemoveImageOptions>, None).await;
        if !has_status(&removal, NOT_FOUND) {
            removal.with_context(|| format!("cannot remove {name}"))?;
        }
    }
    Ok(())
}
