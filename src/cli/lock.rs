//! `corediscover lock`: runs a command while holding a lock.

use std::time::Duration;

use corediscover_base::duration;
use corediscover_host::guard;
use corediscover_host::handler::GRACE;
use corediscover_host::hint::fault;
use corediscover_lock::{Keys, LockError, LockOptions, become_command};

use super::connection::{ConnectionArgs, explain};
use super::watch::line;
use super::{EXIT_FAILED, EXIT_SUCCESS, Output};

/// Arguments of `lock`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Maximum number of concurrent lock holders.
    #[arg(long = "n", value_name = "NUMBER", default_value_t = 1)]
    limit: u32,
    /// Give up if the lock is not acquired within this time, such as 10s; 0 waits forever.
    #[arg(long = "try", alias = "timeout", value_name = "TIME")]
    time_max: Option<String>,
    /// Exit with status 2 instead of 0 if the command fails. This is the default, except when invoked as `consul`.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    child_exit_code: Option<bool>,
    /// Number of retries, one second apart, when the servers do not respond.
    #[arg(long, value_name = "NUMBER", default_value_t = 3)]
    monitor_retry: u32,
    /// Name of the session.
    #[arg(long)]
    name: Option<String>,
    /// Pass standard input to the command.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pass_stdin: Option<bool>,
    /// Run the command in a shell (`SHELL`); `--shell=false` runs it directly.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    shell: Option<bool>,
    /// Print progress messages.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    verbose: Option<bool>,
    /// Replace this process with the command, which then exits with the parent process.
    #[arg(long, hide = true)]
    end_with_parent: bool,
    /// Stop the command of the parent `lock` when that process dies.
    #[arg(long, hide = true)]
    guard: bool,
    /// KV prefix of the lock, followed by the command to run.
    #[arg(value_name = "PREFIX COMMAND")]
    words: Vec<String>,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    if args.end_with_parent {
        return become_command(&args.words);
    }
    if args.guard {
        guard::run(GRACE)?;
        return Ok(EXIT_SUCCESS);
    }
    let mut refuse = |text: &str| {
        output.note(text);
        Ok(EXIT_FAILED)
    };
    if args.limit == 0 {
        return refuse("Lock holder limit must be positive");
    }
    let [prefix, words @ ..] = args.words.as_slice() else {
        return refuse("Key prefix and child command must be specified");
    };
    let prefix = prefix.trim_matches('/');
    if words.is_empty() || prefix.is_empty() {
        return refuse("Key prefix and child command must be specified");
    }
    let time_max = match args.time_max.as_deref().map(duration::parse).transpose() {
        Ok(Some(..0)) => return refuse("Timeout must be positive"),
        // As in Consul, 0 means no timeout.
        Ok(nanoseconds) => nanoseconds.and_then(|time| u64::try_from(time).ok()).filter(|time| *time > 0),
        Err(error) => return Err(fault(format!("--try: {error}"), "for example `--try 10s`")),
    };
    let name = args.name.clone();
    let name = name.unwrap_or_else(|| format!("Consul lock for '{}' at '{prefix}'", words.join(" ")));
    let client = args.connection.client()?;
    let query = args.connection.query().into_iter().filter(|(name, _)| *name != "stale").collect();
    let keys = Keys { client, query, retries: args.monitor_retry };
    let options = LockOptions {
        prefix,
        limit: args.limit,
        session_name: &name,
        command: line(words, args.shell),
        timeout: time_max.map(Duration::from_nanos),
        child_exit_code: args.child_exit_code.unwrap_or(!output.is_consul()),
        pass_stdin: args.pass_stdin == Some(true),
        verbose: args.verbose == Some(true),
    };
    corediscover_lock::run(&keys, &options, output).or_else(|error| match error {
        LockError::Unreachable(error) => explain(Err(error), "Error querying Consul agent"),
        LockError::Setup(error) => Err(error),
    })
}
