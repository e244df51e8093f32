//! Keeps ordinary users out of the applications' data.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};

use anyhow::Context as _;
use bollard::Docker;

use crate::model::local::DATA_DIRECTORY;

/// With `userns-remap`, the container's root has to pass through the directory. Docker gives its own directory that
/// user's group for the same purpose.
pub(super) async fn close_data_directory(docker: &Docker) -> anyhow::Result<()> {
    let info = docker.info().await.context("cannot read Docker's settings")?;
    let is_remapped =
        info.security_options.unwrap_or_default().iter().any(|option| option.contains("name=userns"));
    let root = info.docker_root_dir.filter(|_| is_remapped);
    let group = root.map(|root| fs::metadata(root).map(|found| found.gid())).transpose()?;
    let mode = if group.is_some() { 0o710 } else { 0o700 };
    fs::create_dir_all(DATA_DIRECTORY)
        .and_then(|()| chown(DATA_DIRECTORY, None, group))
        .and_then(|()| fs::set_permissions(DATA_DIRECTORY, Permissions::from_mode(mode)))
        .with_context(|| format!("cannot restrict the access to {DATA_DIRECTORY}"))
}
