//! `corediscover reboot`: reboots this machine after an update, once the cluster can tolerate its absence.
//! Can also release the reboot lock of a machine that has not come back.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Subcommand;
use corediscover_catalog::acl::MachineToken;
use corediscover_client::{Client, ClientError, Reply};
use corediscover_doctor::status::REBOOT_LOCK;
use corediscover_host::hint::causes;
use corediscover_host::program;
use corediscover_provision::model::in_force::VARIABLE;
use rustix::process::{Flock, FlockType, fcntl_getlk};
use serde_json::Value;
use tokio::time::sleep;

use super::arguments::path_or_nothing;
use super::connection::{ConnectionArgs, LocalConnectionArgs, explain};
use super::{EXIT_SUCCESS, Output, block_on, logging, settings_file};

/// FleetLock path that requests permission to reboot.
const PRE_REBOOT: &str = "/v1/pre-reboot";
/// FleetLock path that reports this machine as healthy.
const STEADY_STATE: &str = "/v1/steady-state";
/// The default reboot command.
const SYSTEMCTL: [&str; 2] = ["systemctl", "reboot"];

/// Files that Debian's package manager locks while it changes packages.
const PACKAGE_LOCKS: [&str; 2] = ["/var/lib/dpkg/lock-frontend", "/var/lib/dpkg/lock"];
/// Interval for polling the reboot-required file and for retrying requests to the agent.
const PAUSE: Duration = Duration::from_secs(10);
/// Timeout for the reboot command, which only initiates the shutdown.
const COMMAND_TIME_MAX: Duration = Duration::from_mins(1);
/// How long to wait for the shutdown to stop this process. Units can be slow to stop.
const SHUTDOWN_TIME_MAX: Duration = Duration::from_mins(10);

/// Arguments of `reboot`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: RebootCommand,
}

#[derive(Subcommand)]
enum RebootCommand {
    /// Reboot when an update requires it and the cluster can spare this machine. Runs as a unit.
    Watch(WatchArgs),
    /// Release the reboot lock of a machine that has not come back.
    Release(ReleaseArgs),
}

#[derive(clap::Args)]
struct WatchArgs {
    #[command(flatten)]
    connection: LocalConnectionArgs,
    /// File that updates create to request a reboot.
    #[arg(long, value_name = "PATH", default_value = "/run/reboot-required")]
    file: PathBuf,
    /// This machine's settings file, which provides the agent's address.
    #[arg(long, hide = true, value_name = "FILE", env = VARIABLE, value_parser = path_or_nothing())]
    settings: Option<PathBuf>,
    /// Command that reboots the machine [default: systemctl reboot].
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

#[derive(clap::Args)]
struct ReleaseArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        RebootCommand::Watch(mut args) => {
            args.connection.http_addr =
                settings_file::at_agent(args.connection.http_addr, args.settings.as_deref())?;
            let client = args.connection.unit_client(MachineToken::Reboot)?;
            logging::start("info")?;
            block_on(watch(&client, &args.file, &args.command))
        }
        RebootCommand::Release(args) => release(&args.connection.client()?, output),
    }
}

async fn watch(client: &Client, file: &Path, command: &[String]) -> anyhow::Result<u8> {
    let command: Vec<&str> =
        if command.is_empty() { SYSTEMCTL.to_vec() } else { command.iter().map(String::as_str).collect() };
    loop {
        // If this process restarts while a reboot is pending, the machine must keep the lock.
        let goes_down = is_requested(file) && send_request(client, PRE_REBOOT).await.is_ok();
        if !goes_down {
            // This also releases the lock after a reboot.
            is_granted(client, STEADY_STATE, || true).await;
            while !is_requested(file) {
                sleep(PAUSE).await;
            }
            if !is_granted(client, PRE_REBOOT, || is_requested(file)).await {
                continue;
            }
        }
        tracing::info!("rebooting: {} exists and the cluster can spare this machine", file.display());
        match program::run(command[0], &command[1..], COMMAND_TIME_MAX).await {
            Ok(_) => sleep(SHUTDOWN_TIME_MAX).await,
            Err(error) => {
                tracing::error!("{error:#}");
                sleep(PAUSE).await;
            }
        }
    }
}

/// Whether an update has requested a reboot and has finished. The file can appear while packages are still
/// being installed.
fn is_requested(file: &Path) -> bool {
    file.exists() && !PACKAGE_LOCKS.iter().any(|path| is_locked(Path::new(path)))
}

/// Whether another process has locked a file with fcntl(2).
fn is_locked(path: &Path) -> bool {
    let Ok(file) = File::open(path) else { return false };
    fcntl_getlk(&file, &Flock::from(FlockType::WriteLock)).is_ok_and(|holder| holder.is_some())
}

/// Repeats a FleetLock request until the agent grants it, and returns `true`. Gives up and returns `false` as
/// soon as `is_wanted` returns `false`. Logs a rejection whenever its reason changes.
async fn is_granted(client: &Client, path: &str, is_wanted: impl Fn() -> bool) -> bool {
    let mut logged = String::new();
    while is_wanted() {
        let Err(error) = send_request(client, path).await else { return true };
        let reason = reason(error);
        if reason != logged {
            tracing::info!("{path}: {reason}");
            logged = reason;
        }
        sleep(PAUSE).await;
    }
    false
}

async fn send_request(client: &Client, path: &str) -> Result<(), ClientError> {
    let name = match client.agent_self().await {
        Ok(own) => own["Config"]["NodeName"].as_str().unwrap_or_default().to_owned(),
        // With ACLs, the reboot request itself needs no token, because the agent uses its own.
        Err(error) if error.is_forbidden() => corediscover_host::name().unwrap_or_default(),
        Err(error) => return Err(error),
    };
    client.fleet_lock(path, &name).await
}

/// Returns the message of a FleetLock error response, or the causes of any other error.
fn reason(error: ClientError) -> String {
    if let ClientError::Status { body, .. } = &error
        && let Ok(refusal) = serde_json::from_str::<Value>(body)
        && let Some(text) = refusal["value"].as_str()
    {
        return text.to_owned();
    }
    causes(&error.into())
}

fn release(client: &Client, output: &mut Output) -> anyhow::Result<u8> {
    let freed = block_on(async {
        let held: Value = explain(client.get_json(REBOOT_LOCK, &[]).await, "Error reading the reboot lock")?;
        let (Some(id), Some(node)) = (held["ID"].as_str(), held["Node"].as_str()) else { return Ok(None) };
        let response = client.delete(REBOOT_LOCK, &[("id", id)]).await.and_then(Reply::accepted);
        explain(response, "Error releasing the reboot lock")?;
        Ok(Some(node.to_owned()))
    })?;
    match freed {
        Some(node) => output.data(&format!("The other machines no longer wait for {node}\n"))?,
        None => output.note("no machine holds the reboot lock: nothing to release"),
    }
    Ok(EXIT_SUCCESS)
}
