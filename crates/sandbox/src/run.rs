//! `corediscover up`: runs a whole cluster on this machine, with one child process per simulated machine.
//!
//! Every machine has its own loopback address and Consul's ports. Ctrl-C stops them all and deletes their data.

mod check;
mod datacenters;
mod dns_probe;
mod machine;
mod screen;

use std::io::IsTerminal as _;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::status::{self, Status};
use super::{EXIT_FAILED, EXIT_SUCCESS, Output, Usage, block_on, signals};
use crate::hint::fault;
use crate::model::count::counted;
use datacenters::Datacenter;
use machine::{Cluster, Coordinator};

/// Maximum number of machines; more would need gigabytes of memory.
const MACHINES_MAX: u8 = 50;
/// Number of servers; a smaller cluster consists only of servers.
const SERVERS: u8 = 3;
/// Interval for polling the cluster's state.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// Minimum interval between printed tables.
const PRINT_INTERVAL: Duration = Duration::from_millis(500);
/// Time after which the machines' logs are shown if the cluster is not ready.
const LATE: Duration = Duration::from_secs(20);
/// Timeout of `--check`, which is expected to take about 5 s on an idle computer.
const CHECK_DEADLINE: Duration = Duration::from_mins(1);

/// Arguments of `up`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Number of machines in each datacenter.
    #[arg(long, default_value_t = 3)]
    machines: u8,
    /// Number of federated datacenters, at most 5, with at most 50 machines in total. They are named dc1, dc2, …,
    /// and use consecutive networks: 127.0.1.x, 127.0.2.x, …
    #[arg(long, value_name = "N", default_value_t = 1)]
    datacenters: u8,
    /// Address of the first machine; the others get consecutive addresses.
    #[arg(long, default_value = "127.0.1.1")]
    base: Ipv4Addr,
    /// URL of an etcd to bootstrap through, instead of a shared file.
    #[arg(long)]
    etcd: Option<String>,
    /// Do not register this host's Docker containers.
    #[arg(long)]
    no_docker: bool,
    /// Also run a reverse proxy (`corediscover proxy`) on port 8080 of each machine.
    #[arg(long)]
    proxy: bool,
    /// Keep the machines' data in this directory [default: a temporary one that is deleted on exit].
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// Start the cluster, verify that it works, and stop it. On failure, print the reason and exit with
    /// status 1.
    #[arg(long)]
    check: bool,
    /// Print the result of --check, or each state of the cluster, as JSON.
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let datacenters = datacenters::plan(args.base, args.machines, args.datacenters)
        .map_err(|error| error.context(Usage("cannot run a cluster")))?;
    let scratch = match &args.data_dir {
        Some(dir) => machine::DataDirectory::keep(dir)?,
        None => machine::DataDirectory::temporary()?,
    };
    let coordinator = match &args.etcd {
        Some(url) => Coordinator::Etcd(url.clone()),
        None => Coordinator::Embedded,
    };
    let docker = !args.no_docker && machine::docker_answers();
    // Closing the terminal sends SIGHUP. Under nohup, stdin is not a terminal and the cluster keeps running.
    let at_terminal = std::io::stdin().is_terminal();
    let closed = Notify::new();
    block_on(async {
        let on_hangup = || if at_terminal { closed.notify_one() } else { signals::ignore_hangup() };
        let stop = signals::stop_request(on_hangup)?;
        tokio::pin!(stop);
        let servers = SERVERS.min(args.machines);
        let mut cluster = Cluster::start(&datacenters, servers, &coordinator, &scratch, docker)?;
        if args.proxy {
            cluster.start_proxies(&datacenters[0].addresses, &scratch)?;
        }
        let result = tokio::select! {
            _ = &mut stop => asked_to_stop(args.check),
            () = closed.notified() => asked_to_stop(args.check),
            result = watch(&args, &datacenters, docker, &mut cluster, output) => result,
        };
        ended(result, cluster.stop().await)
    })
}

/// Returns the result of a run that a signal interrupted. An interrupted check must fail, because scripts
/// take success to mean a working cluster.
fn asked_to_stop(is_check: bool) -> anyhow::Result<u8> {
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
    args: &Args,
    datacenters: &[Datacenter],
    docker: bool,
    cluster: &mut Cluster,
    output: &mut Output,
) -> anyhow::Result<u8> {
    let addresses = &datacenters[0].addresses;
    let started = Instant::now();
    if args.check {
        let deadline = started + CHECK_DEADLINE;
        let ready = until_ready(datacenters, cluster, deadline).await;
        let report = match ready {
            Ok(status) => check::run(datacenters, status, started, deadline).await,
            Err(error) => Err(error),
        };
        return match report {
            Ok(report) => {
                output.data(&if args.json { report.json()? } else { report.text() })?;
                Ok(EXIT_SUCCESS)
            }
            Err(error) => {
                if args.json {
                    output.data(&format!(
                        "{}\n",
                        serde_json::json!({ "ok": false, "missing": crate::hint::causes(&error) })
                    ))?;
                }
                output.note(&crate::hint::report(&error));
                cluster.show_logs(output);
                Ok(EXIT_FAILED)
            }
        };
    }
    let mut screen = screen::Screen::new(args.json);
    let mut ready = false;
    let mut told = false;
    loop {
        cluster.check_running()?;
        if let Some(status) = look(addresses).await {
            // A cluster that is still forming has no leader, which the table would show as a problem.
            if args.json || ready || told || is_ready(&status, addresses.len()) {
                screen.show(output, &status)?;
            }
            if !ready && is_ready(&status, addresses.len()) && datacenters::missing(datacenters).await.is_ok()
            {
                ready = true;
                screen.next_commands(output, datacenters, docker, args.proxy, started.elapsed())?;
            }
        }
        if !ready && !told && started.elapsed() >= LATE {
            told = true;
            output.note("The cluster is not ready yet. Logs of its machines:");
            cluster.show_logs(output);
        }
        tokio::time::sleep(if ready { PRINT_INTERVAL } else { LOOK_INTERVAL }).await;
    }
}

/// Reads the cluster's state from the first machine that responds.
async fn look(addresses: &[Ipv4Addr]) -> Option<Status> {
    for address in addresses {
        let client = machine::client(*address).ok()?;
        if let Ok(status) = status::read(&client).await {
            return Some(status);
        }
    }
    None
}

fn is_ready(status: &Status, machines: usize) -> bool {
    !status.leader.is_empty()
        && status.members.iter().filter(|member| member.status == "alive").count() >= machines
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
        let missing = match check::missing(addresses).await.and(datacenters::missing(datacenters).await) {
            Ok(()) => {
                return look(addresses).await.context("all machines stopped responding");
            }
            Err(missing) => missing,
        };
        if Instant::now() >= deadline {
            return Err(missing.context(format!("the cluster was not ready within {CHECK_DEADLINE:?}")));
        }
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}

fn addresses(base: Ipv4Addr, machines: u8) -> anyhow::Result<Vec<Ipv4Addr>> {
    if machines == 0 || machines > MACHINES_MAX {
        return Err(fault(
            format!("--machines {machines}: the number must be 1 to {MACHINES_MAX}"),
            "the default is 3",
        ));
    }
    if !base.is_loopback() {
        return Err(fault(
            format!("--base {base} is not a loopback address"),
            "use 127.x.y.z; to run on real machines, see `corediscover cloud-config` and `units`",
        ));
    }
    let [a, b, c, d] = base.octets();
    let Some(last) = d.checked_add(machines - 1).filter(|last| *last < u8::MAX) else {
        return Err(fault(
            format!(
                "--base {base} leaves too few addresses for {} in 127.{b}.{c}.0/24",
                counted(machines, "machine")
            ),
            format!("use a lower address, such as --base 127.{b}.{c}.1"),
        ));
    };
    Ok((d..=last).map(|d| Ipv4Addr::new(a, b, c, d)).collect())
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::{EXIT_SUCCESS, addresses, ended};
    use crate::hint::report;

    #[test]
    fn machines_get_consecutive_addresses() {
        let list = addresses([127, 0, 1, 1].into(), 3).unwrap();
        assert_eq!(
            list.iter().map(ToString::to_string).collect::<Vec<_>>(),
            ["127.0.1.1", "127.0.1.2", "127.0.1.3"]
        );
    }

    #[test]
    fn rejects_invalid_base_addresses_and_machine_counts() {
        assert!(addresses([10, 0, 0, 1].into(), 3).is_err());
        assert!(addresses([127, 0, 1, 254].into(), 3).is_err());
        assert!(addresses([127, 0, 1, 1].into(), 0).is_err());
    }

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
