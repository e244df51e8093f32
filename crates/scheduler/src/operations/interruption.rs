//! Defers SIGINT and SIGTERM so that a command can clean up, or print the state that it leaves.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::{flag, low_level};

/// A handler cannot be removed again, so all deferrals of a process share one set of handlers.
static REGISTERED: Mutex<Option<Interruption>> = Mutex::new(None);

#[derive(Default)]
pub struct Interruption {
    /// The number of the deferred signal, or 0.
    signal: Arc<AtomicUsize>,
    /// Whether the next signal terminates the process at once.
    is_fatal: Arc<AtomicBool>,
}

impl Interruption {
    /// Defers the first signal. A second one terminates the process, even if a request hangs.
    pub fn defer() -> anyhow::Result<Self> {
        let mut registered = REGISTERED.lock().unwrap_or_else(PoisonError::into_inner);
        let shared = match &*registered {
            Some(shared) => shared,
            None => registered.insert(Self::register()?),
        };
        shared.is_fatal.store(shared.is_pending(), Ordering::SeqCst);
        Ok(Self { signal: shared.signal.clone(), is_fatal: shared.is_fatal.clone() })
    }

    fn register() -> anyhow::Result<Self> {
        let this = Self::default();
        for signal in [SIGINT, SIGTERM] {
            flag::register_conditional_default(signal, this.is_fatal.clone())?;
            flag::register(signal, this.is_fatal.clone())?;
            flag::register_usize(signal, this.signal.clone(), usize::try_from(signal)?)?;
        }
        Ok(this)
    }

    /// Also defers SIGHUP. It is never fatal, because both the kernel and the shell send it when a terminal is closed.
    pub fn defer_hangup(&self) -> anyhow::Result<()> {
        flag::register_usize(SIGHUP, self.signal.clone(), usize::try_from(SIGHUP)?)?;
        Ok(())
    }

    pub fn is_pending(&self) -> bool {
        self.signal.load(Ordering::SeqCst) != 0
    }

    /// Lets a deferred signal terminate the process, so that a calling script stops too.
    pub fn deliver(self) -> anyhow::Result<()> {
        self.is_fatal.store(true, Ordering::SeqCst);
        if self.is_pending() {
            low_level::emulate_default_handler(i32::try_from(self.signal.load(Ordering::SeqCst))?)?;
        }
        Ok(())
    }
}
