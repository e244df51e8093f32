//! Lets a container finish its requests before it gets its stop signal. The executor has already withdrawn it.

use std::time::Duration;

use corediscover_host::console::Console;
use corediscover_host::hint::causes;
use corediscover_host::program;
use corediscover_scheduler::model::run_status::{Check, MainProcess};
use corediscover_scheduler::run_files;
use tokio::time::{sleep, timeout};

use crate::model::connections::Drain;
use crate::model::unit::Description;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const LIST_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn drain(
    unit: &str,
    process: &MainProcess,
    description: &Description,
    console: &mut dyn Console,
) {
    let seconds = description.drain_seconds;
    let check = run_files::read_status(unit).and_then(|status| status.run).map(|run| run.check);
    // A container that hangs would never finish.
    if seconds == 0 || matches!(check, Some(Check::Unhealthy { .. })) {
        return;
    }
    match timeout(Duration::from_secs(seconds), until_idle(process, Drain::new(description))).await {
        Ok(Err(error)) if process.is_alive() => {
            console.note(&format!("warning: cannot wait for the container's requests: {}", causes(&error)));
        }
        Ok(_) => {}
        Err(_) => {
            console.note(&format!("stopping with busy connections after {seconds}s; x-drain sets this time"));
        }
    }
}

async fn until_idle(process: &MainProcess, mut drain: Drain) -> anyhow::Result<()> {
    let namespace = format!("--net=/proc/{}/ns/net", process.id);
    let arguments = [&namespace, "ss", "--no-header", "--tcp", "--all", "--numeric", "--info"];
    while process.is_alive() && drain.is_busy(&program::run("nsenter", &arguments, LIST_TIMEOUT).await?) {
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
