//! The child process of exec mode, which is signalled or restarted when rendered files change.

use std::io::IsTerminal as _;
use std::os::unix::process::ExitStatusExt as _;
use std::pin::pin;
use std::process::ExitStatus;

use anyhow::Context as _;
use corediscover_host::handler::{Handler, Signals};
use corediscover_host::signals::ForwardedSignals;
use rustix::process::Signal;

use super::reaper;
use crate::config::{Process, Reload};

/// Shells report a process killed by a signal as this plus the signal number.
const SIGNAL_BASE: i32 = 128;
/// Exit code for a status that cannot be represented.
const EXIT_UNKNOWN: u8 = 255;

/// Forwarded signals that ask the child to exit.
const STOPPING: [Signal; 2] = [Signal::INT, Signal::TERM];
/// Forwarded signals that are harmless by default, so that a shell needs no trap for them.
const HARMLESS: [Signal; 2] = [Signal::CONT, Signal::WINCH];

/// The signals that are forwarded to the child, unless configured as the kill or reload signal.
pub(super) fn forwarded_signals() -> Vec<Signal> {
    [&STOPPING[..], &application_signals(), &HARMLESS].concat()
}

/// Forwarded signals whose meaning depends on the program. For example, SIGTTIN makes Gunicorn add a worker.
fn application_signals() -> Vec<Signal> {
    let mut signals = vec![
        Signal::HUP,
        Signal::QUIT,
        Signal::USR1,
        Signal::USR2,
        Signal::ALARM,
        Signal::VTALARM,
        Signal::PROF,
        Signal::ABORT,
        Signal::IO,
        Signal::POWER,
    ];
    // An interactive shell's job control relies on these signals to suspend this process.
    if reaper::is_init() || !std::io::stdin().is_terminal() {
        signals.extend([Signal::TTIN, Signal::TTOU]);
    }
    // Ctrl-Z comes from the controlling terminal, even if all standard streams are redirected.
    if reaper::is_init() || std::fs::File::open("/dev/tty").is_err() {
        signals.push(Signal::TSTP);
    }
    signals
}

/// The child process, if one is running.
#[derive(Default)]
pub(super) struct Child {
    handler: Option<Handler>,
    /// Whether the child is a shell, in which case signals must go to all its processes to reach the actual
    /// program.
    has_shell: bool,
    /// The settings and variables that the child was started with.
    started_with: Option<(Process, Vec<(String, String)>)>,
    /// Whether a file has changed since the child was started or notified. This outlasts a reload, after which the file
    /// would appear unchanged.
    pub(super) is_outdated: bool,
}

impl Child {
    pub(super) fn is_running(&self) -> bool {
        self.handler.is_some()
    }

    /// Whether the child is running, and was started with these settings.
    pub(super) fn runs_with(&self, process: &Process, variables: &[(String, String)]) -> bool {
        self.is_running()
            && self
                .started_with
                .as_ref()
                .is_some_and(|(old, old_variables)| old == process && old_variables == variables)
    }

    /// Starts the child process, if a command is configured.
    pub(super) fn start(&mut self, process: &Process, variables: &[(String, String)]) -> anyhow::Result<()> {
        let Some(line) = process.enabled_line() else { return Ok(()) };
        let stopping = [&STOPPING, process.kill_signal.as_slice()].concat();
        let mut others = application_signals();
        if let Reload::Signal(signal) = process.reload {
            others.push(signal);
        }
        others.retain(|signal| Some(*signal) != process.kill_signal);
        let path = process.environment.path();
        let mut command =
            line.command_with(path.as_deref(), Signals { stopping: &stopping, others: &others });
        self.has_shell = line.keeps_shell(path.as_deref());
        process.environment.give(&mut command, variables);
        // The child can read from the terminal only if it is in our process group.
        let start = if std::io::stdin().is_terminal() { Handler::start_at_terminal } else { Handler::start };
        let handler = start(command).with_context(|| format!("cannot start `{line}`"))?;
        self.handler = Some(handler);
        self.started_with = Some((process.clone(), variables.to_vec()));
        self.is_outdated = false;
        Ok(())
    }

    /// Waits for the child to exit and returns its exit code. Never completes if there is no child. Call
    /// [`Child::end`] afterwards, because a child that was killed by a signal may have left its own children
    /// running.
    pub(super) async fn ended(&mut self) -> anyhow::Result<u8> {
        let Some(handler) = &mut self.handler else { return std::future::pending().await };
        let status = handler.wait().await.context("cannot wait for the child process")?;
        Ok(exit_code(status))
    }

    /// Forwards a signal to the child.
    pub(super) fn signal(&self, signal: Signal) {
        match &self.handler {
            Some(handler) if self.has_shell || signal == Signal::TERM => handler.signal(signal),
            Some(handler) => handler.signal_program(signal),
            None => {}
        }
    }

    /// Stops the child if it is running, and starts it again. Signals that arrive meanwhile are requeued; if
    /// one of them is a stop signal, the child is not restarted.
    pub(super) async fn restart(
        &mut self,
        process: &Process,
        variables: &[(String, String)],
        signals: &mut ForwardedSignals,
        stop: Option<Signal>,
    ) -> anyhow::Result<()> {
        let mut missed: Vec<Signal> = Vec::new();
        if let Some(mut handler) = self.handler.take() {
            let mut ending = pin!(terminate(&mut handler, process));
            loop {
                tokio::select! {
                    () = &mut ending => break,
                    signal = signals.next() => {
                        let is_impatient = Some(signal) == stop && missed.contains(&signal);
                        missed.push(signal);
                        if is_impatient {
                            break;
                        }
                    }
                }
            }
        }
        let is_stopped = missed.iter().any(|signal| Some(*signal) == stop || *signal == Signal::TERM);
        signals.put_back(missed);
        if is_stopped { Ok(()) } else { self.start(process, variables) }
    }

    /// Stops the child and waits for it to exit. Returns early if the `impatient` signal arrives.
    pub(super) async fn end(
        &mut self,
        process: &Process,
        signals: &mut ForwardedSignals,
        impatient: Option<Signal>,
    ) {
        let Some(mut handler) = self.handler.take() else { return };
        let interrupted = async { while Some(signals.next().await) != impatient {} };
        tokio::select! {
            () = terminate(&mut handler, process) => {}
            () = interrupted => {}
        }
    }
}

/// Sends the kill signal, if there is one, and SIGKILL after the timeout.
async fn terminate(handler: &mut Handler, process: &Process) {
    if process.kill_signal.is_none() {
        drop(tokio::time::timeout(process.kill_timeout, handler.wait()).await);
    }
    handler.end(process.kill_signal.unwrap_or(Signal::KILL), process.kill_timeout).await;
}

fn exit_code(status: ExitStatus) -> u8 {
    let code = status.code().or_else(|| status.signal().map(|signal| SIGNAL_BASE + signal));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(EXIT_UNKNOWN)
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::ExitStatus;

    use super::exit_code;

    #[test]
    fn exit_codes_follow_shell_conventions() {
        assert_eq!(exit_code(ExitStatus::from_raw(7 << 8)), 7);
        assert_eq!(exit_code(ExitStatus::from_raw(15)), 143);
    }
}
