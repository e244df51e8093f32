//! `corediscover lock`: runs a command while holding a lock.
//!
//! Keys, flags and values match those of Consul's clients, so both can contend for the same lock.

mod keys;
mod place;
mod session;

use std::io::IsTerminal as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::pin::pin;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::Context as _;
use rustix::process::Signal;
use tokio::runtime::Builder;
use tokio::time::{sleep, timeout};

pub(super) use self::keys::Keys;
use self::place::Contender;
pub(super) use self::session::Session;
use super::connection::{ConnectionArgs, explain};
use super::signals::ForwardedSignals;
use super::watch::line;
use super::{EXIT_FAILED, EXIT_SUCCESS, Output};
use crate::hint::{causes, fault};
use crate::host::guard;
use crate::host::handler::{self, GRACE, Handler, Line, Signals};
use crate::model::duration;

/// Exit code for a failed command with `-child-exit-code`.
const EXIT_CHILD_FAILED: u8 = 2;
/// Environment variable that tells the command that the lock is held, as in Consul.
const HELD_VARIABLE: &str = "CONSUL_LOCK_HELD";
/// Environment variable with the fencing token, which increases with each new holder. A storage system that
/// rejects lower tokens is protected against writes from a former holder that was paused.
const TOKEN_VARIABLE: &str = "COREDISCOVER_FENCING_TOKEN";
/// Signals that are caught and passed on to the command.
const PASSED: [Signal; 6] =
    [Signal::INT, Signal::TERM, Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2];
/// Signals that stop both the command and `lock`.
const STOPPING: [Signal; 3] = [Signal::INT, Signal::TERM, Signal::QUIT];
/// Signals that are only forwarded to the command.
const FORWARDED: [Signal; 3] = [Signal::HUP, Signal::USR1, Signal::USR2];
/// Signals that are meant only for the command, and so do not interrupt the wait for the lock.
const UNRELATED: [Signal; 2] = [Signal::USR1, Signal::USR2];
/// Path of the running binary, valid even after the file has been replaced.
const OWN_PROGRAM: &str = "/proc/self/exe";
/// Process name of the guard, which stops the command if `lock` dies. The name differs from ours so that
/// killing `lock` by name does not also kill the guard.
const GUARD_NAME: &str = "command-guard";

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
    /// Exit with status 2 instead of 0 if the command fails.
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
    /// Run the command in a shell (`SHELL`); `-shell=false` runs it directly.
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

/// Why the command stopped running.
enum CommandOutcome {
    /// The command exited by itself or could not be started. Holds the error message, if any.
    Itself(Option<String>),
    /// The command was stopped by a signal to this process.
    Stopped,
    /// The command was terminated because the lock was lost or is about to expire.
    Lost(anyhow::Error),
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
        Err(error) => return Err(fault(format!("-try: {error}"), "for example `-try 10s`")),
    };
    let name = args.name.clone();
    let name = name.unwrap_or_else(|| format!("Consul lock for '{}' at '{prefix}'", words.join(" ")));
    let client = args.connection.client()?;
    let query = args.connection.query().into_iter().filter(|(name, _)| *name != "stale").collect();
    let keys = Keys { client, query, retries: args.monitor_retry };
    // If this process is killed, the kernel sends the command its parent-death signal once per thread of this
    // process, and many programs abort a graceful shutdown on a second SIGTERM. So use a single thread, and
    // make the thread that resolves the agent's hostname exit as soon as it is idle.
    let runtime = Builder::new_current_thread().thread_keep_alive(Duration::ZERO).enable_all().build();
    runtime.context("cannot start the runtime")?.block_on(async {
        let signals = ForwardedSignals::catch(&PASSED)?;
        let session = match Session::create(&keys, &name, args.limit > 1).await {
            Err(error) if !error.is_unreachable() => {
                let error = anyhow::Error::new(error).context("failed to create session");
                return Ok(failed(output, "Lock acquisition failed", &error));
            }
            created => explain(created, "Error querying Consul agent")?,
        };
        let place = Contender::new(&keys, prefix, args.limit, &session.id);
        let reporter = Reporter { verbose: args.verbose == Some(true), output };
        let holding = LockedRun { args: &args, place: &place, session: &session, signals, reporter };
        let code = holding.run(&line(words, args.shell), time_max.map(Duration::from_nanos)).await;
        session.destroy().await;
        code
    })
}

/// Prints the error on one line, as Consul does.
fn failed(output: &mut Output, what: &str, error: &anyhow::Error) -> u8 {
    output.note(&format!("{what}: {}", causes(error)));
    EXIT_FAILED
}

/// Prints messages for the user; details only with `-verbose`.
struct Reporter<'a> {
    verbose: bool,
    output: &'a mut Output,
}

impl Reporter<'_> {
    fn detail(&mut self, text: &str) {
        if self.verbose {
            self.output.note(text);
        }
    }
}

/// One use of a lock: acquire it, run the command, release it.
struct LockedRun<'a> {
    args: &'a Args,
    place: &'a Contender<'a>,
    session: &'a Session<'a>,
    signals: ForwardedSignals,
    reporter: Reporter<'a>,
}

impl LockedRun<'_> {
    async fn run(mut self, line: &Line, time_max: Option<Duration>) -> anyhow::Result<u8> {
        let (place, session) = (self.place, self.session);
        let mut keeping = pin!(session.keep());
        self.reporter.detail("Attempting lock acquisition");
        let waited = async {
            match time_max {
                Some(time) => sleep(time).await,
                None => std::future::pending().await,
            }
        };
        let acquired = tokio::select! {
            token = place.acquire() => token.map(Some),
            () = waited => Ok(None),
            () = stopped(&mut self.signals) => Ok(None),
            error = &mut keeping => Err(error),
        };
        let token = match acquired {
            Ok(Some(token)) => token,
            other => {
                // The acquire request may have succeeded anyway.
                drop(timeout(GRACE, place.release()).await);
                if let Err(error) = other {
                    return Ok(failed(self.reporter.output, "Lock acquisition failed", &error));
                }
                self.reporter.output.note("Shutdown triggered or timeout during lock acquisition");
                return Ok(EXIT_FAILED);
            }
        };
        if token.is_none() {
            self.reporter.detail(&format!("No {TOKEN_VARIABLE}: the ACL token lacks operator:read"));
        }
        let lost = async {
            tokio::select! {
                error = keeping => error,
                error = place.lost() => error,
            }
        };
        let end = hold(self.args, line, token, lost, &mut self.signals, &mut self.reporter).await;
        self.give_back(end).await
    }

    async fn give_back(mut self, end: CommandOutcome) -> anyhow::Result<u8> {
        let reporter = &mut self.reporter;
        let failure = match end {
            CommandOutcome::Lost(error) => {
                reporter.output.note(&format!("Lock lost, the command was terminated: {}", causes(&error)));
                drop(timeout(GRACE, self.place.release()).await);
                return Ok(EXIT_FAILED);
            }
            CommandOutcome::Itself(failure) => failure,
            CommandOutcome::Stopped => None,
        };
        if let Some(failure) = &failure {
            reporter.output.note(failure);
        }
        reporter.detail("Releasing the lock");
        if let Err(error) = self.place.release().await {
            return Ok(failed(reporter.output, "Lock release failed", &error));
        }
        match self.place.clean_up().await {
            Ok(true) => reporter.detail("Cleanup succeeded"),
            Ok(false) => reporter.detail("Cleanup aborted, lock in use"),
            Err(error) => return Ok(failed(reporter.output, "Lock cleanup failed", &error)),
        }
        let propagates = self.args.child_exit_code == Some(true);
        Ok(if failure.is_some() && propagates { EXIT_CHILD_FAILED } else { EXIT_SUCCESS })
    }
}

/// Runs the command until it exits, a signal stops it, or `lost` completes.
async fn hold(
    args: &Args,
    line: &Line,
    token: Option<u64>,
    lost: impl Future<Output = anyhow::Error>,
    signals: &mut ForwardedSignals,
    reporter: &mut Reporter<'_>,
) -> CommandOutcome {
    reporter.detail("Starting handler");
    let mut child = match start(line, token, args.pass_stdin == Some(true)) {
        Ok(child) => child,
        Err(error) => {
            return CommandOutcome::Itself(Some(format!("Error starting handler: {line}: {error}")));
        }
    };
    let mut lost = pin!(lost);
    loop {
        tokio::select! {
            biased;
            error = &mut lost => {
                reporter.detail("Lock lost, killing child");
                child.end(Signal::TERM, GRACE).await;
                return CommandOutcome::Lost(error);
            }
            // Checked before the command's exit: Ctrl-C also reaches the command, and that exit is not a
            // failure.
            signal = signals.next() => {
                if STOPPING.contains(&signal) {
                    reporter.detail("Shutdown triggered, killing child");
                    child.end(signal, GRACE).await;
                    return CommandOutcome::Stopped;
                }
                child.signal_group(signal);
            }
            ended = child.wait() => {
                // If a signal killed the shell, its child processes must not outlive the lock.
                child.end(Signal::TERM, GRACE).await;
                reporter.detail("Child terminated, releasing lock");
                let failure = match ended {
                    Ok(status) => handler::failure(status),
                    Err(error) => Some(error.to_string()),
                };
                return CommandOutcome::Itself(failure.map(|failure| format!("Error running handler: {failure}")));
            }
        }
    }
}

/// Completes on a signal that requests a stop; ignores signals that are meant only for the command.
async fn stopped(signals: &mut ForwardedSignals) {
    while UNRELATED.contains(&signals.next().await) {}
}

/// Returns a command prefix that makes the kernel terminate the command if this process is killed. Returns an
/// empty prefix if `/proc` is unavailable.
pub(super) fn ending_with_us() -> Vec<String> {
    let words = [OWN_PROGRAM, "lock", "--end-with-parent", "--"];
    if Path::new(OWN_PROGRAM).exists() { words.map(str::to_owned).to_vec() } else { Vec::new() }
}

/// Starts the command so that it is terminated if this process dies, because the session is then no longer
/// renewed.
fn start(line: &Line, token: Option<u64>, passes_stdin: bool) -> std::io::Result<Handler> {
    let signals = Signals { stopping: &STOPPING, others: &FORWARDED };
    let direct = line.command_with(std::env::var_os("PATH").as_deref(), signals);
    let mut command = match ending_with_us().split_first() {
        Some((program, words)) => {
            let mut command = Command::new(program);
            command.arg0(super::NAME).args(words).arg(direct.get_program()).args(direct.get_args());
            command
        }
        None => direct,
    };
    command.env(HELD_VARIABLE, "true");
    match token {
        Some(token) => command.env(TOKEN_VARIABLE, token.to_string()),
        // Do not pass on a token inherited from another lock.
        None => command.env_remove(TOKEN_VARIABLE),
    };
    if !passes_stdin {
        command.stdin(Stdio::null());
    }
    let at_terminal = passes_stdin && std::io::stdin().is_terminal();
    // The guard needs /proc too, to find the command's processes.
    if !Path::new(OWN_PROGRAM).exists() {
        return if at_terminal { Handler::start_at_terminal(command) } else { Handler::start(command) };
    }
    let mut guard = Command::new(OWN_PROGRAM);
    guard.arg0(GUARD_NAME).args(["lock", "--guard"]);
    Handler::start_guarded(command, guard, at_terminal)
}

/// Replaces this process with the command.
fn become_command(words: &[String]) -> anyhow::Result<u8> {
    crate::host::end_with_parent()?;
    let mut command = Line::Program(words.to_vec()).command();
    let error = command.exec();
    Err(anyhow::Error::new(error).context(format!("Error starting handler: {}", words.join(" "))))
}
