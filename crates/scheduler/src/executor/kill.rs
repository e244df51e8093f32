//! Kills exclusive units and their containers, without relying on any setting of the units.

use std::sync::Arc;
use std::time::Duration;

use corediscover_base::unit_file::unit_options;
use corediscover_catalog::schedule::KILL_AFTER;
use corediscover_catalog::schedule::rows::SignedUnit;
use corediscover_catalog::schedule::services::containers;
use corediscover_host::hint::causes;
use corediscover_host::program;
use tokio::time::{sleep, timeout};

use super::{BUSY_INTERVAL, systemd, unit_files};
use crate::model::executor::Observed;
use crate::model::run_status::MainProcess;
use crate::run_files;

/// Shorter than the watchdog's period, so that a hanging engine does not take the executor down.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn now(units: &[Arc<SignedUnit>]) {
    let in_engine = |engine| units.iter().flat_map(|unit| container_names(unit, engine)).collect();
    // The processes end first, so that none of them starts its container again.
    run("systemctl", units.iter().map(|unit| unit.name.clone()).collect()).await;
    for unit in units {
        let process = run_files::read_status(&unit.name).and_then(|status| status.run?.process);
        process.iter().for_each(MainProcess::kill);
    }
    tokio::join!(run("docker", in_engine("docker")), run("podman", in_engine("podman")));
}

/// The unit's containers in root's engine. In any other engine, only the unit's `ExecStopPost=` can reach them.
fn container_names(unit: &SignedUnit, engine: &str) -> Vec<String> {
    let uses_other_engine = unit_options(&unit.text).iter().any(|option| match option.key.as_str() {
        "User" => engine == "podman" && option.value != "root",
        "Environment" => option.value.contains("DOCKER_HOST="),
        _ => false,
    });
    let all = containers(&unit.name, &unit.text).into_iter();
    all.filter(|found| !uses_other_engine && found.engine.ends_with(engine))
        .filter_map(|found| found.name)
        .collect()
}

async fn run(program: &str, targets: Vec<String>) {
    let line: Vec<&str> =
        ["kill", "--signal=KILL", "--"].into_iter().chain(targets.iter().map(String::as_str)).collect();
    // The programs fail for a target that has already ended, which is the usual case, and continue with the others.
    if !targets.is_empty()
        && let Err(error) = program::run(program, &line, TIMEOUT).await
    {
        tracing::debug!("{}", causes(&error));
    }
}

/// Stops units whose executor has exited, and kills what is left of them in time.
pub(super) async fn after_stop(units: Vec<Arc<SignedUnit>>) -> anyhow::Result<()> {
    let names: Vec<String> = units.iter().map(|unit| unit.name.clone()).collect();
    // A unit whose lease has expired earlier may have used up its time already.
    let expired: Vec<_> = units.iter().filter(|unit| !unit_files::has_lease(&unit.name)).cloned().collect();
    let mut result = Ok(());
    let stopping = async {
        result = systemd::stop_at_once(&names).await;
        now(&expired).await;
        while !systemd::observe(&names).await.is_ok_and(|found| found.values().all(Observed::is_down)) {
            sleep(BUSY_INTERVAL).await;
        }
    };
    timeout(KILL_AFTER, stopping).await.unwrap_or_default();
    now(&units).await;
    result
}
