//! Handles Unix signals. SIGINT and SIGTERM stop the process, and SIGHUP reloads its configuration. A SIGINT
//! (Ctrl-C) during shutdown makes the process exit immediately.

use std::collections::VecDeque;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::task::Poll;

use anyhow::Context as _;
use rustix::process::Signal;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;
use tokio::signal::unix::{self, SignalKind, signal};

use crate::tasks::StopRequest;

/// Exit code after a forced shutdown, as in Consul.
const EXIT_AT_ONCE: i32 = 1;

/// Makes a SIGINT that follows a stop signal exit the process immediately, even if shutdown hangs. SIGTERM
/// never forces an exit, because process managers send it right after the terminal's SIGINT.
fn exit_on_second_interrupt() -> std::io::Result<()> {
    let is_stopping = Arc::new(AtomicBool::new(false));
    // Register this handler first, so that the first SIGINT does not see the flag that it sets itself.
    flag::register_conditional_shutdown(SIGINT, EXIT_AT_ONCE, is_stopping.clone())?;
    flag::register(SIGINT, is_stopping.clone())?;
    flag::register(SIGTERM, is_stopping)?;
    Ok(())
}

/// Completes at the first SIGINT or SIGTERM; until then each SIGHUP calls `on_hangup`. Must be called inside the runtime.
///
/// # Errors
/// When the handlers cannot be installed.
pub fn stop_request(on_hangup: impl Fn() + Send) -> anyhow::Result<impl Future<Output = StopRequest>> {
    exit_on_second_interrupt().context("cannot handle SIGINT")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot handle SIGINT")?;
    let mut terminate = signal(SignalKind::terminate()).context("cannot handle SIGTERM")?;
    let mut hangup = signal(SignalKind::hangup()).context("cannot handle SIGHUP")?;
    Ok(async move {
        loop {
            tokio::select! {
                _ = interrupt.recv() => return StopRequest::Interrupt,
                _ = terminate.recv() => return StopRequest::Terminate,
                _ = hangup.recv() => on_hangup(),
            }
        }
    })
}

/// Signals that a command catches in order to forward them to its child process.
pub struct ForwardedSignals {
    listeners: Vec<(Signal, unix::Signal)>,
    /// Signals requeued by `put_back`, which `next` returns first.
    waiting: VecDeque<Signal>,
}

impl ForwardedSignals {
    /// Catches these signals from now on. Must be called inside the runtime.
    ///
    /// # Errors
    /// When a handler cannot be installed.
    pub fn catch(signals: &[Signal]) -> anyhow::Result<Self> {
        let mut passed = Self { listeners: Vec::new(), waiting: VecDeque::new() };
        passed.catch_also(signals)?;
        Ok(passed)
    }

    /// Adds more signals to those that are caught; see [`ForwardedSignals::catch`].
    ///
    /// # Errors
    /// When a handler cannot be installed.
    pub fn catch_also(&mut self, signals: &[Signal]) -> anyhow::Result<()> {
        for wanted in signals {
            if self.listeners.iter().all(|(caught, _)| caught != wanted) {
                let listener = signal(SignalKind::from_raw(wanted.as_raw()));
                self.listeners.push((*wanted, listener.context("cannot handle signals")?));
            }
        }
        Ok(())
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) -> Signal {
        if let Some(signal) = self.waiting.pop_front() {
            return signal;
        }
        std::future::poll_fn(|context| {
            for (caught, listener) in &mut self.listeners {
                if listener.poll_recv(context).is_ready() {
                    return Poll::Ready(*caught);
                }
            }
            Poll::Pending
        })
        .await
    }

    /// Requeues signals that arrived when they could not be handled.
    pub fn put_back(&mut self, signals: Vec<Signal>) {
        self.waiting.extend(signals);
    }
}

/// SIGHUP handler for commands without configuration files. Without a handler, the signal would terminate the
/// process.
pub fn ignore_hangup() {
    tracing::warn!("ignoring SIGHUP: this command has no configuration files to reload");
}
