//! Queries Docker and Podman, and creates their volumes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use corediscover_host::hint::{WithHint as _, fault};
use serde::Deserialize;

const PODMAN_VOLUMES: &str = "{{.Store.VolumePath}}";
pub(super) const ENGINES: [&str; 2] = ["docker", "podman"];
pub(super) const COPY_BY_HAND: &str =
    "make the data available on the target yourself, and use --without-data";

pub(super) type Labels = BTreeMap<String, String>;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Volume {
    driver: String,
    options: Option<Labels>,
    pub(super) mountpoint: PathBuf,
    pub(super) labels: Option<Labels>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Container {
    pub(super) name: String,
    pub(super) mounts: Option<Vec<Mount>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Mount {
    /// The name of a volume. It is empty for a bind mount.
    pub(super) name: String,
    pub(super) source: PathBuf,
    pub(super) destination: PathBuf,
    #[serde(rename = "RW")]
    pub(super) is_writable: bool,
}

fn run(engine: &str, arguments: &[&str]) -> Result<String> {
    ensure!(ENGINES.contains(&engine), "{engine:?} is neither docker nor podman");
    let advice = format!("check that {engine} is installed and running there");
    let output = Command::new(engine)
        .args(arguments)
        .output()
        .with_context(|| format!("cannot run {engine}"))
        .hint(&advice)?;
    if !output.status.success() {
        return Err(fault(
            format!("{engine} failed: {}", String::from_utf8_lossy(&output.stderr).trim()),
            advice,
        ));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn exists(engine: &str, name: &str) -> Result<bool> {
    let is_valid = name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
    ensure!(is_valid, "{name:?} is not a valid name for a volume");
    Ok(run(engine, &["volume", "ls", "--quiet"])?.lines().any(|line| line == name))
}

/// Describes a plain local volume. A missing volume gets the path at which the engine would create it.
pub(super) fn volume(engine: &str, name: &str) -> Result<Volume> {
    if !exists(engine, name)? {
        let info = |format| run(engine, &["info", "--format", format]);
        // `docker` may be an alias for Podman.
        let directory = match engine {
            "docker" => {
                info("{{.DockerRootDir}}/volumes").or_else(|error| info(PODMAN_VOLUMES).map_err(|_| error))
            }
            _ => info(PODMAN_VOLUMES),
        };
        let mountpoint = Path::new(&directory?).join(name).join("_data");
        return Ok(Volume { mountpoint, ..Volume::default() });
    }
    let [volume]: [Volume; 1] = serde_json::from_str(&run(engine, &["volume", "inspect", name])?)
        .with_context(|| format!("cannot parse {engine}'s description of the volume {name}"))?;
    if volume.driver != "local" {
        return Err(fault(
            format!("the volume {name} uses the driver {}, so it cannot be copied", volume.driver),
            COPY_BY_HAND,
        ));
    }
    // The options are not printed, because they can contain a password.
    if volume.options.as_ref().is_some_and(|options| !options.is_empty()) {
        return Err(fault(
            format!("the volume {name} has driver options, so it cannot be copied"),
            COPY_BY_HAND,
        ));
    }
    Ok(volume)
}

/// Creates a volume unless it exists. The engines cannot change the labels of an existing volume.
pub(super) fn create_volume(engine: &str, name: &str, labels: &Labels) -> Result<()> {
    if exists(engine, name)? {
        return Ok(());
    }
    let labels: Vec<String> = labels.iter().map(|(key, value)| format!("--label={key}={value}")).collect();
    let arguments: Vec<&str> =
        ["volume", "create"].into_iter().chain(labels.iter().map(String::as_str)).chain([name]).collect();
    run(engine, &arguments).map(drop)
}

/// The `UID.GID` that root has in Docker's containers, if Docker runs. `userns-remap` appends it to the data root.
pub(super) fn user_mapping() -> Option<String> {
    let info = run("docker", &["info", "--format", "{{.SecurityOptions}} {{.DockerRootDir}}"]).ok()?;
    let (_, last) = info.rsplit_once('/')?;
    Some(if info.contains("name=userns") { last } else { "0.0" }.to_owned())
}

/// An engine that is missing or stopped has no running containers.
pub(super) fn running_containers(engine: &str) -> Result<Vec<Container>> {
    let list = || run(engine, &["ps", "--quiet"]);
    let mut containers = Vec::new();
    for id in list().unwrap_or_default().lines() {
        match run(engine, &["container", "inspect", id]) {
            Ok(json) => containers.extend(
                serde_json::from_str::<Vec<Container>>(&json)
                    .with_context(|| format!("cannot parse {engine}'s description of the container {id}"))?,
            ),
            Err(error) if list()?.contains(id) => return Err(error),
            // The container has exited since it was listed.
            Err(_) => {}
        }
    }
    Ok(containers)
}
