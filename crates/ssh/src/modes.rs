//! Restores the terminal's modes however the program exits, including on Ctrl-C, `kill` or a closed window.

use std::os::fd::{AsFd, OwnedFd};
use std::sync::Once;
use std::thread;

use anyhow::Context as _;
use nix::sys::signal::{SigSet, Signal, raise};
use parking_lot::Mutex;
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcsetattr};

/// Signals that terminate the process by default.
const ENDING: [Signal; 4] = [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP, Signal::SIGQUIT];

/// The terminal whose modes were changed. There is only one at a time, because passphrase prompts are
/// sequential and a shell starts only after them.
static CHANGED: Mutex<Option<SavedModes>> = Mutex::new(None);

/// The terminal's original modes.
struct SavedModes {
    terminal: OwnedFd,
    modes: Termios,
}

/// Guard that restores the terminal's modes when dropped.
pub(super) struct ModesGuard(());

impl ModesGuard {
    /// Changes the terminal's modes with `change`. `when` decides whether pending input is discarded.
    pub(super) fn new(
        terminal: impl AsFd,
        when: OptionalActions,
        change: impl FnOnce(&mut Termios),
    ) -> anyhow::Result<Self> {
        let terminal = terminal
            .as_fd()
            .try_clone_to_owned()
            .context("cannot duplicate the terminal's file descriptor")?;
        let modes = tcgetattr(&terminal).context("cannot read the terminal's modes")?;
        let mut changed = modes.clone();
        change(&mut changed);
        let mut before = CHANGED.lock();
        tcsetattr(&terminal, when, &changed).context("cannot change the terminal's modes")?;
        *before = Some(SavedModes { terminal, modes });
        Ok(Self(()))
    }
}

impl Drop for ModesGuard {
    fn drop(&mut self) {
        drop(restore());
    }
}

/// Restores the modes of the changed terminal, and returns that terminal if there was one.
fn restore() -> Option<OwnedFd> {
    let SavedModes { terminal, modes } = CHANGED.lock().take()?;
    // The terminal may have been closed.
    let _gone = tcsetattr(&terminal, OptionalActions::Now, &modes).is_err();
    Some(terminal)
}

/// Arranges for terminating signals to restore the terminal's modes first. Must be called before other
/// threads start, because those must not receive the signals.
///
/// # Errors
/// If a thread cannot be started.
pub fn restore_at_signals() -> anyhow::Result<()> {
    static BEGUN: Once = Once::new();
    let mut result = Ok(());
    BEGUN.call_once(|| result = watch());
    result
}

fn watch() -> anyhow::Result<()> {
    let signals: SigSet = ENDING.into_iter().collect();
    signals.thread_block().context("cannot block signals")?;
    let wait = move || loop {
        // Only fails for invalid signals.
        let signal = signals.wait().unwrap_or(Signal::SIGTERM);
        if let Some(terminal) = restore() {
            // Start a new line, so that the shell's prompt does not follow ours.
            let _gone = rustix::io::write(&terminal, b"\r\n").is_err();
        }
        // Re-raise the signal, so that the shell sees that it terminated the process.
        let only: SigSet = [signal].into_iter().collect();
        let _ends_us = only.thread_unblock().and_then(|()| raise(signal)).is_err();
    };
    thread::Builder::new().name("signals".to_owned()).spawn(wait).context("cannot start a thread")?;
    Ok(())
}
