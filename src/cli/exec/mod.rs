//! `corediscover exec`: runs a command on all nodes that allow remote execution, and prints their output.
//!
//! The job, its announcement event and the responses use Consul's formats ([`corediscover_catalog::remote_exec`]).
//! The messages also match Consul's.

mod responses;

use std::time::Duration;

use anyhow::bail;
use corediscover_base::duration;
use corediscover_catalog::remote_exec::{Announcement, EVENT, Job, PREFIX};
use corediscover_client::{ClientError, Reply};
use corediscover_host::handler::GRACE;
use corediscover_lock::{Keys, Session};
use rustix::process::Signal;
use tokio::time::{sleep, timeout};

use self::responses::Responses;
use super::connection::{ConnectionArgs, explain};
use super::event::Filters;
use super::signals::ForwardedSignals;
use super::{EXIT_FAILED, Output, block_on, source, usage_of};

/// Name of the session, as Consul shows it.
const SESSION: &str = "Remote Exec";

/// Arguments of `exec`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    filters: Filters,
    /// KV prefix under which the job and its results are stored.
    #[arg(long, default_value = PREFIX)]
    prefix: String,
    /// Run the command in a shell (the agent's `SHELL`); `--shell=false` runs it directly.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    shell: Option<bool>,
    /// Stop after this long without a response; doubled while a node is still running the command.
    #[arg(long, value_name = "TIME", default_value = "2s")]
    wait: String,
    /// Time to wait for the job to replicate before announcing it.
    #[arg(long, value_name = "TIME", default_value = "200ms")]
    wait_repl: String,
    /// Print progress messages.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    verbose: Option<bool>,
    /// Command to run; `-` reads a script from standard input.
    #[arg(value_name = "COMMAND")]
    words: Vec<String>,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let (job, pause) = match requested_job(&args) {
        Ok(requested) => requested,
        Err(text) => return Ok(output.refuse(&text)),
    };
    let client = args.connection.client()?;
    let query = args.connection.query().into_iter().filter(|(name, _)| *name != "stale").collect();
    let keys = Keys { client, query, retries: 0 };
    block_on(async {
        let mut signals = ForwardedSignals::catch(&[Signal::INT, Signal::TERM])?;
        let agent = keys.client.agent_self().await;
        // This request only tests connectivity, so a permission error does not matter.
        if !agent.as_ref().is_err_and(ClientError::is_forbidden) {
            explain(agent, "Error querying Consul agent")?;
        }
        // The job's KV entries are deleted with the session.
        let session = explain(Session::create(&keys, SESSION, true).await, "Failed to create session")?;
        let announced = Announcement { prefix: args.prefix.clone(), session: session.id.clone() };
        let is_verbose = args.verbose == Some(true);
        let working = async {
            announce(&keys, &announced, &job, pause, &args.filters).await?;
            if is_verbose {
                output.data(&format!("Fired remote execution event in session {}\n", announced.session))?;
            }
            Responses::new(&keys, &announced, job.silence(), is_verbose).print(output).await
        };
        let code = tokio::select! {
            code = working => code,
            _ = signals.next() => Ok(EXIT_FAILED),
            error = session.keep() => Err(error.context("Session renew failed")),
        };
        // Destroy the session first, so that no node can write more entries.
        session.destroy().await;
        let dir = announced.folder();
        drop(
            timeout(GRACE, keys.client.kv_delete(&dir, &[&keys.query[..], &[("recurse", "")]].concat()))
                .await,
        );
        code
    })
}

/// Builds the job and the delay before it is announced. The error messages match Consul's.
fn requested_job(args: &Args) -> Result<(Job, Duration), String> {
    let time = |flag: &str, text: &str| {
        duration::parse_positive(text)
            .map_err(|error| format!("invalid value {text:?} for flag {flag}: {error}"))
    };
    let (wait, pause) = (time("--wait", &args.wait)?, time("--wait-repl", &args.wait_repl)?);
    args.filters.check()?;
    let mut job = Job { wait: u64::try_from(wait.as_nanos()).unwrap_or(u64::MAX), ..Job::default() };
    let reads_script = args.words == ["-"];
    match args.shell {
        Some(false) if reads_script => {
            return Err("Cannot configure -shell=false when reading from stdin".to_owned());
        }
        Some(false) => job.args = Some(args.words.clone()),
        _ if reads_script => job.script = source::standard_input()?,
        _ => job.command = args.words.join(" "),
    }
    let is_blank =
        job.command.is_empty() && job.script.is_empty() && job.args.as_ref().is_none_or(Vec::is_empty);
    if is_blank {
        return Err(format!("Must specify a command to execute\n\n{}", usage_of("exec")));
    }
    Ok((job, pause))
}

async fn announce(
    keys: &Keys<'_>,
    announced: &Announcement,
    job: &Job,
    pause: Duration,
    filters: &Filters,
) -> anyhow::Result<()> {
    let key = announced.job();
    let mut query: Vec<(&str, &str)> = keys.query.clone();
    query.push(("acquire", &announced.session));
    let written = keys.client.kv_put(&key, serde_json::to_vec(job)?, &query).await;
    if !explain(written, "Failed to create job file")? {
        bail!("Failed to create job file: failed to acquire key {key}");
    }
    sleep(pause).await;
    let mut query: Vec<(&str, &str)> = keys.query.clone();
    query.extend(filters.query());
    let path = format!("/v1/event/fire/{EVENT}");
    let fired = keys.client.put(&path, &query, serde_json::to_vec(announced)?).await;
    explain(fired.and_then(Reply::accepted), "Failed to fire event").map(drop)
}
