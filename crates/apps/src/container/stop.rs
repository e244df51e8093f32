//! Stops a container without removing it, even while Docker does not respond.

use std::time::Duration;

use anyhow::ensure;
use corediscover_scheduler::model::run_status::{ExitCause, MainProcess, Run};
use corediscover_scheduler::run_files;
use tokio::time::{sleep, timeout};

use super::{connect, now, parse};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The time for Docker to kill a container after its grace period.
const KILL_TIME: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Stops a container that has outlived the unit's main process. The executor takes a stopped unit for a stopped writer.
pub async fn stop(unit: &str) -> anyhow::Result<()> {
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
        anyhow::Ok(docker.stop_container(container, None).await?)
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
