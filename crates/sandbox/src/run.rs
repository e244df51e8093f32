//! Starts the cluster, watches or checks it, and stops it.

use std::io::IsTerminal as _;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_doctor::status::Status;
use corediscover_host::console::{Console, EXIT_FAILED, EXIT_SUCCESS, Usage};
use corediscover_host::runtime::block_on;
use corediscover_host::{hint, signals};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::data_directory::DataDirectory;
use crate::datacenters::{self, Datacenter};
use crate::machine::{self, Cluster, Coordinator};
use crate::readiness::{self, is_ready, read_status};
use crate::{check, screen};

/// Number of servers; a smaller cluster consists only of servers.
const SERVERS: u8 = 3;
/// Interval for polling the cluster's state.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Minimum interval between printed tables.
const PRINT_INTERVAL: Duration = Duration::from_millis(500);
/// Time after which the machines' logs are shown if the cluster is not ready.
const LATE: Duration = Duration::from_secs(20);
/// Timeout of `--check`, which is expected to take about 5 s on an idle computer.
const CHECK_DEADLINE: Duration = Duration::from_mins(1);

/// The cluster to run, and how to report on it.
#[derive(Debug)]
pub struct SandboxOptions {
    /// Number of machines in each datacenter.
    pub machines: u8,
    /// Number of federated datacenters.
    pub datacenters: u8,
    /// Address of the first machine.
    pub base: Ipv4Addr,
    /// URL of an etcd to bootstrap through, instead of a shared file.
    pub etcd: Option<String>,
    /// Whether to register this host's containers, if Docker is running.
    pub docker: bool,
    /// Whether to run a reverse proxy on each machine of the first datacenter.
    pub proxy: bool,
    /// Directory that keeps the machines' data; `None` for a temporary one.
    pub data_dir: Option<PathBuf>,
    /// Whether to verify the cluster and stop it, instead of waiting for a signal.
    pub check: bool,
    /// Whether to print JSON.
    pub json: bool,
}

/// Runs the cluster until a signal arrives or the check is complete, and returns the exit code. Must be called outside
/// a runtime.
pub fn run(options: &SandboxOptions, console: &mut dyn Console) -> anyhow::Result<u8> {
    let datacenters = datacenters::plan(options.base, options.machines, options.datacenters)
        .map_err(|error| error.context(Usage("cannot run a cluster")))?;
    let scratch = match &options.data_dir {
        Some(dir) => DataDirectory::keep(dir)?,
        None => DataDirectory::temporary()?,
    };
    let coordinator = match &options.etcd {
        Some(url) => Coordinator::Etcd(url.clone()),
        None => Coordinator::Embedded,
    };
    let docker = options.docker && machine::docker_is_running();
    // Closing the terminal sends SIGHUP. Under nohup, stdin is not a terminal and the cluster keeps running.
    let at_terminal = std::io::stdin().is_terminal();
    let closed = Notify::new();
    block_on(async {
        let on_hangup = || if at_terminal { closed.notify_one() } else { signals::ignore_hangup() };
        let stop = signals::stop_request(on_hangup)?;
        tokio::pin!(stop);
        let servers = SERVERS.min(options.machines);
        let mut cluster = Cluster::start(&datacenters, servers, &coordinator, &scratch, docker)?;
        if options.proxy {
            cluster.start_proxies(&datacenters[0].addresses, &scratch)?;
        }
        let result = tokio::select! {
            _ = &mut stop => interrupted(options.check),
            () = closed.notified() => interrupted(options.check),
            result = watch(options, &datacenters, docker, &mut cluster, console) => result,
        };
        ended(result, cluster.stop().await)
    })
}

/// Returns the result of a run that a signal interrupted. An interrupted check must fail, because scripts
/// take success to mean a working cluster.
fn interrupted(is_check: bool) -> anyhow::Result<u8> {
    anyhow::ensure!(!is_check, "interrupted before the check finished");
    Ok(EXIT_SUCCESS)
}

/// Combines the result of the run with the result of stopping the machines. The run's error takes precedence,
/// because a failure to stop may be a consequence of it.
fn ended(result: anyhow::Result<u8>, stopped: anyhow::Result<()>) -> anyhow::Result<u8> {
    let code = result?;
    stopped.map(|()| code)
}

async fn watch(
    options: &SandboxOptions,
    datacenters: &[Datacenter],
    docker: bool,
    cluster: &mut Cluster,
    console: &mut dyn Console,
) -> anyhow::Result<u8> {
    let addresses = &datacenters[0].addresses;
    let started = Instant::now();
    if options.check {
        let deadline = started + CHECK_DEADLINE;
        let ready = until_ready(datacenters, cluster, deadline).await;
        let report = match ready {
            Ok(status) => check::run(datacenters, status, started, deadline).await,
            Err(error) => Err(error),
        };
        return match report {
            Ok(report) => {
                console.data(&if options.json { report.json()? } else { report.text() })?;
                Ok(EXIT_SUCCESS)
            }
            Err(error) => {
                if options.json {
                    console.data(&format!(
                        "{}\n",
                        serde_json::json!({ "ok": false, "missing": hint::causes(&error) })
                    ))?;
                }
                console.note(&hint::report(&error));
                cluster.show_logs(console);
                Ok(EXIT_FAILED)
            }
        };
    }
    let mut screen = screen::Screen::new(options.json);
    let mut ready = false;
    let mut logs_shown = false;
    loop {
        cluster.check_running()?;
        if let Some(status) = read_status(addresses).await {
            // A cluster that is still forming has no leader, which the table would show as a problem.
            if options.json || ready || logs_shown || is_ready(&status, addresses.len()) {
                screen.show(console, &status)?;
            }
            if !ready
                && is_ready(&status, addresses.len())
                && readiness::check_federation(datacenters).await.is_ok()
            {
                ready = true;
                screen.next_commands(console, datacenters, docker, options.proxy, started.elapsed())?;
            }
        }
        if !ready && !logs_shown && started.elapsed() >= LATE {
            logs_shown = true;
            console.note("The cluster is not ready yet. Logs of its machines:");
            cluster.show_logs(console);
        }
        tokio::time::sleep(if ready { PRINT_INTERVAL } else { POLL_INTERVAL }).await;
    }
}

/// Waits until every machine reports the same leader and all nodes passing, and reaches the other datacenters.
async fn until_ready(
    datacenters: &[Datacenter],
    cluster: &mut Cluster,
    deadline: Instant,
) -> anyhow::Result<Status> {
    let addresses = &datacenters[0].addresses;
    loop {
        cluster.check_running()?;
        let missing = match readiness::check_cluster(addresses)
            .await
            .and(readiness::check_federation(datacenters).await)
        {
            Ok(()) => {
                return read_status(addresses).await.context("all machines stopped responding");
            }
            Err(missing) => missing,
        };
        if Instant::now() >= deadline {
            return Err(missing.context(format!("the cluster was not ready within {CHECK_DEADLINE:?}")));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;
    use corediscover_host::hint::report;

    use super::{EXIT_SUCCESS, ended};

    #[test]
    fn run_error_takes_precedence_over_stop_error() {
        let stubborn = || Err(anyhow!("machine-1 did not stop"));
        let shown = report(&ended(Err(anyhow!("machine-2 ended")), stubborn()).unwrap_err());
        assert_eq!(shown, "error: machine-2 ended");
        assert_eq!(
            report(&ended(Ok(EXIT_SUCCESS), stubborn()).unwrap_err()),
            "error: machine-1 did not stop"
        );
        assert_eq!(ended(Ok(EXIT_SUCCESS), Ok(())).unwrap(), EXIT_SUCCESS);
    }
}
