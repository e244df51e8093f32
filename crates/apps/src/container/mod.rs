//! Creates, runs and removes the container of a unit, on its machine.
//!
//! A container lasts as long as its version, unless it belongs to a scheduled job. The unit's main process ([`run`]) starts it after each crash and reboot,
//! and the executor removes it when the unit has left the machine. The units of release 0.4 instead call [`create`] and
//! [`remove`] for each run, and so does `app run`.

mod bundles;
mod calls;
mod compose_project;
mod creation;
mod data_directory;
mod draining;
mod images;
mod machine_networks;
mod output;
mod ownership;
mod pinned_directory;
mod port;
mod requests;
mod second_writer;
mod sent_files;
mod sources;
mod stop;
mod supervisor;
mod sync;
mod watch;

use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use bollard::Docker;
use bollard::errors::Error;
use bollard::query_parameters::RemoveContainerOptions;
use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::schedule::attachments::{BYTES_MAX, DIRECTORY};
use corediscover_host::docker_client;
use corediscover_host::files::read_at_most;
use corediscover_host::versioned::Format;
use corediscover_scheduler::model::guard::GuardedStores;
use corediscover_scheduler::{guard, installed_assignment, run_files};

pub use self::calls::call;
pub use self::port::relay_port;
pub use self::requests::serve;
pub use self::stop::stop;
pub use self::supervisor::run;
use crate::model::container::{ContainerFile, FILE, FORMAT, OneOff};
use crate::model::unit::Description;
use crate::workstation::host_name;

/// systemd limits the time of the unit's commands, so this only has to exceed any grace period.
const TIMEOUT: Duration = Duration::from_hours(24);
const NOT_FOUND: u16 = 404;
const CONFLICT: u16 = 409;

fn has_status<T>(result: &Result<T, Error>, wanted: u16) -> bool {
    matches!(result, Err(Error::DockerResponseServerError { status_code, .. }) if *status_code == wanted)
}

fn now() -> i64 {
    jiff::Timestamp::now().as_second()
}

async fn connect() -> anyhow::Result<Docker> {
    let host = std::env::var("DOCKER_HOST").unwrap_or_else(|_| "unix:///var/run/docker.sock".to_owned());
    docker_client::connect(&host, TIMEOUT.as_secs()).await.context("cannot connect to Docker")
}

fn parse(unit: &str) -> anyhow::Result<UnitName<'_>> {
    UnitName::parse(unit)
        .filter(|_| !unit.contains('/'))
        .with_context(|| format!("{unit} is not a unit of an application"))
}

/// The unit's attached description of its container, with its specifiers.
fn read_file(name: &UnitName<'_>) -> anyhow::Result<ContainerFile> {
    let path = Path::new(DIRECTORY).join(name.unit()).join(FILE);
    let bytes = read_at_most(&path, BYTES_MAX as u64)?
        .with_context(|| format!("{} does not exist", path.display()))?;
    Format::new(FORMAT)
        .decode(&bytes)
        .map_err(|error| error.about_secrets(&path, "deploy the application again"))
}

/// Creates the container that the unit's attached file describes, in place of any earlier one.
pub async fn create(unit: &str, one_off: Option<OneOff>) -> anyhow::Result<()> {
    let name = parse(unit)?;
    let mut file = read_file(&name)?;
    let is_one_off = one_off.is_some();
    if let Some(one_off) = one_off {
        file.make_one_off(&name, one_off);
    }
    file.resolve(&name);
    file.expand_templates(&name, &host_name());
    let docker = connect().await?;
    remove_with(&docker, &name).await?;
    let assignment = installed_assignment(unit).ok();
    let image =
        assignment.as_ref().map_or_default(|installed| Description::parse(&installed.unit.text).image);
    sources::choose_local_image(&image, &mut file).await?;
    sources::provide_image(&docker, &file).await?;
    sources::wait_for_networks(&docker, &file).await?;
    creation::choose_resolver(&mut file);
    if let Some(assignment) = assignment {
        guard::require(unit, &GuardedStores::of(unit, &assignment.unit.text))?;
    }
    sources::provide_mounts(&docker, &name, &file).await?;
    if !is_one_off {
        sync::sync_all(&name, &file)?;
    }
    creation::create(&docker, &name, file).await
}

/// Stops the container with its own signal and grace period, and removes it. Named volumes stay.
pub async fn remove(unit: &str) -> anyhow::Result<()> {
    remove_with(&connect().await?, &parse(unit)?).await
}

async fn remove_with(docker: &Docker, name: &UnitName<'_>) -> anyhow::Result<()> {
    remove_container(docker, &name.container()).await?;
    sent_files::keep_changed(docker, name).await?;
    run_files::remove_container_record(&name.unit())
}

async fn remove_container(docker: &Docker, container: &str) -> anyhow::Result<()> {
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
