//! Executes the requests of the workstation about this machine's containers.

use std::time::Duration;

use corediscover_scheduler::model::run_status::{Check, RunStatus};
use corediscover_scheduler::run_files;
use tokio::time::timeout;

use super::{connect, images, machine_networks, now, parse, remove_with, sent_files};
use crate::model::machine_request::{ContainerReport, Reports, Request};

/// Docker keeps at most 4 KiB of a check's output, and a table needs only the start.
const CHECK_OUTPUT_BYTES_MAX: usize = 400;
/// `app ps` has to work while Docker hangs.
const DOCKER_TIMEOUT: Duration = Duration::from_secs(3);

pub async fn serve(request: Request) -> anyhow::Result<Reports> {
    let mut reports = Reports::new();
    match request {
        Request::Inspect { units } => {
            for unit in units {
                let report = inspect(&unit).await?;
                reports.insert(unit, report);
            }
        }
        Request::Inherit { unit, target } => sent_files::request_inheritance(&parse(&unit)?, &target)?,
        Request::Remove { units } => {
            let docker = connect().await?;
            for unit in &units {
                remove_with(&docker, &parse(unit)?).await?;
            }
            machine_networks::remove_unused(&docker).await?;
        }
        Request::RemoveImages { images } => {
            let docker = connect().await?;
            for image in &images {
                images::remove_pulled(&docker, image).await?;
            }
        }
    }
    Ok(reports)
}

async fn inspect(unit: &str) -> anyhow::Result<ContainerReport> {
    let name = parse(unit)?;
    let RunStatus { run, last_exit, starts, obstacle, .. } = run_files::read_status(unit).unwrap_or_default();
    let is_failing =
        run.as_ref().is_some_and(|run| matches!(run.check, Check::Starting | Check::Unhealthy { .. }));
    let check_output = if is_failing && obstacle.is_none() {
        timeout(DOCKER_TIMEOUT, failed_check(&name.container())).await.ok().flatten()
    } else {
        None
    };
    Ok(ContainerReport {
        uptime_seconds: run.map(|run| (now() - run.started).try_into().unwrap_or_default()),
        restarts: starts.checked_sub(1).filter(|_| !name.is_scheduled()),
        last_exit: last_exit.map(|exit| exit.cause.to_string()),
        check_output,
        changed_files: sent_files::changed_targets(&name),
    })
}

async fn failed_check(container: &str) -> Option<String> {
    let docker = connect().await.ok()?;
    let last = docker.inspect_container(container, None).await.ok()?.state?.health?.log?.pop()?;
    let output = last.output.filter(|_| last.exit_code != Some(0))?;
    let output = output.trim();
    Some(output[..output.floor_char_boundary(CHECK_OUTPUT_BYTES_MAX)].to_owned())
}
