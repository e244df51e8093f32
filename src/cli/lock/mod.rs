//! `corediscover lock`: runs a command while it holds a lock.
//!
//! The keys, flags and values are those of Consul's clients, so both kinds of holders respect each other.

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
use self::place::Place;
pub(super) use self::session::Session;
use super::connection::{ConnectionArgs, explain};
use super::signals::Passed;
use super::watch::line;
use super::{EXIT_FAILED, EXIT_FINE, Output};
use crate::hint::{causes, fault};
use crate::host::guard;
use crate::host::handler::{self, GRACE, Handler, Line, Signals};
use crate::model::duration;

/// Exit code for a failed command with `-child-exit-code`.
const EXIT_CHILD_FAILED: u8 = 2;
/// What the command finds in its environment, as under Consul.
const HELD_VARIABLE: &str = "CONSUL_LOCK_HELD";
/// A number that is greater for each later holder. Storage that refuses smaller ones is safe from a holder that was frozen.
const TOKEN_VARIABLE: &str = "COREDISCOVER_FENCING_TOKEN";
/// Signals for the command.
const PASSED: [Signal; 6] =
    [Signal::INT, Signal::TERM, Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2];
/// Those that ask both of them to end.
const STOPPING: [Signal; 3] = [Signal::INT, Signal::TERM, Signal::QUIT];
/// Signals that are only forwarded to the command.
const FORWARDED: [Signal; 3] = [Signal::HUP, Signal::USR1, Signal::USR2];
/// Those that do not end the wait for the lock: they have a meaning for the command alone.
const UNRELATED: [Signal; 2] = [Signal::USR1, Signal::USR2];
/// This program, also after its file was replaced.
const OWN_PROGRAM: &str = "/proc/self/exe";
/// The guard's name in `ps`. It differs from ours, so that killing `lock` by name does not kill the guard too.
const GUARD_NAME: &str = "command-guard";

/// Arguments of `lock`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// How many may hold the lock at the same time.
    #[arg(long = "n", value_name = "NUMBER", default_value_t = 1)]
    limit: u32,
    /// Give up when the lock is not free within this time, such as 10s; 0 waits for ever.
    #[arg(long = "try", alias = "timeout", value_name = "TIME")]
    time_max: Option<String>,
    /// End with 2 if the command fails, instead of 0.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    child_exit_code: Option<bool>,
    /// How often to ask again, once a second, when the servers do not answer.
    #[arg(long, value_name = "NUMBER", default_value_t = 3)]
    monitor_retry: u32,
    /// Name of the session.
    #[arg(long)]
    name: Option<String>,
    /// Let the command read from standard input.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pass_stdin: Option<bool>,
    /// Let a shell (`SHELL`) read the command; `-shell=false` starts the program itself.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    shell: Option<bool>,
    /// Say what happens.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    verbose: Option<bool>,
    /// Become the command, which then ends with the parent process.
    #[arg(long, hide = true)]
    end_with_parent: bool,
    /// Stop the command of the parent `lock` when that process dies.
    #[arg(long, hide = true)]
    guard: bool,
    /// The lock's key prefix, and the command.
    #[arg(value_name = "PREFIX COMMAND")]
    words: Vec<String>,
}

/// Why the command no longer runs.
enum End {
    /// It ended, or could not be started.
    Itself(Option<String>),
    /// A signal ended it.
    Stopped,
    /// It had to be ended, because another one may hold the lock soon.
    Lost(anyhow::Error),
}

/// Runs the command.
pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    if args.end_with_parent {
        return become_command(&args.words);
    }
    if args.guard {
        guard::run(GRACE)?;
        return Ok(EXIT_FINE);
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
        // As in Consul, 0 waits without an end.
        Ok(nanoseconds) => nanoseconds.and_then(|time| u64::try_from(time).ok()).filter(|time| *time > 0),
        Err(error) => return Err(fault(format!("-try: {error}"), "for example `-try 10s`")),
    };
    let name = args.name.clone();
    let name = name.unwrap_or_else(|| format!("Consul lock for '{}' at '{prefix}'", words.join(" ")));
    let client = args.connection.client()?;
    let query = args.connection.query().into_iter().filter(|(name, _)| *name != "stale").collect();
    let keys = Keys { client, query, retries: args.monitor_retry };
    // If we are killed, the kernel sends the command its parent-death signal once for each of our threads, and many programs
    // abort their shutdown at a second SIGTERM. So the thread that resolves the agent's name must not linger either.
    let runtime = Builder::new_current_thread().thread_keep_alive(Duration::ZERO).enable_all().build();
    runtime.context("cannot start the runtime")?.block_on(async {
        let signals = Passed::catch(&PASSED)?;
        let session = match Session::create(&keys, &name, args.limit > 1).await {
            Err(error) if !error.is_unreachable() => {
                let error = anyhow::Error::new(error).context("failed to create session");
                return Ok(failed(output, "Lock acquisition failed", &error));
            }
            created => explain(created, "Error querying Consul agent")?,
        };
        let place = Place::new(&keys, prefix, args.limit, &session.id);
        let told = Told { verbose: args.verbose == Some(true), output };
        let holding = Holding { args: &args, place: &place, session: &session, signals, told };
        let code = holding.run(&line(words, args.shell), time_max.map(Duration::from_nanos)).await;
        session.destroy().await;
        code
    })
}

/// Says in one line what went wrong, as Consul does.
fn failed(output: &mut Output, what: &str, error: &anyhow::Error) -> u8 {
    output.note(&format!("{what}: {}", causes(error)));
    EXIT_FAILED
}

/// Messages for the user.
struct Told<'a> {
    verbose: bool,
    output: &'a mut Output,
}

impl Told<'_> {
    fn detail(&mut self, text: &str) {
        if self.verbose {
            self.output.note(text);
        }
    }
}

/// A lock on its way: wait for it, run the command, give it back.
struct Holding<'a> {
    args: &'a Args,
    place: &'a Place<'a>,
    session: &'a Session<'a>,
    signals: Passed,
    told: Told<'a>,
}

impl Holding<'_> {
    async fn run(mut self, line: &Line, time_max: Option<Duration>) -> anyhow::Result<u8> {
        let (place, session) = (self.place, self.session);
        let mut keeping = pin!(session.keep());
        self.told.detail("Attempting lock acquisition");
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
                // The request that takes the lock may have succeeded all the same.
                drop(timeout(GRACE, place.release()).await);
                if let Err(error) = other {
                    return Ok(failed(self.told.output, "Lock acquisition failed", &error));
                }
                self.told.output.note("Shutdown triggered or timeout during lock acquisition");
                return Ok(EXIT_FAILED);
            }
        };
        if token.is_none() {
            self.told.detail(&format!("No {TOKEN_VARIABLE}: the ACL token lacks operator:read"));
        }
        let lost = async {
            tokio::select! {
                error = keeping => error,
                error = place.lost() => error,
            }
        };
        let end = hold(self.args, line, token, lost, &mut self.signals, &mut self.told).await;
        self.give_back(end).await
    }

    async fn give_back(mut self, end: End) -> anyhow::Result<u8> {
        let told = &mut self.told;
        let failure = match end {
            End::Lost(error) => {
                told.output.note(&format!("Lock lost, the command was ended: {}", causes(&error)));
                drop(timeout(GRACE, self.place.release()).await);
                return Ok(EXIT_FAILED);
            }
            End::Itself(failure) => failure,
            End::Stopped => None,
        };
        if let Some(failure) = &failure {
            told.output.note(failure);
        }
        told.detail("Releasing the lock");
        if let Err(error) = self.place.release().await {
            return Ok(failed(told.output, "Lock release failed", &error));
        }
        match self.place.clean_up().await {
            Ok(true) => told.detail("Cleanup succeeded"),
            Ok(false) => told.detail("Cleanup aborted, lock in use"),
            Err(error) => return Ok(failed(told.output, "Lock cleanup failed", &error)),
        }
        let propagates = self.args.child_exit_code == Some(true);
        Ok(if failure.is_some() && propagates { EXIT_CHILD_FAILED } else { EXIT_FINE })
    }
}

/// Runs the command until it ends, a signal stops it, or `lost` says that the lock is gone.
async fn hold(
    args: &Args,
    line: &Line,
    token: Option<u64>,
    lost: impl Future<Output = anyhow::Error>,
    signals: &mut Passed,
    told: &mut Told<'_>,
) -> End {
    told.detail("Starting handler");
    let mut child = match start(line, token, args.pass_stdin == Some(true)) {
        Ok(child) => child,
        Err(error) => return End::Itself(Some(format!("Error starting handler: {line}: {error}"))),
    };
    let mut lost = pin!(lost);
    loop {
        tokio::select! {
            biased;
            error = &mut lost => {
                told.detail("Lock lost, killing child");
                child.end(Signal::TERM, GRACE).await;
                return End::Lost(error);
            }
            // Ctrl-C reaches the command too, and its exit is then no failure.
            signal = signals.next() => {
                if STOPPING.contains(&signal) {
                    told.detail("Shutdown triggered, killing child");
                    child.end(signal, GRACE).await;
                    return End::Stopped;
                }
                child.signal_group(signal);
            }
            ended = child.wait() => {
                // If a signal has killed a shell, its programs must not outlive the lock.
                child.end(Signal::TERM, GRACE).await;
                told.detail("Child terminated, releasing lock");
                let failure = match ended {
                    Ok(status) => handler::failure(status),
                    Err(error) => Some(error.to_string()),
                };
                return End::Itself(failure.map(|failure| format!("Error running handler: {failure}")));
            }
        }
    }
}

/// Completes when a signal asks to stop; others concern only a command that runs.
async fn stopped(signals: &mut Passed) {
    while UNRELATED.contains(&signals.next().await) {}
}

/// What to put before a command so that the kernel ends it should this process be killed; nothing where that is not possible.
pub(super) fn ending_with_us() -> Vec<String> {
    let words = [OWN_PROGRAM, "lock", "--end-with-parent", "--"];
    if Path::new(OWN_PROGRAM).exists() { words.map(str::to_owned).to_vec() } else { Vec::new() }
}

/// Starts the command, which ends with this process, because nobody would renew the session then.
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
        // The environment may have that of another lock.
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

/// Replaces this process by the command.
fn become_command(words: &[String]) -> anyhow::Result<u8> {
    crate::host::end_with_parent()?;
    let mut command = Line::Program(words.to_vec()).command();
    let error = command.exec();
    Err(anyhow::Error::new(error).context(format!("Error starting handler: {}", words.join(" "))))
}
