//! Acquires the lock, runs the command, and releases the lock.

use std::pin::pin;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_client::ClientError;
use corediscover_host::console::{Console, EXIT_FAILED, EXIT_SUCCESS};
use corediscover_host::handler::{self, GRACE, Line};
use corediscover_host::hint::causes;
use corediscover_host::signals::ForwardedSignals;
use rustix::process::Signal;
use tokio::runtime::Builder;
use tokio::time::{sleep, timeout};

use crate::child::{STOPPING, TOKEN_VARIABLE, start};
use crate::contender::Contender;
use crate::keys::Keys;
use crate::session::Session;

/// Exit code for a failed command with `-child-exit-code`.
const EXIT_CHILD_FAILED: u8 = 2;
/// Signals that are caught and passed on to the command.
const PASSED: [Signal; 6] =
    [Signal::INT, Signal::TERM, Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2];
/// Signals that are meant only for the command, and so do not interrupt the wait for the lock.
const UNRELATED: [Signal; 2] = [Signal::USR1, Signal::USR2];

/// The lock to acquire, and the command to run.
#[derive(Debug)]
pub struct LockOptions<'a> {
    /// KV prefix of the lock, without a slash at either end.
    pub prefix: &'a str,
    /// Maximum number of concurrent holders; at least 1.
    pub limit: u32,
    pub session_name: &'a str,
    pub command: Line,
    /// Maximum time to wait for the lock.
    pub timeout: Option<Duration>,
    /// Whether a failure of the command results in exit code 2 instead of 0.
    pub child_exit_code: bool,
    /// Whether the command inherits standard input.
    pub pass_stdin: bool,
    /// Whether to print progress messages.
    pub verbose: bool,
}

/// A failure before the agent first responds. Later failures are printed in Consul's format instead.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// The agent cannot be reached.
    #[error(transparent)]
    Unreachable(ClientError),
    /// The runtime or the signal handlers cannot be set up.
    #[error(transparent)]
    Setup(#[from] anyhow::Error),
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

/// Runs the command while holding the lock, and returns the exit code. Must be called outside a runtime.
pub fn run(keys: &Keys<'_>, options: &LockOptions<'_>, console: &mut dyn Console) -> Result<u8, LockError> {
    // If this process is killed, the kernel sends the command its parent-death signal once per thread of this
    // process, and many programs abort a graceful shutdown on a second SIGTERM. So use a single thread, and
    // make the thread that resolves the agent's hostname exit as soon as it is idle.
    let runtime = Builder::new_current_thread().thread_keep_alive(Duration::ZERO).enable_all().build();
    runtime.context("cannot start the runtime")?.block_on(async {
        let signals = ForwardedSignals::catch(&PASSED)?;
        let session = match Session::create(keys, options.session_name, options.limit > 1).await {
            Err(error) if !error.is_unreachable() => {
                let error = anyhow::Error::new(error).context("failed to create session");
                return Ok(failed(console, "Lock acquisition failed", &error));
            }
            created => created.map_err(LockError::Unreachable)?,
        };
        let contender = Contender::new(keys, options.prefix, options.limit, &session.id);
        let reporter = Reporter { verbose: options.verbose, console };
        let holding = LockedRun { options, contender: &contender, session: &session, signals, reporter };
        let code = holding.run().await;
        session.destroy().await;
        Ok(code)
    })
}

/// Prints the error on one line, as Consul does.
fn failed(console: &mut dyn Console, what: &str, error: &anyhow::Error) -> u8 {
    console.note(&format!("{what}: {}", causes(error)));
    EXIT_FAILED
}

/// Prints messages for the user; details only with `-verbose`.
struct Reporter<'a> {
    verbose: bool,
    console: &'a mut dyn Console,
}

impl Reporter<'_> {
    fn detail(&mut self, text: &str) {
        if self.verbose {
            self.console.note(text);
        }
    }
}

/// One use of a lock: acquire it, run the command, release it.
struct LockedRun<'a> {
    options: &'a LockOptions<'a>,
    contender: &'a Contender<'a>,
    session: &'a Session<'a>,
    signals: ForwardedSignals,
    reporter: Reporter<'a>,
}

impl LockedRun<'_> {
    async fn run(mut self) -> u8 {
        let (contender, session) = (self.contender, self.session);
        let mut keeping = pin!(session.keep());
        self.reporter.detail("Attempting lock acquisition");
        let waited = async {
            match self.options.timeout {
                Some(time) => sleep(time).await,
                None => std::future::pending().await,
            }
        };
        let acquired = tokio::select! {
            token = contender.acquire() => token.map(Some),
            () = waited => Ok(None),
            () = stopped(&mut self.signals) => Ok(None),
            error = &mut keeping => Err(error),
        };
        let token = match acquired {
            Ok(Some(token)) => token,
            other => {
                // The acquire request may have succeeded anyway.
                drop(timeout(GRACE, contender.release()).await);
                if let Err(error) = other {
                    return failed(self.reporter.console, "Lock acquisition failed", &error);
                }
                self.reporter.console.note("Shutdown triggered or timeout during lock acquisition");
                return EXIT_FAILED;
            }
        };
        if token.is_none() {
            self.reporter.detail(&format!("No {TOKEN_VARIABLE}: the ACL token lacks operator:read"));
        }
        let lost = async {
            tokio::select! {
                error = keeping => error,
                error = contender.lost() => error,
            }
        };
        let end = hold(self.options, token, lost, &mut self.signals, &mut self.reporter).await;
        self.release(end).await
    }

    async fn release(mut self, end: CommandOutcome) -> u8 {
        let reporter = &mut self.reporter;
        let failure = match end {
            CommandOutcome::Lost(error) => {
                reporter.console.note(&format!("Lock lost, the command was terminated: {}", causes(&error)));
                drop(timeout(GRACE, self.contender.release()).await);
                return EXIT_FAILED;
            }
            CommandOutcome::Itself(failure) => failure,
            CommandOutcome::Stopped => None,
        };
        if let Some(failure) = &failure {
            reporter.console.note(failure);
        }
        reporter.detail("Releasing the lock");
        if let Err(error) = self.contender.release().await {
            return failed(reporter.console, "Lock release failed", &error);
        }
        match self.contender.clean_up().await {
            Ok(true) => reporter.detail("Cleanup succeeded"),
            Ok(false) => reporter.detail("Cleanup aborted, lock in use"),
            Err(error) => return failed(reporter.console, "Lock cleanup failed", &error),
        }
        if failure.is_some() && self.options.child_exit_code { EXIT_CHILD_FAILED } else { EXIT_SUCCESS }
    }
}

/// Runs the command until it exits, a signal stops it, or `lost` completes.
async fn hold(
    options: &LockOptions<'_>,
    token: Option<u64>,
    lost: impl Future<Output = anyhow::Error>,
    signals: &mut ForwardedSignals,
    reporter: &mut Reporter<'_>,
) -> CommandOutcome {
    reporter.detail("Starting handler");
    let line = &options.command;
    let mut child = match start(line, token, options.pass_stdin) {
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
