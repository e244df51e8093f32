//! The clocks, the RNG and the signals of a command. Tests replace them, so that a run is fast and can be replayed.

use std::time::{Duration, Instant};

use corediscover_scheduler::operations::interruption::Interruption;
use jiff::Timestamp;

pub(super) trait Process {
    /// The monotonic clock. Use [`Process::since`] on its values, because `Instant::elapsed` reads the real clock.
    fn now(&self) -> Instant;

    /// The wall clock.
    fn timestamp(&self) -> Timestamp;

    fn sleep(&self, duration: Duration);

    /// Random bits for a salt or an id.
    fn random(&self) -> u128;

    /// Keeps the first SIGINT or SIGTERM from terminating the process.
    fn defer_signals(&self) -> anyhow::Result<Box<dyn DeferredSignal + '_>>;

    fn since(&self, earlier: Instant) -> Duration {
        self.now() - earlier
    }
}

pub(super) trait DeferredSignal {
    fn is_pending(&self) -> bool;

    /// Terminates the process if a signal is pending. Later signals are not deferred.
    fn deliver(self: Box<Self>) -> anyhow::Result<()>;
}

/// The operating system's clocks, RNG and signals.
pub(super) struct ThisProcess;

impl Process for ThisProcess {
    fn now(&self) -> Instant {
        Instant::now()
    }

    fn timestamp(&self) -> Timestamp {
        Timestamp::now()
    }

    fn sleep(&self, duration: Duration) {
        std::thread::sleep(duration);
    }

    fn random(&self) -> u128 {
        rand::random()
    }

    fn defer_signals(&self) -> anyhow::Result<Box<dyn DeferredSignal + '_>> {
        Ok(Box::new(Interruption::defer()?))
    }
}

impl DeferredSignal for Interruption {
    fn is_pending(&self) -> bool {
        Interruption::is_pending(self)
    }

    fn deliver(self: Box<Self>) -> anyhow::Result<()> {
        Interruption::deliver(*self)
    }
}
