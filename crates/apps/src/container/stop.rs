//! Stops a container without removing it, even while Docker does not respond.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use bollard::Docker;
use bollard::models::MountPoint;
use bollard::query_parameters::KillContainerOptions;
use corediscover_scheduler::model::guard::GuardedStores;
use corediscover_scheduler::model::run_status::{ExitCause, MainProcess, Run};
use corediscover_scheduler::model::unit_data::Store;
use corediscover_scheduler::run_files;
use tokio::time::{sleep, timeout};

use super::{NOT_FOUND, connect, has_status, now, parse};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The time for Docker to kill a container after its grace period.
const KILL_TIME: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Stops a container that has outlived the unit's main process. The executor takes a stopped unit for a stopped writer.
/// It also records the result of a scheduled job's run, because systemd calls it however the main process has ended.
pub async fn stop(unit: &str) -> anyhow::Result<()> {
    let stopped = stop_leftover(unit).await;
    let exit = run_files::read_status(unit).and_then(|status| status.last_exit);
    stopped.and(run_files::update_job_runs(unit, |runs| runs.end(exit.map(|exit| exit.cause))))
}

async fn stop_leftover(unit: &str) -> anyhow::Result<()> {
    let container = parse(unit)?.container();
    let Some(Run { process, .. }) = run_files::read_status(unit).and_then(|status| status.run) else {
        return Ok(());
    };
    stop_container(&container, process.as_ref()).await?;
    run_files::update_status(unit, |status| status.end_run(ExitCause::Stopped, now()))
}

pub(super) async fn stop_container(container: &str, process: Option<&MainProcess>) -> anyhow::Result<()> {
    let through_docker = async {
        let docker = timeout(CONNECT_TIMEOUT, connect()).await??;
        docker.stop_container(container, None).await?;
        anyhow::Ok(())
    };
    let Some(process) = process else { return through_docker.await };
    let grace = Duration::from_secs(process.stop_seconds);
    // After a timeout, Docker has used up the grace period.
    if timeout(grace + KILL_TIME, through_docker).await.is_ok() {
        process.terminate();
        timeout(grace, until_exited(process)).await.unwrap_or_default();
    }
    process.kill();
    ensure!(
        timeout(KILL_TIME, until_exited(process)).await.is_ok(),
        "the container {container} does not stop"
    );
    Ok(())
}

async fn until_exited(process: &MainProcess) {
    while process.is_alive() {
        sleep(POLL_INTERVAL).await;
    }
}

/// Errors are ignored, because Docker may be down while its disk is being repaired, and the caller tries again.
pub(super) async fn kill_if_running(docker: &Docker, container: &str) {
    let state = docker.inspect_container(container, None).await.ok().and_then(|found| found.state);
    if state.is_some_and(|state| state.running == Some(true)) {
        drop(docker.kill_container(container, None::<KillContainerOptions>).await);
    }
}

pub(super) fn writes_to(mount: &MountPoint, stores: &GuardedStores) -> bool {
    let store = mount
        .name
        .as_deref()
        .filter(|name| !name.is_empty())
        .or(mount.source.as_deref())
        .and_then(Store::of_source);
    mount.rw == Some(true) && store.is_some_and(|store| stores.owned.contains(&store))
}

/// Stops the containers of other units that someone has started by hand on this unit's data. The executor orders only
/// the starts that it makes itself.
pub(super) async fn stop_other_writers(
    docker: &Docker,
    unit: &str,
    stores: &GuardedStores,
) -> anyhow::Result<()> {
    let is_supervised =
        |other: &str| run_files::read_status(other).is_some_and(|status| status.run.is_some());
    let others = run_files::units_with_containers().into_iter().filter(|other| other != unit);
    for other in others.filter(|other| !stores.owned.is_empty() && !is_supervised(other)) {
        let name = parse(&other)?.container();
        let found = docker.inspect_container(&name, None).await;
        if has_status(&found, NOT_FOUND) {
            continue;
        }
        let container = found.with_context(|| format!("cannot inspect the container {name}"))?;
        let is_running = container.state.is_some_and(|state| state.running == Some(true));
        // Its unit may have started it meanwhile.
        if is_running
            && container.mounts.iter().flatten().any(|mount| writes_to(mount, stores))
            && !is_supervised(&other)
        {
            docker
                .stop_container(&name, None)
                .await
                .with_context(|| format!("cannot stop the container {name}"))?;
        }
    }
    Ok(())
}
