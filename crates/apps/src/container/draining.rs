//! Lets a container finish its requests before it gets its stop signal. The executor has already withdrawn it.

use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_host::console::Console;
use corediscover_host::hint::causes;
use corediscover_host::program;
use corediscover_scheduler::model::run_status::{Check, MainProcess};
use corediscover_scheduler::run_files;
use tokio::time::{sleep, timeout};

use crate::model::connections::{Drain, Listeners};
use crate::model::unit::Description;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
const LIST_SOCKETS: &str = "ss --no-header --tcp --all --numeric --info";
/// The unit's own `PATH` lacks the directories of the administrator's programs.
const PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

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
    match timeout(Duration::from_secs(seconds), finish_requests(process, description)).await {
        Ok(Err(error)) if process.is_alive() => {
            console.note(&format!("warning: cannot wait for the container's requests: {}", causes(&error)));
        }
        Ok(_) => {}
        Err(_) => {
            console.note(&format!("stopping with busy connections after {seconds}s; x-drain sets this time"));
        }
    }
}

/// The network namespace of a container.
struct Namespace(File);

impl Namespace {
    fn of(process: &MainProcess) -> anyhow::Result<Self> {
        // The check follows the opening, so the namespace cannot be that of a later process with the same id.
        let file = File::open(format!("/proc/{}/ns/net", process.id))
            .context("cannot open its network namespace")?;
        anyhow::ensure!(process.is_alive(), "it has exited");
        Ok(Self(file))
    }

    /// No word of `command` has a space.
    async fn run(&self, command: &str) -> anyhow::Result<String> {
        let option = format!("--net=/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd());
        let arguments: Vec<&str> = [&option, "env", PATH].into_iter().chain(command.split(' ')).collect();
        program::run("nsenter", &arguments, COMMAND_TIMEOUT).await
    }
}

pub(super) async fn listeners(process: &MainProcess) -> anyhow::Result<Listeners> {
    Ok(Listeners::of(&Namespace::of(process)?.run(LIST_SOCKETS).await?))
}

async fn finish_requests(process: &MainProcess, description: &Description) -> anyhow::Result<()> {
    let namespace = Namespace::of(process)?;
    let mut drain = Drain::new(description);
    until_idle(process, &namespace, &mut drain).await?;
    if description.is_in_place || description.networks.is_empty() || description.tags.is_empty() {
        return Ok(());
    }
    // A busy proxy may not know of the withdrawal yet. If it is refused, it tries another replica, but it cannot repeat
    // a request that the stop signal has cut. The rules end with the container's namespace.
    for port in description.tags.keys() {
        let rule = format!(
            "iptables -w -I INPUT ! -i lo -p tcp --syn --dport {port} -j REJECT --reject-with tcp-reset"
        );
        namespace.run(&rule).await?;
    }
    until_idle(process, &namespace, &mut drain).await
}

async fn until_idle(process: &MainProcess, namespace: &Namespace, drain: &mut Drain) -> anyhow::Result<()> {
    while process.is_alive() && drain.is_busy(&namespace.run(LIST_SOCKETS).await?) {
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
