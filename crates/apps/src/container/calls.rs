//! Executes a call of the workstation on this machine.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, BufRead as _, Read as _};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use bollard::Docker;
use corediscover_catalog::schedule::attachments::{BYTES_MAX, DIRECTORY};
use corediscover_host::bounded;
use corediscover_host::docker_client::inspect_image;
use corediscover_host::files::read_at_most;
use corediscover_scheduler::{local_image, run_files};

use super::data_directory::close_data_directory;
use super::{bundles, compose_project, connect, draining, parse, read_file, sync};
use crate::model::changes::Contents;
use crate::model::hex_digest;
use crate::model::local::SENT_BYTES_MAX;
use crate::model::machine_call::{Call, Reply};
use crate::model::resources::Resource;
use crate::model::translate::check_application;

const CALL_BYTES_MAX: u64 = 4 << 20;
/// An archive also has the names of its files, and padding.
const PAYLOAD_BYTES_MAX: u64 = 2 * SENT_BYTES_MAX;

/// The name becomes a part of paths.
fn checked(application: &str) -> anyhow::Result<&str> {
    check_application(application)?;
    Ok(application)
}

pub async fn call(input: impl io::Read) -> anyhow::Result<Reply> {
    let (mut input, mut line) = (io::BufReader::new(input), String::new());
    input.by_ref().take(CALL_BYTES_MAX).read_line(&mut line)?;
    let mut reply = Reply::default();
    match serde_json::from_str(&line).context("this machine's release does not know the request")? {
        Call::ReadContents { units } => {
            reply.contents =
                units.into_iter().filter_map(|unit| Some((unit.clone(), contents(&unit).ok()?))).collect();
        }
        Call::FinishSync { application, units } => {
            // A unit that is not running may be waiting for its data.
            for unit in units
                .iter()
                .filter(|unit| run_files::read_status(unit).is_some_and(|status| status.run.is_some()))
            {
                let name = parse(unit)?;
                let mut file = read_file(&name)?;
                file.resolve(&name);
                sync::sync_all(&name, &file)?;
            }
            reply.warnings = sync::take_warnings(checked(&application)?)?;
        }
        Call::FindResources { resources, contents } => reply.resources = find(resources, &contents).await?,
        Call::FindListeners { units } => {
            for unit in units {
                let process =
                    run_files::read_status(&parse(&unit)?.unit()).and_then(|status| status.run?.process);
                // The container may exit at any time.
                if let Some(process) = process
                    && let Ok(listeners) = draining::listeners(&process).await
                {
                    reply.listeners.insert(unit, listeners);
                }
            }
        }
        Call::FindProject { project } => {
            reply.containers = compose_project::find(&connect().await?, checked(&project)?).await?;
            reply.has_enabled_proxy = compose_project::has_enabled_proxy().await;
        }
        Call::StopProject { project, containers } => {
            compose_project::stop(&connect().await?, checked(&project)?, &containers).await?;
        }
        Call::ReleaseProxy { project } => {
            compose_project::release_proxy(&connect().await?, checked(&project)?).await?;
        }
        Call::RestoreProject { project } => {
            compose_project::restore(&connect().await?, checked(&project)?).await?;
        }
        Call::LinkBundles { application, versions } => {
            reply.missing_bundles = bundles::link(checked(&application)?, &versions)?;
        }
        Call::StoreBundle { application, id } => {
            close_data_directory(&connect().await?).await?;
            bundles::store(checked(&application)?, &id, &bounded::read_from(input, PAYLOAD_BYTES_MAX)?)?;
        }
        Call::KeepBundles { application, versions } => bundles::keep(checked(&application)?, &versions)?,
    }
    Ok(reply)
}

fn contents(unit: &str) -> anyhow::Result<Contents> {
    let (container, root) = (read_file(&parse(unit)?)?, Path::new(DIRECTORY).join(unit));
    let (mut digests, mut pending) = (BTreeMap::new(), vec![PathBuf::new()]);
    while let Some(directory) = pending.pop() {
        for entry in fs::read_dir(root.join(&directory))? {
            let entry = entry?;
            let (name, kind) = (directory.join(entry.file_name()), entry.file_type()?);
            if kind.is_dir() {
                pending.push(name);
            } else if kind.is_file() {
                let content = read_at_most(&entry.path(), BYTES_MAX as u64)?.unwrap_or_default();
                digests.insert(name.to_string_lossy().into_owned(), hex_digest(&content));
            }
        }
    }
    Ok(Contents { container, digests })
}

async fn find(
    resources: BTreeSet<Resource>,
    contents: &BTreeMap<String, String>,
) -> anyhow::Result<BTreeSet<Resource>> {
    let (docker, mut found) = (connect().await?, BTreeSet::new());
    for resource in resources {
        if is_here(&docker, &resource, contents).await {
            found.insert(resource);
        }
    }
    Ok(found)
}

async fn is_here(docker: &Docker, resource: &Resource, contents: &BTreeMap<String, String>) -> bool {
    match resource {
        Resource::Path(path) | Resource::Device(path) => match fs::read_dir(path) {
            Ok(mut entries) => entries.next().is_some(),
            Err(_) => Path::new(path).exists(),
        },
        Resource::Address(address) => TcpListener::bind(SocketAddr::new(*address, 0)).is_ok(),
        Resource::Network(name) => docker.inspect_network(name, None).await.is_ok(),
        Resource::Image(reference) => match contents.get(reference) {
            Some(content) => local_image::find(reference, content).await.is_ok(),
            None => inspect_image(docker, reference).await.is_ok(),
        },
    }
}
